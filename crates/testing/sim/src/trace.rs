//! The trace: events in order, with simulated times. Two runs of the same seed must print identical
//! bytes.

use std::fmt;

use parking_lot::Mutex;
use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Simulated nanoseconds since the run began.
pub(crate) fn now() -> u64 {
    let elapsed = madsim::time::TimeHandle::try_current().map(|handle| handle.elapsed());
    elapsed.map_or(0, |elapsed| u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
}

/// Simulated milliseconds since the run began.
pub(crate) fn now_ms() -> u64 {
    now() / 1_000_000
}

/// Adds a line. `facts` are `key=value` pairs. They must not contain anything that differs between
/// runs of the same seed.
pub fn event(what: &str, facts: &str) {
    let mut lines = LINES.lock();
    lines.push(format!("{:>14} {what} {facts}", now()));
}

/// Removes and returns all trace lines so far. If the run panicked while adding a line, the trace
/// is lost, and the result only says so.
pub fn take_lines() -> Vec<String> {
    match LINES.try_lock() {
        Some(mut lines) => std::mem::take(&mut lines),
        None => {
            vec!["the trace is lost, because the run panicked while it added a line".to_owned()]
        }
    }
}

/// Writes the nodes' log messages at `level` and above into the trace, with simulated times.
pub fn capture_logs(level: Level) {
    struct SimTime;
    impl FormatTime for SimTime {
        fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
            write!(w, "{:>14}", now())
        }
    }
    struct TraceWriter;
    impl std::io::Write for TraceWriter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let mut lines = LINES.lock();
            lines.push(String::from_utf8_lossy(bytes).trim_end().to_owned());
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let layer = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_timer(SimTime)
        .with_thread_ids(false)
        .with_writer(|| TraceWriter);
    // openraft repeats the same warnings while a peer is down, and the faults in the trace already
    // explain them.
    let quiet = if level <= Level::WARN {
        ",openraft=error"
    } else {
        ""
    };
    let filter = tracing_subscriber::EnvFilter::new(format!("{level}{quiet}"));
    tracing_subscriber::registry().with(layer).with(filter).init();
}
