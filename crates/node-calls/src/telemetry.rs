//! Observes every public call: a span with its trace id, metrics, the log of slow requests, and the
//! export of traces.
//!
//! There is no personal data at any log level: spans have the method and the trace id, metrics the
//! method and the code.

use std::future::Future;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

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

use crate::Calls;
use crate::slow_requests::Ended;

/// How a request has reached its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// From its caller, just now.
    Direct,
    /// From another node.
    Forwarded,
    /// It is a read, which has waited for the barrier of its batch since this time.
    Confirmed(Instant),
}

/// A request in progress. It ends when this is dropped, whether it was answered or given up.
pub struct Running<'a> {
    calls: &'a Calls,
    method: &'a str,
    trace: &'a TraceContext,
    forwarded: bool,
    started: Instant,
    pub timeline: Timeline,
    /// The code of the answer, once there is one.
    pub code: Code,
}

impl<'a> Running<'a> {
    pub fn begin(calls: &'a Calls, method: &'a str, trace: &'a TraceContext, way: Way) -> Self {
        let (stage, started) = match way {
            Way::Confirmed(since) => (Stage::Confirm, since),
            Way::Direct | Way::Forwarded => (Stage::Prepare, Instant::now()),
        };
        Running {
            calls,
            method,
            trace,
            forwarded: way == Way::Forwarded,
            started,
            timeline: Timeline::begun(stage, started, trace.span.is_some()),
            code: Code::Cancelled,
        }
    }

    /// The time since it began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// The spans of the request. `None`: it is not exported.
    fn spans(&self) -> Option<RequestSpans> {
        Some(RequestSpans {
            ids: self.trace.span?,
            trace_id: self.trace.trace_id.clone(),
            method: self.method.to_owned(),
            code: self.code,
            forwarded: self.forwarded,
            steps: self.timeline.take_steps()?,
            ended: SystemTime::now(),
            duration: self.elapsed(),
        })
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let ended = Ended {
            method: self.method,
            trace_id: &self.trace.trace_id,
            code: self.code,
            duration: self.elapsed(),
            forwarded: self.forwarded,
        };
        let clock = &self.calls.node.clock;
        let slow_requests = &self.calls.slow_requests;
        // A forwarded request is counted by the node that received it from the client.
        if slow_requests.ended(|| clock.now(), &ended, &self.timeline) && !self.forwarded {
            metrics::counter!(SLOW_REQUESTS_TOTAL).increment(1);
        }
        if let Some(exporter) = &self.calls.exporter
            && let Some(spans) = self.spans()
        {
            exporter.send(spans);
        }
    }
}

/// The metrics of a method.
struct Series {
    in_flight: metrics::Gauge,
    duration: metrics::Histogram,
    /// Its successful calls.
    ok: metrics::Counter,
}

impl Series {
    /// They are looked up only once, because a lookup costs as much as reading an account.
    fn of(method: &Method) -> &'static Series {
        static ALL: [OnceLock<Series>; methods::ALL.len()] = [const { OnceLock::new() }; _];
        ALL[method.number].get_or_init(|| Series {
            in_flight: metrics::gauge!(RPC_IN_FLIGHT, "method" => method.name),
            duration: metrics::histogram!(RPC_DURATION_SECONDS, "method" => method.name),
            ok: requests(method, Code::Ok),
        })
    }
}

/// The counter of a method's calls that ended with this code.
fn requests(method: &Method, code: Code) -> metrics::Counter {
    metrics::counter!(RPC_REQUESTS_TOTAL, "method" => method.name, "code" => code_name(code))
}

/// Counts a call while it runs and when it ends, even if the caller leaves before the end.
struct Observed<'a> {
    calls: &'a Calls,
    method: &'static Method,
    series: &'static Series,
    request: Running<'a>,
}

impl<'a> Observed<'a> {
    fn begin(calls: &'a Calls, method: &'static Method, trace: &'a TraceContext, way: Way) -> Self {
        let series = Series::of(method);
        series.in_flight.increment(1);
        Observed {
            calls,
            method,
            series,
            request: Running::begin(calls, method.name, trace, way),
        }
    }
}

impl Drop for Observed<'_> {
    fn drop(&mut self) {
        let (code, took) = (self.request.code, self.request.elapsed());
        self.series.in_flight.decrement(1);
        match code {
            Code::Ok => self.series.ok.increment(1),
            code => requests(self.method, code).increment(1),
        }
        self.series.duration.record(took.as_secs_f64());
        if self.method.is_quick() {
            self.calls.load.ended(self.method, code, took);
        }
        // A node whose reads all time out is not idle. Refusals say nothing about waiting.
        let has_read = matches!(
            code,
            Code::Ok | Code::NotFound | Code::DeadlineExceeded | Code::Cancelled
        );
        if self.method.permit == methods::Permit::Read && self.method.is_on_client_port() && has_read {
            self.calls.node.budget.read_took(self.method.number, took);
        }
    }
}

/// The response metadata with the leader's address. Clients can use it to save a hop.
const LEADER: &str = "holdfast-leader";
/// The response metadata with the maximum age of a stale read, milliseconds.
pub const STALENESS: &str = "holdfast-staleness-ms";

/// Runs a call in its span and counts it. The answer to a stale read gets its age.
pub async fn observe<T>(
    calls: &Calls,
    method: &'static Method,
    trace: &TraceContext,
    way: Way,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<Response<T>, Status> {
    use tracing::Instrument;

    let span = span(method, trace);
    let mut observed = Observed::begin(calls, method, trace, way);
    let call = observed.request.timeline.clone().follow(call);
    let result = call.instrument(span.clone()).await.map_err(Status::from);
    observed.request.code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
    if let Err(status) = &result {
        let (method, trace_id) = (method.name, &trace.trace_id);
        match status.code() {
            Code::Internal | Code::Unknown | Code::DataLoss => {
                tracing::error!(
                    method,
                    trace_id,
                    code = code_name(status.code()),
                    why = status.message(),
                    "call failed"
                );
            }
            code => tracing::debug!(method, trace_id, code = code_name(code), "call refused"),
        }
    }
    let mut answer = result.map(Response::new);
    if let Some(age) = observed.request.timeline.staleness() {
        let mut value = MetadataValue::from(age.as_micros().div_ceil(1_000) as u64);
        value.set_sensitive(true);
        metadata_of(&mut answer).insert(STALENESS, value);
    }
    answer
}

/// Tells the caller of the cluster and its leader, and of the trace if it does not know that yet.
pub fn add_metadata<T>(
    calls: &Calls,
    method: &Method,
    trace: &TraceContext,
    answer: &mut Result<Response<T>, Status>,
) {
    let metadata = metadata_of(answer);
    calls.cluster.add_to(metadata);
    if let Some(Ok(mut value)) = trace.news().map(MetadataValue::try_from) {
        // Each value occurs only once. `sensitive` keeps it out of the tables with which HTTP/2
        // compresses headers, where it would displace values that repeat.
        value.set_sensitive(true);
        metadata.insert(TRACEPARENT, value);
    }
    let leader = match method.is_on_client_port() {
        true => calls.shard.leader_client_address(),
        false => calls.shard.leader_admin_address(),
    };
    if let Some(Ok(value)) = leader.map(MetadataValue::try_from) {
        metadata.insert(LEADER, value);
    }
}

fn metadata_of<T>(answer: &mut Result<Response<T>, Status>) -> &mut MetadataMap {
    match answer {
        Ok(response) => response.metadata_mut(),
        Err(status) => status.metadata_mut(),
    }
}

/// Account reads and writes get a span only at `debug`, because formatting thousands per second is
/// expensive. All other calls get one at `info`.
fn span(method: &Method, trace: &TraceContext) -> tracing::Span {
    if (method.is_quick() && method.is_on_client_port()) || method.number == methods::BATCH.number {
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
