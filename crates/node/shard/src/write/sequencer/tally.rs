//! Counts the evaluations of an entry's requests, for the metrics.
//!
//! The outcome of an evaluation counts only when it is certain. If the entry has no effect, its
//! requests are evaluated again, and each of them must not count as applied twice.

use std::collections::BTreeMap;

use holdfast_node_base::metric_definitions::EVALUATIONS_TOTAL;

/// Number of requests, by the outcome of their evaluation.
#[derive(Default)]
pub(super) struct OutcomeCounts(BTreeMap<&'static str, u64>);

impl OutcomeCounts {
    pub(super) fn add(&mut self, outcome: &'static str) {
        *self.0.entry(outcome).or_default() += 1;
    }

    /// Adds the outcomes to the metric, when the requests get their answers.
    pub(super) fn record_metrics(self) {
        for (outcome, requests) in self.0 {
            metrics::counter!(EVALUATIONS_TOTAL, "outcome" => outcome).increment(requests);
        }
    }

    /// Counts all requests with the outcome `guard_failed`. Used when their log entry had no
    /// effect, so that they are evaluated again.
    pub(super) fn record_as_guard_failed(self) {
        let requests = self.0.into_values().sum();
        metrics::counter!(EVALUATIONS_TOTAL, "outcome" => "guard_failed").increment(requests);
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_as_applied_only_once() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let evaluated = || {
            let mut tally = OutcomeCounts::default();
            for outcome in ["applied", "refused", "applied"] {
                tally.add(outcome);
            }
            tally
        };
        metrics::with_local_recorder(&recorder, || {
            evaluated().record_as_guard_failed();
            evaluated().record_metrics();
        });
        let metrics = recorder.handle().render();
        for (outcome, requests) in [("guard_failed", 3), ("applied", 2), ("refused", 1)] {
            let line = format!("\nholdfast_evaluations_total{{outcome=\"{outcome}\"}} {requests}\n");
            assert!(metrics.contains(&line), "{metrics}");
        }
    }
}
