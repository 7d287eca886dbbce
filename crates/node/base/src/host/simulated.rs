//! The host of a simulated node. A run must be the same on each machine.

use crate::budget::Priority;
use crate::lifecycle::TaskTracker;

/// A fixed core count, so that a run does not depend on the machine.
pub fn cores(_worker_threads: usize) -> usize {
    4
}

/// Always `None`: simulated nodes share one process, and must not depend on it.
pub fn read_proc_self_file(_name: &str) -> Option<String> {
    None
}

/// Does nothing, because a simulation has only one thread.
pub fn yield_cpu() {}

/// A simulation has only one thread, so computations run inline.
pub struct Threads;

impl Threads {
    pub(crate) fn start(_cores: usize, _tasks: TaskTracker) -> Self {
        Threads
    }

    pub(crate) async fn run<S, T>(
        &self,
        _: Priority,
        mut state: S,
        compute: impl FnOnce(&mut S) -> T,
    ) -> (S, T) {
        let result = compute(&mut state);
        (state, result)
    }
}
