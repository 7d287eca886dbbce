//! The trace data that a node exports for a request: one span for the request, and one for each
//! stage. It has no personal data. `transport` sends it to the collector.

use std::time::{Duration, SystemTime};

use tonic::Code;

use crate::stages::StageSpans;
use crate::trace::SpanIds;

/// The spans of a finished request.
#[derive(Debug)]
pub struct RequestSpans {
    /// The trace ID, as 32 hex digits.
    pub trace_id: String,
    /// The request's own span.
    pub ids: SpanIds,
    /// The method's full name, as in `holdfast.v1.AccountService/GetAccount`.
    pub method: String,
    /// The gRPC status code of the response.
    pub code: Code,
    /// Whether another node forwarded the request to this one.
    pub forwarded: bool,
    /// The wall-clock time at which the request finished.
    pub ended: SystemTime,
    /// The time from the request's arrival to its end.
    pub duration: Duration,
    /// One child span for each stage that the request went through.
    pub stage_spans: StageSpans,
}

impl RequestSpans {
    /// The number of spans.
    pub fn count(&self) -> usize {
        1 + self.stage_spans.ended.len()
    }
}
