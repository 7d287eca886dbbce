//! Spreads work over threads, and keeps the order of its results.

use std::sync::mpsc::sync_channel;
use std::thread;

use parking_lot::Mutex;

use crate::Result;

/// Calls `work` for each job on a worker thread, and `take` for each result, in order, on this
/// thread. The workers run at most `ahead` jobs ahead, and have all ended when this returns.
pub(crate) fn map_in_order<J, T: Send>(
    threads: usize,
    ahead: usize,
    jobs: impl Iterator<Item = Result<J>> + Send,
    work: impl Fn(J) -> Result<T> + Sync,
    mut take: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let (jobs, work) = (&Mutex::new(jobs.fuse()), &work);
    thread::scope(|scope| {
        let (sender, turns) = sync_channel(ahead);
        for turns in std::iter::repeat_n(sender, threads) {
            let next = move || {
                let mut jobs = jobs.lock();
                let (job, (result, turn)) = (jobs.next()?, sync_channel(1));
                turns.send(turn).ok().map(|()| (job, result))
            };
            scope.spawn(move || {
                while let Some((job, result)) = next() {
                    let done = job.and_then(work);
                    let has_failed = done.is_err();
                    if result.send(done).is_err() || has_failed {
                        break;
                    }
                }
            });
        }
        // A result is missing only after a panic, which the scope propagates.
        turns
            .into_iter()
            .map_while(|turn| turn.recv().ok())
            .try_for_each(|done| take(done?))
    })
}
