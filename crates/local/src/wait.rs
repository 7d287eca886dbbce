//! Waiting for other processes.

use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

/// Calls `done` until it returns `true`. Returns `false` if that takes longer than `limit`.
pub fn wait_until(limit: Duration, done: impl FnMut() -> bool) -> bool {
    poll_until(limit, Duration::from_millis(100), done)
}

/// Waits until `child` ends. Returns `None` if it still runs after `limit`.
pub fn wait_exit(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let mut status = None;
    poll_until(limit, Duration::from_millis(20), || {
        status = child.try_wait().ok().flatten();
        status.is_some()
    });
    status
}

fn poll_until(limit: Duration, pause: Duration, mut done: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + limit;
    loop {
        if done() {
            return true;
        }
        if Instant::now() >= end {
            return false;
        }
        std::thread::sleep(pause);
    }
}
