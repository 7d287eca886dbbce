//! The signals that end a demo: Ctrl-C, SIGTERM, and SIGHUP when its terminal is closed.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::signal::unix::Signal;

use crate::terminal::exit::Failure;
use crate::terminal::signals::{Signals, listen_for_hangup};

/// Number of signals received.
static SIGNAL_COUNT: AtomicUsize = AtomicUsize::new(0);

/// Whether a signal has asked the demo to stop.
pub(super) fn stop_requested() -> bool {
    SIGNAL_COUNT.load(Ordering::Relaxed) > 0
}

/// Whether a second signal has arrived, so that the nodes are killed without a clean shutdown.
pub(super) fn kill_requested() -> bool {
    SIGNAL_COUNT.load(Ordering::Relaxed) > 1
}

/// Installs the signal handlers. From now on, signals are counted and do not end the process.
pub(super) fn install_handlers() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;
    let (signals, hangup) = {
        let _inside = runtime.enter();
        (Signals::install()?, listen_for_hangup()?)
    };
    std::thread::spawn(move || runtime.block_on(count_signals(signals, hangup)));
    Ok(())
}

async fn count_signals(mut signals: Signals, mut hangup: Option<Signal>) {
    // The first signal requests a clean shutdown and the second a kill. Further ones change
    // nothing.
    for _ in 0..2 {
        tokio::select! {
            _ = signals.next() => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
        SIGNAL_COUNT.fetch_add(1, Ordering::Relaxed);
    }
}
