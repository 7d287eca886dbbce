//! Distinguishes a run that hangs from one that waits for a CPU core. CI runs seeds at the lowest
//! priority.

use std::fs;
use std::time::{Duration, Instant};

/// Measures real time, without the time that a process has waited for a core.
pub(crate) struct Stopwatch {
    process: u32,
    began: Instant,
    /// The longest time that a thread has waited for a core. It is stored here, because a thread's
    /// statistics disappear when the thread ends.
    waited: Duration,
}

impl Stopwatch {
    /// Starts a stopwatch for a process that has just begun.
    pub(crate) fn start(process: u32) -> Self {
        Stopwatch {
            process,
            began: Instant::now(),
            waited: Duration::ZERO,
        }
    }

    /// The elapsed time, minus the time spent waiting for a CPU core if the system reports that.
    /// Call it regularly, because a thread's statistics disappear when it ends.
    pub(crate) fn elapsed_without_cpu_wait(&mut self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.process));
        let waits = threads.into_iter().flatten().filter_map(|thread| {
            let figures = fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
            figures.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
        });
        self.waited = waits.fold(self.waited, Duration::max);
        self.began.elapsed().saturating_sub(self.waited)
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    fn start(script: &str) -> Child {
        Command::new("sh").args(["-c", script]).spawn().unwrap()
    }

    #[test]
    fn sleeping_counts_and_waiting_for_a_core_does_not() {
        let cores = std::thread::available_parallelism().unwrap().get();
        let mut all = vec![start("exec sleep 60")];
        all.extend((0..4 * cores).map(|_| start("exec nice -n 19 sh -c 'while kill -0 $PPID; do :; done'")));
        let mut watches: Vec<_> = all.iter().map(|one| Stopwatch::start(one.id())).collect();
        std::thread::sleep(Duration::from_secs(3));
        let times: Vec<_> = watches
            .iter_mut()
            .map(Stopwatch::elapsed_without_cpu_wait)
            .collect();
        for mut one in all {
            one.kill().unwrap();
            one.wait().unwrap();
        }
        assert!(
            times[1..].iter().any(|starved| *starved < times[0] * 3 / 4),
            "{times:?}"
        );
    }
}
