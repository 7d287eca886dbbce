//! Groups the point reads of a batch that can share a `CallGroup`. Usually all calls of one method
//! can.

use std::pin::pin;
use std::time::Duration;

use holdfast_api::decode_request;
use holdfast_markers::{planted, reached};
use holdfast_node_base::trace::TraceContext;
use holdfast_node_shard::reads;
use holdfast_types::RealmId;
use holdfast_wire::v1;
use tonic::{Response, Status};

use super::{Batch, QueuedCall, RunningCalls};
use crate::call_group::{CallGroup, needs_barrier};
use crate::point_reads::{self, PointRead, ReadyResponse};

/// A group of calls uses the earliest of their deadlines. This may shorten a call's timeout by at
/// most the timeout divided by this number. A tolerance is needed because clients send their
/// remaining time, so timeouts are rarely equal.
const TIMEOUT_TOLERANCE_DIVISOR: u32 = 100;

/// What the calls of a group must have in common.
#[derive(PartialEq)]
struct GroupKey {
    realm: Option<RealmId>,
    consistency: Option<v1::Consistency>,
    /// The position of a call whose trace is exported. Such a call gets its own group, so that its
    /// spans are timed separately.
    exported: Option<usize>,
}

struct PointReadGroup<M> {
    common: GroupKey,
    /// The shortest and the longest timeout.
    timeouts: (Duration, Duration),
    indexes: Vec<usize>,
    traces: Vec<TraceContext>,
    messages: Vec<M>,
}

/// Groups and starts these calls of one method.
pub(crate) fn start_point_read_groups<'b, M: PointRead + prost::Name>(
    batch: &'b Batch,
    calls: Vec<QueuedCall>,
    running: &RunningCalls<'b>,
) {
    let mut groups: Vec<PointReadGroup<M>> = Vec::new();
    // Most batches have one group, which then needs no reallocation.
    let mut capacity = calls.len();
    for call in calls {
        let Some(mut message) = batch.unless_undecodable(call.index, decode_request::<M>(call.request))
        else {
            continue;
        };
        let common = GroupKey {
            realm: message.realm(),
            consistency: message.consistency_mut().and_then(|given| given.clone()),
            exported: call.trace.span.map(|_| call.index),
        };
        let at = groups.iter().position(|one| one.accepts(&common, call.timeout));
        let at = at.unwrap_or_else(|| {
            groups.push(PointReadGroup::new(
                common,
                call.timeout,
                std::mem::take(&mut capacity),
            ));
            groups.len() - 1
        });
        let group = &mut groups[at];
        group.timeouts = group.timeout_range_including(call.timeout);
        group.indexes.push(call.index);
        group.traces.push(call.trace);
        group.messages.push(message);
    }
    for group in groups {
        running.push(Box::pin(group.answer_calls(batch)));
    }
}

impl<M: PointRead> PointReadGroup<M> {
    fn new(common: GroupKey, timeout: Duration, capacity: usize) -> Self {
        PointReadGroup {
            common,
            timeouts: (timeout, timeout),
            indexes: Vec::with_capacity(capacity),
            traces: Vec::with_capacity(capacity),
            messages: Vec::with_capacity(capacity),
        }
    }

    fn timeout_range_including(&self, timeout: Duration) -> (Duration, Duration) {
        (self.timeouts.0.min(timeout), self.timeouts.1.max(timeout))
    }

    fn accepts(&self, common: &GroupKey, timeout: Duration) -> bool {
        let (shortest, longest) = self.timeout_range_including(timeout);
        let is_alike = self.common == *common
            || (planted!("frame-mixes-consistencies") && self.common.realm == common.realm);
        is_alike && (longest - shortest) * TIMEOUT_TOLERANCE_DIVISOR <= longest
    }

    async fn answer_calls(mut self, batch: &Batch) {
        if self.messages.len() > 1 {
            reached!("batch.frame-shared");
        }
        let (timeout, indexes) = (self.timeouts.0, &self.indexes);
        let mut call = batch.call_context(M::METHOD, self.traces[0].clone(), timeout);
        call.realm = self.common.realm;
        let (passed, arrival) = batch
            .wait_for_barrier(needs_barrier(&mut self.messages[0]), call.deadline)
            .await;
        let call_group = CallGroup::begin(&batch.service.calls, M::METHOD, call, arrival, self.traces);
        let mut reply = |at: usize, answer: Result<Response<ReadyResponse<M::Response>>, Status>| {
            batch.outbox.put_response(
                indexes[at],
                answer.map(|response| response.map(ReadyResponse::into_bytes)),
            );
            batch.outbox.take_should_yield()
        };
        let work = reads::with_barrier_result(
            passed,
            point_reads::answer_all(call_group, &self.messages, &mut reply),
        );
        batch.run_with_timeout(indexes, timeout, pin!(work)).await;
    }
}
