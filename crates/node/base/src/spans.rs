//! What this node exports about a request: one span for the request, and one for each of its steps.
//! There is no personal data in it. `transport` sends it to the collector.

use std::time::{Duration, SystemTime};

use tonic::Code;

use crate::stages::Steps;
use crate::trace::SpanIds;

/// A request that has ended.
#[derive(Debug)]
pub struct RequestSpans {
    /// 32 hex digits.
    pub trace_id: String,
    /// The request's own span.
    pub ids: SpanIds,
    /// As in `holdfast.v1.AccountService/GetAccount`.
    pub method: String,
    pub code: Code,
    /// Another node had forwarded it to this one.
    pub forwarded: bool,
    pub ended: SystemTime,
    pub duration: Duration,
    pub steps: Steps,
}

impl RequestSpans {
    /// The number of spans.
    pub fn count(&self) -> usize {
        1 + self.steps.ended.len()
    }
}
