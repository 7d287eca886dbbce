//! Observes every public call: a span with its trace ID, metrics, the log of slow requests, and the
//! export of traces.
//!
//! There is no personal data at any log level: spans have the method and the trace ID, metrics the
//! method and the code.

use std::future::Future;
use std::sync::OnceLock;
use std::time::SystemTime;

use holdfast_api::methods::{self, Method};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::{
    RPC_DURATION_SECONDS, RPC_IN_FLIGHT, RPC_REQUESTS_TOTAL, SLOW_REQUESTS_TOTAL,
};
use holdfast_node_base::spans::RequestSpans;
use holdfast_node_base::stages::{Stage, Timeline};
use holdfast_node_base::trace::{TRACEPARENT, TraceContext};
use holdfast_wire::status::code_name;
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Response, Status};
use tracing::Instrument;

use crate::Calls;
use crate::slow_requests::FinishedRequest;

/// How a call arrived at its handler: alone or in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallArrival {
    /// The call arrived alone, not in a batch.
    Alone,
    /// The call arrived in a batch, and did not wait for a read barrier.
    Batched,
    /// The call arrived in a batch, and has waited for the batch's read barrier since this time.
    Confirmed(Instant),
}

/// Observes a request that another node has forwarded. It is reported on drop, whether it was
/// answered or cancelled.
pub struct ForwardedRequestObserver<'a> {
    calls: &'a Calls,
    method: &'a str,
    trace: &'a TraceContext,
    started: Instant,
    /// The time that the request spends in each stage.
    pub timeline: Timeline,
    /// The status code of the response. `Cancelled` until there is one.
    pub code: Code,
}

impl<'a> ForwardedRequestObserver<'a> {
    /// Begins to observe a request that has just arrived.
    pub fn begin(calls: &'a Calls, method: &'a str, trace: &'a TraceContext) -> Self {
        let started = Instant::now();
        ForwardedRequestObserver {
            calls,
            method,
            trace,
            started,
            timeline: Timeline::starting_in(Stage::Prepare, started, trace.span.is_some()),
            code: Code::Cancelled,
        }
    }
}

impl Drop for ForwardedRequestObserver<'_> {
    fn drop(&mut self) {
        let ended = FinishedRequest {
            method: self.method,
            trace_id: &self.trace.trace_id,
            code: self.code,
            duration: self.started.elapsed(),
            forwarded: true,
        };
        log_and_trace_request(self.calls, &ended, self.trace, &self.timeline);
    }
}

/// Logs a request if it was slow, and exports its spans if its trace is sampled.
fn log_and_trace_request(
    calls: &Calls,
    ended: &FinishedRequest<'_>,
    trace: &TraceContext,
    timeline: &Timeline,
) {
    // Metrics count a forwarded request only on the node that received it from the client.
    if calls
        .slow_requests
        .record_if_slow(|| calls.node.clock.now(), ended, timeline)
        && !ended.forwarded
    {
        metrics::counter!(SLOW_REQUESTS_TOTAL).increment(1);
    }
    if let (Some(exporter), Some(ids)) = (&calls.exporter, trace.span)
        && let Some(stage_spans) = timeline.take_stage_spans()
    {
        exporter.send(RequestSpans {
            ids,
            trace_id: trace.trace_id.to_string(),
            method: ended.method.to_owned(),
            code: ended.code,
            forwarded: ended.forwarded,
            stage_spans,
            ended: SystemTime::now(),
            duration: ended.duration,
        });
    }
}

/// The metrics of a method.
struct MethodMetrics {
    in_flight: metrics::Gauge,
    duration: metrics::Histogram,
    /// The counter of successful calls.
    ok: metrics::Counter,
}

impl MethodMetrics {
    /// The cached metric handles of a method. A registry lookup costs as much as reading an
    /// account.
    fn of(method: &Method) -> &'static MethodMetrics {
        static METHOD_METRICS: [OnceLock<MethodMetrics>; methods::ALL.len()] = [const { OnceLock::new() }; _];
        METHOD_METRICS[method.number].get_or_init(|| MethodMetrics {
            in_flight: metrics::gauge!(RPC_IN_FLIGHT, "method" => method.name),
            duration: metrics::histogram!(RPC_DURATION_SECONDS, "method" => method.name),
            ok: request_counter(method, Code::Ok),
        })
    }
}

/// The counter of a method's calls that ended with this code.
fn request_counter(method: &Method, code: Code) -> metrics::Counter {
    metrics::counter!(RPC_REQUESTS_TOTAL, "method" => method.name, "code" => code_name(code))
}

/// Observes calls of one method that began together. Each is counted while it runs and when it
/// ends, even if it is cancelled. They share one timeline, so a call whose trace is exported must
/// be observed alone.
pub struct CallObserver<'a> {
    calls: &'a Calls,
    method: &'static Method,
    series: &'static MethodMetrics,
    started: Instant,
    timeline: Timeline,
    /// The trace of each call, until it has ended.
    open: Vec<Option<TraceContext>>,
}

impl<'a> CallObserver<'a> {
    /// Begins to observe one call for each trace.
    pub fn begin(
        calls: &'a Calls,
        method: &'static Method,
        traces: Vec<TraceContext>,
        arrival: CallArrival,
    ) -> Self {
        let (stage, started) = match arrival {
            CallArrival::Confirmed(since) => (Stage::Confirm, since),
            CallArrival::Alone | CallArrival::Batched => (Stage::Prepare, Instant::now()),
        };
        let series = MethodMetrics::of(method);
        series.in_flight.increment(traces.len() as f64);
        let is_exported = traces.iter().any(|trace| trace.span.is_some());
        CallObserver {
            calls,
            method,
            series,
            started,
            timeline: Timeline::starting_in(stage, started, is_exported),
            open: traces.into_iter().map(Some).collect(),
        }
    }

    /// Moves one call into an observer of its own. Also returns the call's trace.
    pub fn split_off(&mut self, at: usize) -> (Self, TraceContext) {
        let trace = self.open[at].take().expect("a call ends only once");
        let alone = CallObserver {
            timeline: self.timeline.fork(),
            open: vec![Some(trace.clone())],
            ..*self
        };
        (alone, trace)
    }

    /// The task-local context in which these calls run. Log lines and messages to other nodes carry
    /// `trace`.
    pub fn scope(&self, trace: &TraceContext) -> CallScope {
        CallScope {
            span: call_span(self.method, trace),
            timeline: self.timeline.clone(),
            trace_parent: trace.to_header(),
        }
    }

    /// Records the end of the call at index `at`. Adds the staleness header to the response of a
    /// stale read.
    pub fn end<T>(&mut self, at: usize, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        let trace = self.open[at].take().expect("a call ends only once");
        let mut answer = result.map(Response::new).map_err(Status::from);
        if let Err(status) = &answer {
            log_failure(self.method, &trace, status);
        }
        if let Some(age) = self.timeline.staleness() {
            let mut value = MetadataValue::from(age.as_micros().div_ceil(1_000) as u64);
            value.set_sensitive(true);
            metadata_of(&mut answer).insert(STALENESS_HEADER, value);
        }
        self.record_metrics(&trace, answer.as_ref().map_or_else(Status::code, |_| Code::Ok));
        answer
    }

    fn record_metrics(&self, trace: &TraceContext, code: Code) {
        let (method, took) = (self.method, self.started.elapsed());
        self.series.in_flight.decrement(1);
        match code {
            Code::Ok => self.series.ok.increment(1),
            code => request_counter(method, code).increment(1),
        }
        self.series.duration.record(took.as_secs_f64());
        if method.is_short_lived() {
            self.calls.load.record_call(method, code, took);
        }
        // Reads that timed out are latency samples too, or a node whose reads all time out would
        // seem idle. Refused reads are not, because they did no work.
        let has_read = matches!(
            code,
            Code::Ok | Code::NotFound | Code::DeadlineExceeded | Code::Cancelled
        );
        if method.permit == methods::Permit::Read && method.is_on_client_port() && has_read {
            self.calls.node.budget.record_read(method.number, took);
        }
        let ended = FinishedRequest {
            method: method.name,
            trace_id: &trace.trace_id,
            code,
            duration: took,
            forwarded: false,
        };
        log_and_trace_request(self.calls, &ended, trace, &self.timeline);
    }
}

impl Drop for CallObserver<'_> {
    fn drop(&mut self) {
        for trace in self.open.iter().flatten() {
            self.record_metrics(trace, Code::Cancelled);
        }
    }
}

/// The task-local context of a call: its log span, timeline and trace.
pub struct CallScope {
    span: tracing::Span,
    timeline: Timeline,
    trace_parent: String,
}

impl CallScope {
    /// Runs `work` in this context.
    pub fn run<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        let work = self.timeline.scope(work).instrument(self.span);
        holdfast_consensus::with_trace_parent(self.trace_parent, work)
    }
}

fn log_failure(method: &Method, trace: &TraceContext, status: &Status) {
    let (method, trace_id, code) = (method.name, &*trace.trace_id, code_name(status.code()));
    match status.code() {
        Code::Internal | Code::Unknown | Code::DataLoss => {
            tracing::error!(method, trace_id, code, why = status.message(), "call failed");
        }
        _ => tracing::debug!(method, trace_id, code, "call refused"),
    }
}

/// The response metadata with the leader's address. Clients can use it to save a hop.
const LEADER_HEADER: &str = "holdfast-leader";
/// The response metadata with the maximum age of a stale read, milliseconds.
pub const STALENESS_HEADER: &str = "holdfast-staleness-ms";

/// Runs an unbatched call, records its metrics, and adds the usual metadata to its response.
pub async fn observe<T>(
    calls: &Calls,
    method: &'static Method,
    trace: &TraceContext,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<Response<T>, Status> {
    let mut observed = CallObserver::begin(calls, method, vec![trace.clone()], CallArrival::Alone);
    let result = observed.scope(trace).run(call).await;
    let mut answer = observed.end(0, result);
    add_metadata(calls, method, trace, &mut answer);
    answer
}

/// Adds the cluster ID and the leader's address to a response, and the trace ID if this node
/// created it.
pub fn add_metadata<T>(
    calls: &Calls,
    method: &Method,
    trace: &TraceContext,
    answer: &mut Result<Response<T>, Status>,
) {
    let metadata = metadata_of(answer);
    calls.cluster.add_to(metadata);
    if let Some(Ok(mut value)) = trace.traceparent_for_caller().map(MetadataValue::try_from) {
        // This header's value is different in each response. `sensitive` keeps it out of HTTP/2's
        // header compression tables, where it would displace values that repeat.
        value.set_sensitive(true);
        metadata.insert(TRACEPARENT, value);
    }
    let leader = match method.is_on_client_port() {
        true => calls.shard.leader_client_address(),
        false => calls.shard.leader_admin_address(),
    };
    if let Some(Ok(value)) = leader.map(MetadataValue::try_from) {
        metadata.insert(LEADER_HEADER, value);
    }
}

fn metadata_of<T>(answer: &mut Result<Response<T>, Status>) -> &mut MetadataMap {
    match answer {
        Ok(response) => response.metadata_mut(),
        Err(status) => status.metadata_mut(),
    }
}

/// Account reads and writes get a log span only at the level `debug`, because formatting thousands
/// per second is expensive. All other calls get one at `info`.
fn call_span(method: &Method, trace: &TraceContext) -> tracing::Span {
    if (method.is_short_lived() && method.is_on_client_port()) || method.number == methods::BATCH.number {
        tracing::debug_span!("rpc", method = method.name, trace_id = %trace.trace_id)
    } else {
        tracing::info_span!("rpc", method = method.name, trace_id = %trace.trace_id)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_metrics::handle;

    use holdfast_node_base::metric_definitions::FORWARDED_TOTAL;

    #[test]
    fn a_metric_that_is_looked_up_once_counts_every_time() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            for _ in 0..3 {
                handle!(counter FORWARDED_TOTAL, "outcome" => "OK").increment(1);
            }
        });
        let metrics = recorder.handle().render();
        let line = "\nholdfast_forwarded_total{outcome=\"OK\"} 3\n";
        assert!(metrics.contains(line), "{metrics}");
    }
}
