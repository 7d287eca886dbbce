//! The results of one client. Only that client writes them, and they are added up after the run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::measurement::{Errors, Latency, Window};
use crate::pace::RunWindow;
use crate::target::{Class, Failure};
use crate::workload::Operation;

/// Significant digits of a latency, for an accuracy of 0.1 %.
const SIGNIFICANT_DIGITS: u8 = 3;

/// Counts and latencies of one client.
///
/// An operation is measured if it ended after the start of the measurement and was due before its
/// end. So operations that cross either boundary count with their full latency, and a store cannot
/// hide a slow operation behind the end of the run. Throughput counts only operations that ended
/// during the measurement.
pub(crate) struct ClientStats {
    span: RunWindow,
    /// A latency histogram for each [`Operation`], in microseconds.
    latencies: [Histogram<u64>; Operation::ALL.len()],
    /// The latencies of whole operations, without the parts of sign-ups.
    all: Histogram<u64>,
    windows: Vec<Window>,
    errors: BTreeMap<Class, Errors>,
    pub(crate) conflicts: u64,
    late: Histogram<u64>,
    reads: SuccessPerMillisecond,
    writes: SuccessPerMillisecond,
}

impl ClientStats {
    pub(crate) fn new(span: RunWindow) -> Self {
        let seconds = (span.end() - span.measured).as_secs_f64().ceil() as usize;
        ClientStats {
            span,
            latencies: Operation::ALL.map(|_| new_histogram()),
            all: new_histogram(),
            windows: vec![Window::default(); seconds],
            errors: BTreeMap::new(),
            conflicts: 0,
            late: new_histogram(),
            reads: SuccessPerMillisecond::default(),
            writes: SuccessPerMillisecond::default(),
        }
    }

    /// Allocates the histograms of these operations in advance. A histogram grows when it records a
    /// higher latency than before. Without this, hundreds of clients would allocate memory when the
    /// measurement starts, and distort it.
    pub(crate) fn preallocate(&mut self, operations: &[Operation]) {
        let latencies = operations.iter().map(|operation| *operation as usize);
        for which in latencies {
            preallocate_histogram(&mut self.latencies[which]);
        }
        preallocate_histogram(&mut self.all);
        preallocate_histogram(&mut self.late);
    }

    /// Sets the times of the run. This must happen before the first operation is recorded.
    pub(crate) fn set_window(&mut self, span: RunWindow) {
        self.span = span;
    }

    /// Records an operation's latency and result. A success has its units of work: the number of
    /// accounts for an import, otherwise 1.
    pub(crate) fn record_operation(
        &mut self,
        operation: Operation,
        due: Instant,
        ended: Instant,
        result: &Result<u64, Failure>,
    ) {
        if !self.overlaps_measurement(due, ended) {
            return;
        }
        let latency_us = micros(ended - due);
        record_value(&mut self.all, latency_us);
        self.record_latency(operation, due, ended);
        let at = ended - self.span.measured;
        let second = at.as_secs() as usize;
        let within = ended < self.span.end();
        if let Some(window) = self.windows.get_mut(second).filter(|_| within) {
            match result {
                Ok(units) => window.done += units,
                Err(_) => window.errors += 1,
            }
            window.slowest_us = window.slowest_us.max(latency_us);
        }
        match result {
            Ok(_) if operation.is_write() => self.writes.record_success(at),
            Ok(_) => self.reads.record_success(at),
            Err(failure) => self.record_failure(failure),
        }
    }

    /// Records only the latency of an operation or of one of its parts.
    pub(crate) fn record_latency(&mut self, operation: Operation, due: Instant, ended: Instant) {
        if self.overlaps_measurement(due, ended) {
            record_value(&mut self.latencies[operation as usize], micros(ended - due));
        }
    }

    /// Records an operation that was due but never started.
    pub(crate) fn record_never_started(&mut self, due: Instant) {
        if due >= self.span.measured {
            record_value(&mut self.all, micros(self.span.end() - due));
        }
    }

    /// Records how late the generator started an operation.
    pub(crate) fn record_start_delay(&mut self, late: Duration) {
        record_value(&mut self.late, micros(late));
    }

    fn overlaps_measurement(&self, due: Instant, ended: Instant) -> bool {
        ended >= self.span.measured && due < self.span.end()
    }

    fn record_failure(&mut self, failure: &Failure) {
        let errors = self.errors.entry(failure.class).or_insert_with(|| Errors {
            count: 0,
            first: failure.message.clone(),
        });
        errors.count += 1;
    }

    /// Adds the results of another client of the same run.
    pub(crate) fn add(&mut self, other: &ClientStats) {
        let histograms = self.latencies.iter_mut().chain([&mut self.all, &mut self.late]);
        let others = other.latencies.iter().chain([&other.all, &other.late]);
        for (mine, theirs) in histograms.zip(others) {
            mine.add(theirs)
                .expect("resizable histograms of the same precision can be added");
        }
        for (mine, theirs) in self.windows.iter_mut().zip(&other.windows) {
            mine.done += theirs.done;
            mine.errors += theirs.errors;
            mine.slowest_us = mine.slowest_us.max(theirs.slowest_us);
        }
        for (class, theirs) in &other.errors {
            let mine = self.errors.entry(*class).or_insert_with(|| Errors {
                count: 0,
                first: theirs.first.clone(),
            });
            mine.count += theirs.count;
        }
        self.conflicts += other.conflicts;
        self.reads.add(&other.reads);
        self.writes.add(&other.writes);
    }

    /// The latencies of all operations together. A sign-up counts as one, not as its parts.
    pub(crate) fn overall_latency(&self) -> Latency {
        summarize_latency(&self.all)
    }

    /// Latencies of the operations that occurred.
    pub(crate) fn latencies_by_operation(&self) -> BTreeMap<String, Latency> {
        Operation::ALL
            .iter()
            .zip(&self.latencies)
            .filter(|(_, histogram)| !histogram.is_empty())
            .map(|(operation, histogram)| (operation.name().to_owned(), summarize_latency(histogram)))
            .collect()
    }

    /// How late the generator started operations. `None` in a closed loop.
    pub(crate) fn start_delays(&self) -> Option<Latency> {
        (!self.late.is_empty()).then(|| summarize_latency(&self.late))
    }

    /// Results for each second of the measurement. The last one may be shorter.
    pub(crate) fn per_second_results(&self) -> &[Window] {
        let seconds = (self.span.end() - self.span.measured).as_secs_f64().ceil() as usize;
        &self.windows[..seconds]
    }

    /// Failures by class.
    pub(crate) fn errors(&self) -> &BTreeMap<Class, Errors> {
        &self.errors
    }

    /// The longest time without a successful read, and without a successful write, during the
    /// measurement. `None` if there was no such operation at all.
    pub(crate) fn longest_read_and_write_gaps(&self) -> (Option<Duration>, Option<Duration>) {
        let whole = self.span.end() - self.span.measured;
        (self.reads.longest_gap(whole), self.writes.longest_gap(whole))
    }
}

fn new_histogram() -> Histogram<u64> {
    Histogram::new(SIGNIFICANT_DIGITS).expect("three digits are allowed")
}

/// Latency up to which histograms are allocated in advance. Each then takes 90 KB.
const HISTOGRAM_PREALLOCATED_UP_TO_US: u64 = 1_000_000;

fn preallocate_histogram(histogram: &mut Histogram<u64>) {
    record_value(histogram, HISTOGRAM_PREALLOCATED_UP_TO_US);
    histogram.reset();
}

fn record_value(histogram: &mut Histogram<u64>, value_us: u64) {
    histogram
        .record(value_us)
        .expect("a resizable histogram accepts any value");
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros() as u64
}

fn summarize_latency(histogram: &Histogram<u64>) -> Latency {
    Latency {
        count: histogram.len(),
        mean_us: histogram.mean(),
        p50_us: histogram.value_at_quantile(0.50),
        p95_us: histogram.value_at_quantile(0.95),
        p99_us: histogram.value_at_quantile(0.99),
        p999_us: histogram.value_at_quantile(0.999),
        max_us: histogram.max(),
    }
}

/// One bit for each millisecond of the measurement: whether an operation succeeded in it. An hour
/// takes 450 KB.
#[derive(Debug, Default)]
struct SuccessPerMillisecond {
    words: Vec<u64>,
}

impl SuccessPerMillisecond {
    fn record_success(&mut self, at: Duration) {
        let millis = at.as_millis() as usize;
        let word = millis / 64;
        if word >= self.words.len() {
            self.words.resize(word + 1, 0);
        }
        self.words[word] |= 1 << (millis % 64);
    }

    fn add(&mut self, other: &SuccessPerMillisecond) {
        if other.words.len() > self.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        for (mine, theirs) in self.words.iter_mut().zip(&other.words) {
            *mine |= theirs;
        }
    }

    /// The longest time between two successes. The time before the first and after the last one
    /// counts too.
    fn longest_gap(&self, whole: Duration) -> Option<Duration> {
        let whole_ms = whole.as_millis() as usize;
        let mut marks = (0..self.words.len() * 64)
            .filter(|at| self.words[at / 64] >> (at % 64) & 1 == 1)
            .take_while(|at| *at < whole_ms)
            .peekable();
        marks.peek()?;
        let mut longest = 0;
        let mut last = 0;
        for at in marks.chain([whole_ms]) {
            longest = longest.max(at - last);
            last = at;
        }
        Some(Duration::from_millis(longest as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn test_window() -> RunWindow {
        let start = Instant::now();
        RunWindow::new(start, start + millis(1_000), start + millis(3_000))
    }

    #[test]
    fn only_operations_that_overlap_the_measurement_count() {
        let span = test_window();
        let at = |ms| span.start + millis(ms);
        let mut tally = ClientStats::new(span.clone());
        let mut get = |due, ended| tally.record_operation(Operation::Get, at(due), at(ended), &Ok(1));
        get(0, 999);
        get(900, 1_100);
        get(1_500, 1_510);
        get(2_900, 3_400);
        get(3_000, 3_001);
        let all = tally.overall_latency();
        assert_eq!(all.count, 3);
        assert!((499_000..501_000).contains(&all.max_us), "{all:?}");
        let done: Vec<u64> = tally
            .per_second_results()
            .iter()
            .map(|window| window.done)
            .collect();
        assert_eq!(
            done,
            [2, 0],
            "an operation that ended after the measurement does not count as throughput"
        );
    }

    #[test]
    fn allocating_histograms_records_nothing() {
        let span = test_window();
        let mut tally = ClientStats::new(span.clone());
        tally.preallocate(&[Operation::Get]);
        tally.set_window(span.clone());
        assert_eq!((tally.overall_latency().count, tally.start_delays()), (0, None));
        assert!(tally.latencies_by_operation().is_empty());
        let at = |ms| span.start + millis(ms);
        tally.record_operation(Operation::Get, at(1_000), at(1_010), &Ok(1));
        assert!(
            (10_000..10_010).contains(&tally.overall_latency().max_us),
            "{:?}",
            tally.overall_latency()
        );
    }

    #[test]
    fn results_of_clients_are_added_up() {
        let span = test_window();
        let at = |ms| span.start + millis(ms);
        let mut one = ClientStats::new(span.clone());
        let mut other = ClientStats::new(span.clone());
        one.record_operation(Operation::Get, at(1_000), at(1_010), &Ok(1));
        other.record_operation(Operation::Get, at(2_000), at(2_030), &Ok(1));
        for message in ["first", "second"] {
            let failure = Err(Failure::new(Class::Unavailable, message));
            other.record_operation(Operation::Create, at(2_000), at(2_100), &failure);
        }
        other.conflicts = 3;
        one.add(&other);
        assert_eq!(one.overall_latency().count, 4);
        assert_eq!(one.latencies_by_operation()["get"].count, 2);
        assert!((30_000..30_100).contains(&one.latencies_by_operation()["get"].max_us));
        let errors = &one.errors()[&Class::Unavailable];
        assert_eq!(
            (errors.count, errors.first.as_str(), one.conflicts),
            (2, "first", 3)
        );
        let windows = one.per_second_results();
        assert_eq!((windows[0].done, windows[1].done, windows[1].errors), (1, 1, 2));
    }

    #[test]
    fn the_longest_gap_may_be_at_the_start_or_end() {
        let whole = millis(1_000);
        let gap = |marks: &[u64]| {
            let mut moments = SuccessPerMillisecond::default();
            marks.iter().for_each(|at| moments.record_success(millis(*at)));
            moments.longest_gap(whole)
        };
        assert_eq!(gap(&[]), None);
        assert_eq!(gap(&[0, 500, 999]), Some(millis(500)));
        assert_eq!(gap(&[600, 700]), Some(millis(600)));
        assert_eq!(gap(&[10, 70]), Some(millis(930)));
        assert_eq!(
            gap(&[10, 70, 2_000]),
            Some(millis(930)),
            "successes after the end are ignored"
        );
    }
}
