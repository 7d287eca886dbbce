//! The named consumers of changes that this node serves, for metrics and status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::metric_definitions::{WATCH_LAG_SECONDS, WATCH_STREAMS};
use holdfast_types::Millis;
use parking_lot::Mutex;

/// The most consumer names that are used as metric labels. A limit is needed because callers choose
/// the names, and a time series stays until the process ends.
const CONSUMER_LABELS_MAX: usize = 100;
/// The metric label for all consumers beyond [`CONSUMER_LABELS_MAX`].
const OTHERS_LABEL: &str = "others";

/// All streams with a named consumer.
#[derive(Debug, Clone, Default)]
pub struct Watchers(Arc<Mutex<WatcherTable>>);

#[derive(Debug, Default)]
struct WatcherTable {
    streams: BTreeMap<u64, StreamState>,
    /// The number of the next stream.
    next: u64,
    /// The consumer names that have a metric series.
    series: BTreeSet<String>,
}

#[derive(Debug)]
struct StreamState {
    consumer: String,
    /// All changes before this time were sent.
    complete: Millis,
}

/// The registration of one change stream. Dropping it removes the stream from the metrics and the
/// status.
#[derive(Debug)]
pub(crate) struct Watcher {
    watchers: Watchers,
    stream: u64,
}

impl Watchers {
    /// Registers a stream that has sent all changes before the time `complete`. Returns `None` if
    /// the consumer has no name.
    pub(crate) fn add_stream(&self, consumer: &str, complete: Millis) -> Option<Watcher> {
        if consumer.is_empty() {
            return None;
        }
        let mut state = self.0.lock();
        let stream = state.next;
        state.next += 1;
        let watched = StreamState {
            consumer: consumer.to_owned(),
            complete,
        };
        state.streams.insert(stream, watched);
        Some(Watcher {
            watchers: self.clone(),
            stream,
        })
    }

    /// How far each consumer is behind the log clock. Of several streams of one consumer, the one
    /// that is furthest behind counts.
    pub fn lags(&self, log_clock: Millis) -> BTreeMap<String, Duration> {
        let mut lags = BTreeMap::new();
        for StreamState { consumer, complete } in self.0.lock().streams.values() {
            let lag = Duration::from_millis(log_clock.0.saturating_sub(complete.0));
            let longest = lags.entry(consumer.clone()).or_insert(lag);
            *longest = lag.max(*longest);
        }
        lags
    }

    /// Updates the gauges of streams and lag. Both are set to zero for a consumer that has left
    /// this node.
    pub fn record(&self, log_clock: Millis) {
        let lags = self.lags(log_clock);
        let mut state = self.0.lock();
        for name in lags.keys() {
            if state.series.len() < CONSUMER_LABELS_MAX {
                state.series.insert(name.clone());
            }
        }
        let mut shown: BTreeMap<&str, (u32, Duration)> = BTreeMap::new();
        for name in &state.series {
            shown.insert(name, Default::default());
        }
        if state.series.len() == CONSUMER_LABELS_MAX {
            shown.insert(OTHERS_LABEL, Default::default());
        }
        for StreamState { consumer, .. } in state.streams.values() {
            let name = match state.series.get(consumer) {
                Some(name) => name.as_str(),
                None => OTHERS_LABEL,
            };
            let (streams, lag) = shown.entry(name).or_default();
            *streams += 1;
            *lag = lags.get(consumer).copied().unwrap_or_default().max(*lag);
        }
        for (name, (streams, lag)) in shown {
            metrics::gauge!(WATCH_STREAMS, "consumer" => name.to_owned()).set(f64::from(streams));
            metrics::gauge!(WATCH_LAG_SECONDS, "consumer" => name.to_owned()).set(lag.as_secs_f64());
        }
    }
}

impl Watcher {
    /// Records that all changes before this time were sent.
    pub(crate) fn record_sent(&self, time: Millis) {
        if let Some(watched) = self.watchers.0.lock().streams.get_mut(&self.stream) {
            watched.complete = time;
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.watchers.0.lock().streams.remove(&self.stream);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_stream_of_a_consumer_counts() {
        let watchers = Watchers::default();
        assert!(watchers.add_stream("", Millis(1)).is_none());
        let slow = watchers.add_stream("lake", Millis(1_000));
        let fast = watchers.add_stream("lake", Millis(1_000)).unwrap();
        fast.record_sent(Millis(9_000));
        let lag = || watchers.lags(Millis(10_000)).get("lake").copied();
        assert_eq!(lag(), Some(Duration::from_secs(9)));
        drop(slow);
        assert_eq!(lag(), Some(Duration::from_secs(1)));
        watchers.record(Millis(10_000));
        drop(fast);
        assert_eq!(lag(), None);
        watchers.record(Millis(10_000));
    }

    #[cfg(not(madsim))]
    #[test]
    fn further_consumers_that_have_left_are_not_counted() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let watchers = Watchers::default();
        let streams: Vec<_> = (0..=CONSUMER_LABELS_MAX)
            .map(|at| watchers.add_stream(&format!("consumer-{at}"), Millis(1)))
            .collect();
        let others = |count| format!("\nholdfast_watch_streams{{consumer=\"others\"}} {count}\n");
        metrics::with_local_recorder(&recorder, || watchers.record(Millis(1)));
        let before = recorder.handle().render();
        assert!(before.contains(&others(1)), "{before}");
        drop(streams);
        metrics::with_local_recorder(&recorder, || watchers.record(Millis(1)));
        let after = recorder.handle().render();
        assert!(after.contains(&others(0)), "{after}");
    }
}
