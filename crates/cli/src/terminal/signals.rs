//! Signals, for commands that run until they are told to stop.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::terminal::exit::Failure;

/// The signals that stop the process.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Installs the handlers. Must be called inside a runtime.
    pub(crate) fn install() -> Result<Self, Failure> {
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal, and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Installs a handler for this kind of signal, which replaces its default action. Must be called
/// inside a Tokio runtime.
pub(crate) fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::io("signals", &error))
}

/// Listens for SIGHUP, unless the signal is ignored, as under `nohup`.
pub(crate) fn listen_for_hangup() -> Result<Option<Signal>, Failure> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The lowest bit stands for signal 1, which is SIGHUP.
    if ignored.is_some_and(|mask| mask & 1 == 1) {
        return Ok(None);
    }
    listen(SignalKind::hangup()).map(Some)
}
