//! Sends the concurrent calls of any batchable method in one request.
//!
//! Batching affects only how a call's first attempt is sent. So deadlines, request IDs and retries
//! work as for a single call. Reads and changes each have a [`BatchLane`], which limits their
//! batches in flight. The node is chosen once per batch, when the batch is sent.

mod exchange;
mod lane;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::methods::{Effect, Rpc};
use holdfast_api::v1;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Status;

use self::exchange::{BatchRouter, QueuedCall};
use self::lane::{BATCH_SLOT_HOLD_TIME_MAX, BatchLane, InFlightGuard};
use crate::call::{FailedAttempt, no_response_status};
use crate::client::Client;
use crate::endpoints::Endpoints;
use crate::near::NearbyNodes;
use crate::trace::TraceContext;

/// Larger requests are not batched, so that a full batch fits the smallest message limit that a
/// node can have.
const BATCHABLE_REQUEST_BYTES_MAX: usize = 4 << 10;
/// The node name in errors of a call whose batch was never sent, because its runtime stopped.
const UNSENT_BATCH_NODE_NAME: &str = "the client's queue";

impl Client {
    /// A clone of this client that has its own batch queues, and batches a call even if no other
    /// call is in progress. An ordinary client sends such a call at once, unbatched. Lists,
    /// streams, large requests, retries, and attempts with a timeout below 20 ms are never batched.
    #[must_use]
    pub fn gathering(&self) -> Client {
        let batcher = Batcher::new(
            &self.shared.accounts,
            self.nearby.clone(),
            LoneCallBatching::Batched,
        );
        let mut client = self.clone();
        client.batcher = Some(batcher);
        client
    }

    /// A clone that never batches calls.
    #[must_use]
    pub fn without_gathering(&self) -> Client {
        let mut client = self.clone();
        client.batcher = None;
        client
    }
}

/// How a call is sent (batched or alone) if it is the only read, or the only change, in progress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoneCallBatching {
    Alone,
    Batched,
}

/// A client's two batch queues (lanes), one for reads and one for changes. Reads are separate
/// because they may go to other nodes, and must not wait behind disk syncs.
#[derive(Clone)]
pub(crate) struct Batcher {
    lone: LoneCallBatching,
    reads: Arc<BatchLane>,
    changes: Arc<BatchLane>,
}

/// A call that a batch can carry. `R` is its response.
pub(crate) struct BatchableCall<'g, R> {
    lane: &'g Arc<BatchLane>,
    call: v1::BatchedCall,
    decode: fn(Bytes) -> Result<R, prost::DecodeError>,
}

impl<R> BatchableCall<'_, R> {
    /// Sends the call with the next batch. `limit` is the attempt's timeout, and `deadline` its
    /// end. `None`: the call must be sent unbatched.
    pub(crate) async fn send(
        self,
        limit: Duration,
        deadline: Instant,
        trace: TraceContext<'_>,
    ) -> Option<Result<R, FailedAttempt>> {
        // Do not batch a call with a short timeout. Waiting in the queue could leave the node too
        // little time to answer.
        if limit < 2 * BATCH_SLOT_HOLD_TIME_MAX {
            return None;
        }
        let call = v1::BatchedCall {
            traceparent: trace.traceparent(),
            tracestate: trace.tracestate().to_owned(),
            ..self.call
        };
        let (reply, replied) = oneshot::channel();
        let node = self.lane.enqueue(QueuedCall {
            call,
            deadline,
            reply,
        });
        let replied = tokio::time::timeout(limit, replied).await;
        let address = node.get().map_or(UNSENT_BATCH_NODE_NAME, String::as_str);
        let answer = match replied {
            Ok(Ok(reply)) => reply?,
            // This status has no error details, so the call's outcome counts as unknown.
            Ok(Err(_)) => Err(Status::unavailable(
                "the batch ended without an answer to this call",
            )),
            Err(_) => Err(no_response_status(address, limit)),
        };
        let decode = |bytes| (self.decode)(bytes).map_err(|error| Status::internal(error.to_string()));
        Some(answer.and_then(decode).map_err(|status| FailedAttempt {
            address: address.to_owned(),
            status,
        }))
    }
}

impl Batcher {
    pub(crate) fn new(
        endpoints: &Endpoints,
        nearby: Option<Arc<NearbyNodes>>,
        lone: LoneCallBatching,
    ) -> Self {
        Batcher {
            lone,
            reads: BatchLane::new(BatchRouter::new(endpoints.clone(), nearby)),
            changes: BatchLane::new(BatchRouter::new(endpoints.clone(), None)),
        }
    }

    /// Routes reads to these nearby nodes. Writes are still batched together with those of the
    /// client's earlier clones.
    pub(crate) fn route_reads_to(&mut self, endpoints: &Endpoints, nearby: Arc<NearbyNodes>) {
        self.reads = BatchLane::new(BatchRouter::new(endpoints.clone(), Some(nearby)));
    }

    /// Counts a call as in progress in its batch queue until the guard is dropped. Returns `None`
    /// if the call cannot be batched. The inner `None` means that the call is sent unbatched,
    /// because no other call of that queue is in progress.
    pub(crate) fn register_call<M: Rpc, R: Message + Default>(
        &self,
        request: &M,
    ) -> Option<(InFlightGuard<'_>, Option<BatchableCall<'_, R>>)> {
        if !M::METHOD.is_batchable || request.encoded_len() > BATCHABLE_REQUEST_BYTES_MAX {
            return None;
        }
        let lane = match M::METHOD.effect {
            Effect::Read => &self.reads,
            _ => &self.changes,
        };
        let running = lane.track_call();
        let batched = (!running.is_lone || self.lone == LoneCallBatching::Batched).then(|| BatchableCall {
            lane,
            call: v1::BatchedCall {
                method: M::METHOD.name.to_owned(),
                request: request.encode_to_vec().into(),
                ..v1::BatchedCall::default()
            },
            decode: R::decode,
        });
        Some((running, batched))
    }
}
