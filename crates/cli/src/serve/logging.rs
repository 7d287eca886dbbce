//! Writes the node's log.

use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_node::config::{LogFormat, LogSection};
use tracing::Metadata;
use tracing::subscriber::Interest;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, reload};

use super::log_level;
use crate::terminal::exit::{Exit, Failure};

/// Replaces the filter of the log.
pub(super) type FilterReloader = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// Initializes logging. Returns a function that replaces the log filter.
pub(super) fn init(log: &LogSection) -> Result<FilterReloader, Failure> {
    let filter =
        log_level::build_filter(&log.level).map_err(|why| Failure::usage(format!("log.level: {why}")))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    let (installed, filter) = match log.format {
        LogFormat::Json => {
            let builder = builder.json().flatten_event(true).with_filter_reloading();
            let handle = builder.reload_handle();
            let installed = builder.finish().with(ShutdownLogFilter).try_init();
            let filter: FilterReloader = Box::new(move |filter| handle.reload(filter));
            (installed, filter)
        }
        LogFormat::Human => {
            let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
            let builder = builder.with_ansi(colours).with_filter_reloading();
            let handle = builder.reload_handle();
            let installed = builder.finish().with(ShutdownLogFilter).try_init();
            let filter: FilterReloader = Box::new(move |filter| handle.reload(filter));
            (installed, filter)
        }
    };
    installed.map_err(|error| Failure::new(Exit::Internal, format!("logging: {error}")))?;
    Ok(filter)
}

/// Whether this node has received a signal to stop.
pub(super) static STOPPING: AtomicBool = AtomicBool::new(false);

/// Hides openraft's log lines once the node has been told to stop, because openraft reports
/// undeliverable messages of peers as errors during a normal shutdown. If the node stops because of
/// a failure, the lines are kept.
struct ShutdownLogFilter;

impl ShutdownLogFilter {
    fn is_openraft_event(metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("openraft")
    }
}

impl<S: tracing::Subscriber> Layer<S> for ShutdownLogFilter {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if ShutdownLogFilter::is_openraft_event(metadata) {
            Interest::sometimes()
        } else {
            Interest::always()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        !(ShutdownLogFilter::is_openraft_event(metadata) && STOPPING.load(Ordering::Relaxed))
    }
}

/// Installs a panic hook that logs one line with the panic's location, instead of printing to the
/// terminal. `RUST_BACKTRACE=1` adds the backtrace. A panic is a bug in Holdfast, but the hook does
/// not stop the node. An essential task reports its own panic as fatal, and any other panic ends
/// only one call.
pub(super) fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let why = panic.payload_as_str().unwrap_or("no message");
        let trace = std::backtrace::Backtrace::capture();
        let trace = (trace.status() == std::backtrace::BacktraceStatus::Captured).then(|| trace.to_string());
        tracing::error!(
            place,
            why,
            trace,
            "a task panicked; this is a bug in Holdfast, please report it"
        );
    }));
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn openrafts_errors_are_hidden_only_after_a_signal_to_stop() {
        #[derive(Clone, Default)]
        struct SharedBuffer(Arc<std::sync::Mutex<Vec<u8>>>);
        impl std::io::Write for SharedBuffer {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                self.0.lock().unwrap().write(bytes)
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let written = SharedBuffer::default();
        let writer = written.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_ansi(false)
            .finish()
            .with(ShutdownLogFilter);
        tracing::subscriber::with_default(subscriber, || {
            for stopping in [false, true] {
                STOPPING.store(stopping, Ordering::Relaxed);
                tracing::error!(target: "openraft::raft::raft_inner", stopping, "raft");
                tracing::error!(target: "holdfast_node", stopping, "ours");
            }
            STOPPING.store(false, Ordering::Relaxed);
        });
        let text = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
        let lines_with = |who: &str| text.lines().filter(|line| line.contains(who)).count();
        assert_eq!(
            (lines_with("raft stopping=false"), lines_with("ours stopping")),
            (1, 2),
            "{text}"
        );
        assert_eq!(lines_with("raft stopping=true"), 0, "{text}");
    }

    /// Fields of events share a JSON object with the standard keys of each line. Of two equal keys,
    /// a parser keeps only one.
    #[test]
    fn no_log_field_has_the_name_of_a_standard_key() {
        const TAKEN: [&str; 6] = ["message", "level", "timestamp", "target", "span", "spans"];
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut directories = vec![crates.to_owned()];
        let mut events = 0;
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    directories.push(path);
                    continue;
                }
                if path.extension().is_none_or(|extension| extension != "rs") {
                    continue;
                }
                let text = std::fs::read_to_string(&path).unwrap();
                for level in ["error!(", "warn!(", "info!(", "debug!("] {
                    for event in text.split(&format!("tracing::{level}")).skip(1) {
                        events += 1;
                        let event = event.split(");").next().unwrap();
                        for field in event.split(',') {
                            let name = field
                                .split('=')
                                .next()
                                .unwrap()
                                .trim()
                                .trim_start_matches(['%', '?']);
                            assert!(!TAKEN.contains(&name), "{}: {event}", path.display());
                        }
                    }
                }
            }
        }
        assert!(events > 50, "{events}");
    }
}
