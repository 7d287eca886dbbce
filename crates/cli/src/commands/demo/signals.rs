//! The signals that end a demo: Ctrl-C, SIGTERM, and SIGHUP when its terminal is closed.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::signal::unix::Signal;

use crate::terminal::exit::Failure;
use crate::terminal::signals::{Signals, hangup};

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
