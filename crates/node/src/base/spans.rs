//! What this node exports about a request: one span for the request, and one for each of its steps.
//! There is no personal data in it. `transport` sends it to the collector.

use std::time::{Duration, SystemTime};

use tonic::Code;

use crate::base::stages::Steps;
use crate::base::trace::SpanIds;

/// A request that has ended.
#[derive(Debug)]
pub(crate) struct RequestSpans {
    /// 32 hex digits.
    pub(crate) trace_id: String,
    /// The request's own span.
    pub(crate) ids: SpanIds,
    /// As in `holdfast.v1.AccountService/GetAccount`.
    pub(crate) method: String,
    pub(crate) code: Code,
    /// Another node had forwarded it to this one.
    pub(crate) forwarded: bool,
    pub(crate) ended: SystemTime,
    pub(crate) duration: Duration,
    pub(crate) steps: Steps,
}

impl RequestSpans {
    /// The number of spans.
    pub(crate) fn count(&self) -> usize {
        1 + self.steps.ended.len()
    }
}
