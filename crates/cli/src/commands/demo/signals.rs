//! The signals that end a demo: Ctrl-C, SIGTERM, and SIGHUP when its terminal is closed.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::signal::unix::{Signal, SignalKind};

use crate::terminal::exit::Failure;
use crate::terminal::signals::{self, Signals};

/// Number of signals received.
static RECEIVED: AtomicUsize = AtomicUsize::new(0);

/// Whether the demo should end.
pub(super) fn is_told_to_stop() -> bool {
    RECEIVED.load(Ordering::Relaxed) > 0
}

/// Whether the nodes should end without completing their work.
pub(super) fn is_in_a_hurry() -> bool {
    RECEIVED.load(Ordering::Relaxed) > 1
}

/// From now on, signals are counted and do not end the process.
pub(super) fn listen() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;
    let (signals, hangup) = {
        let _inside = runtime.enter();
        (Signals::install()?, hangup()?)
    };
    std::thread::spawn(move || runtime.block_on(count(signals, hangup)));
    Ok(())
}

async fn count(mut signals: Signals, mut hangup: Option<Signal>) {
    // The first signal asks for a stop and the second for a quick one. Further ones change nothing.
    for _ in 0..2 {
        tokio::select! {
            _ = signals.next() => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
        RECEIVED.fetch_add(1, Ordering::Relaxed);
    }
}

/// SIGHUP, unless it is ignored. `nohup` does that, to let a program outlive its terminal.
fn hangup() -> Result<Option<Signal>, Failure> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The lowest bit stands for signal 1, which is SIGHUP.
    if ignored.is_some_and(|mask| mask & 1 == 1) {
        return Ok(None);
    }
    signals::listen(SignalKind::hangup()).map(Some)
}
