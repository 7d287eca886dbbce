//! Sends one batch: chooses the node, sends the request, and gives each call its answer.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::errors::{ErrorView, OutcomeView};
use holdfast_api::v1;
use holdfast_api::v1::batch_service_client::BatchServiceClient;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Status};

use crate::call::LEADER_HINT_KEY;
use crate::client::RESPONSE_BYTES_MAX;
use crate::endpoints::{AttemptTarget, Endpoints};
use crate::near::{self, NearbyAttempt, NearbyNodes};
use crate::trace::TraceContext;

/// A batch is abandoned this long after the latest deadline of its calls. By then, each call has
/// timed out on its own.
const BATCH_DEADLINE_GRACE: Duration = Duration::from_secs(1);

/// The result of a batched call. `None`: it was not executed, and must be sent unbatched.
type BatchedCallReply = Option<Result<Bytes, Status>>;

/// A call that waits for its batch to be sent.
pub(super) struct QueuedCall {
    pub(super) call: v1::BatchedCall,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<BatchedCallReply>,
}

/// The nodes to which the batches of a lane go.
pub(super) struct BatchRouter {
    endpoints: Endpoints,
    nearby: Option<Arc<NearbyNodes>>,
}

impl BatchRouter {
    pub(super) fn new(endpoints: Endpoints, nearby: Option<Arc<NearbyNodes>>) -> Self {
        BatchRouter { endpoints, nearby }
    }

    /// Sends the calls to one node as a batch, and stores that node's address in `node`. Drops
    /// `unanswered` at the first answer or error, which lets the next batch be sent.
    pub(super) async fn send(
        &self,
        mut batch: Vec<QueuedCall>,
        node: &OnceLock<String>,
        unanswered: Option<oneshot::Sender<()>>,
    ) {
        batch.retain(|call| !call.reply.is_closed());
        let Some(deadline) = batch.iter().map(|call| call.deadline).max() else {
            return;
        };
        let (target, near) = near::choose_node(self.nearby.as_deref(), &self.endpoints, batch.len());
        node.get_or_init(|| target.address.clone());
        let now = Instant::now();
        let with_timeout = |waiting: QueuedCall| {
            let left = waiting.deadline.saturating_duration_since(now).as_millis();
            let call = v1::BatchedCall {
                timeout_ms: u32::try_from(left).unwrap_or(u32::MAX).max(1),
                ..waiting.call
            };
            (call, Some(waiting.reply))
        };
        let (calls, replies) = batch.into_iter().map(with_timeout).unzip();
        let mut exchange = BatchExchange {
            route: self,
            replies,
            near,
            unanswered,
        };
        let limit = deadline.saturating_duration_since(now) + BATCH_DEADLINE_GRACE;
        if let Ok(Err(rest)) = tokio::time::timeout(limit, exchange.run(target, calls)).await {
            for reply in exchange.replies.into_iter().flatten() {
                // The caller may have been cancelled, so send errors are ignored here and below.
                drop(reply.send(rest.clone().map(Err)));
            }
        }
    }
}

/// Handles a node's refusal of a whole batch. Returns the error for each of its calls, or `None` if
/// the calls must be resent unbatched.
fn handle_batch_refusal(status: Status) -> Option<Status> {
    // If the batch had no effect, resend the calls unbatched, so that each gets its own answer.
    let has_not_begun = ErrorView::of(&status).is_some_and(|view| view.outcome == OutcomeView::NotApplied);
    (!has_not_begun || status.code() == Code::Unimplemented).then_some(status)
}

struct BatchExchange<'r> {
    route: &'r BatchRouter,
    /// The reply channel of each call, by its index in the batch. `None` once it is answered.
    replies: Vec<Option<oneshot::Sender<BatchedCallReply>>>,
    /// Measures the node's latency from sending the batch to its first answer.
    near: Option<NearbyAttempt<'r>>,
    unanswered: Option<oneshot::Sender<()>>,
}

impl BatchExchange<'_> {
    /// Runs the batch. The error is the status for all unanswered calls, or `None` to resend them
    /// unbatched.
    async fn run(
        &mut self,
        target: AttemptTarget,
        calls: Vec<v1::BatchedCall>,
    ) -> Result<(), Option<Status>> {
        let identity = self.route.endpoints.identity();
        let mut request = Request::new(v1::BatchRequest { calls });
        // If no bearer token is available, resend the calls unbatched, so that each reports the
        // token error.
        identity
            .add_to_metadata(request.metadata_mut())
            .map_err(|_| None)?;
        TraceContext::with_random_id().add_to_metadata(request.metadata_mut());
        let mut stub = BatchServiceClient::new(target.channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let opened = stub.batch(request).await;
        identity.learn_cluster_id(&opened);
        let mut answers = opened.map_err(handle_batch_refusal)?.into_inner();
        // If the response stream breaks, the calls may have been executed. So drop any error
        // details that say they had no effect.
        let broken =
            |status: Status| Status::unavailable(format!("the batch broke off: {}", status.message()));
        while let Some(response) = answers.message().await.map_err(broken)? {
            self.deliver_answers(response.answers);
        }
        Ok(())
    }

    fn deliver_answers(&mut self, answers: Vec<v1::BatchedAnswer>) {
        // The node answered, so record the batch as a success in the node's health. If a single
        // call failed, its retry loop records that failure and handles the leader hint.
        if let Some(near) = self.near.take() {
            near.record_result(false);
        }
        let names_leader = |answer: &&v1::BatchedAnswer| answer.code == 0 && !answer.leader.is_empty();
        if let Some(answer) = answers.iter().rfind(names_leader) {
            self.route.endpoints.handle_leader_hint(&answer.leader);
        }
        for answer in answers {
            if let Some(reply) = self.replies.get_mut(answer.index as usize).and_then(Option::take) {
                drop(reply.send(Some(to_unary_result(answer))));
            }
        }
        self.unanswered = None;
    }
}

fn to_unary_result(answer: v1::BatchedAnswer) -> Result<Bytes, Status> {
    let code = Code::from_i32(answer.code);
    if code == Code::Ok {
        return Ok(answer.response);
    }
    let mut metadata = MetadataMap::new();
    if !answer.leader.is_empty()
        && let Ok(leader) = MetadataValue::try_from(answer.leader)
    {
        metadata.insert(LEADER_HINT_KEY, leader);
    }
    Err(Status::with_details_and_metadata(
        code,
        answer.message,
        answer.details,
        metadata,
    ))
}
