//! Sends the concurrent calls of any batchable method in one request.
//!
//! Only the sending of a call's first attempt changes. So deadlines, request ids, the choice of a
//! node and retries are those of a single call. Each node has a queue. A batch takes what has
//! arrived while the one before it was on its way, so batches grow with the load. No batch waits
//! for the answers of another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::BATCH_ITEMS_MAX;
use holdfast_api::errors::{ErrorView, OutcomeView};
use holdfast_api::methods::Rpc;
use holdfast_api::v1;
use holdfast_api::v1::batch_service_client::BatchServiceClient;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Response, Status, Streaming};

use crate::call::{LEADER_HINT, UNDECIDED, annotate, fresh_traceparent, leave_sampling_to_node};
use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::endpoints::Target;
use crate::parties::Parties;

/// A larger request is sent alone. So a full batch is within the lowest limit that a node can have.
const REQUEST_BYTES_MAX: usize = 4 << 10;
/// How long calls wait at most until the node has accepted the batch before theirs.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// How long a node that lacks the method gets single calls. It may be upgraded by then.
const UNSUPPORTED: Duration = Duration::from_secs(60);

impl Client {
    /// A clone with batches of its own, in which even a lone call is sent. A usual client sends
    /// such a call at once, by itself. Lists, streams, large requests, retries, and calls to nodes
    /// before release 0.4.0 are always sent alone.
    #[must_use]
    pub fn gathering(&self) -> Client {
        let gatherer = Gatherer::new(self.shared.accounts.parties().clone(), Lone::Batched);
        let mut client = self.clone();
        client.gatherer = Some(Arc::new(gatherer));
        client
    }

    /// A clone that sends each call alone.
    #[must_use]
    pub fn without_gathering(&self) -> Client {
        let mut client = self.clone();
        client.gatherer = None;
        client
    }
}

/// How a call is sent while no other is under way.
#[derive(PartialEq, Eq)]
pub(crate) enum Lone {
    Alone,
    Batched,
}

/// The queues of a client, by the address of their node.
pub(crate) struct Gatherer {
    parties: Parties,
    lone: Lone,
    /// The number of batchable calls that are under way.
    running: AtomicUsize,
    queues: Mutex<BTreeMap<String, mpsc::UnboundedSender<Waiting>>>,
}

/// Counts a call as under way until it is dropped.
pub(crate) struct Running<'g>(&'g AtomicUsize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What becomes of a call. `None`: it was not carried out, and must be sent alone.
type Reply = Option<Result<Response<Bytes>, Status>>;

struct Waiting {
    call: v1::BatchedCall,
    channel: Channel,
    deadline: Instant,
    reply: oneshot::Sender<Reply>,
}

/// A call that a batch can carry. `R` is its response.
pub(crate) struct Batched<'g, R> {
    gatherer: &'g Gatherer,
    call: v1::BatchedCall,
    decode: fn(Bytes) -> Result<R, prost::DecodeError>,
}

impl<R> Batched<'_, R> {
    /// Sends the call with the next batch to its node. `None`: it must be sent alone.
    pub(crate) async fn send(
        self,
        target: &Target,
        deadline: Instant,
        traceparent: &str,
        options: &CallOptions,
    ) -> Option<Result<Response<R>, Status>> {
        let call = v1::BatchedCall {
            traceparent: traceparent.to_owned(),
            tracestate: options.traceparent.as_ref().map_or(UNDECIDED, |_| "").to_owned(),
            ..self.call
        };
        let (reply, replied) = oneshot::channel();
        let waiting = Waiting {
            call,
            channel: target.channel.clone(),
            deadline,
            reply,
        };
        self.gatherer.queue(&target.address).send(waiting).ok()?;
        // Without details, the outcome counts as unknown.
        let unanswered = |_| {
            Some(Err(Status::unavailable(
                "the batch ended without an answer to this call",
            )))
        };
        Some(replied.await.unwrap_or_else(unanswered)?.and_then(|response| {
            let (metadata, bytes, extensions) = response.into_parts();
            let message = (self.decode)(bytes).map_err(|error| Status::internal(error.to_string()))?;
            Ok(Response::from_parts(metadata, message, extensions))
        }))
    }
}

impl Gatherer {
    pub(crate) fn new(parties: Parties, lone: Lone) -> Self {
        Gatherer {
            parties,
            lone,
            running: AtomicUsize::new(0),
            queues: Mutex::default(),
        }
    }

    /// Begins a call, if a batch can carry it. It has a part of a batch unless it is sent alone.
    pub(crate) fn begin<M: Rpc, R: Message + Default>(
        &self,
        request: &M,
    ) -> Option<(Running<'_>, Option<Batched<'_, R>>)> {
        if !M::METHOD.is_batchable || request.encoded_len() > REQUEST_BYTES_MAX {
            return None;
        }
        let others = self.running.fetch_add(1, Ordering::Relaxed);
        let batched = (others > 0 || self.lone == Lone::Batched).then(|| Batched {
            gatherer: self,
            call: v1::BatchedCall {
                method: M::METHOD.name.to_owned(),
                request: request.encode_to_vec().into(),
                ..v1::BatchedCall::default()
            },
            decode: R::decode,
        });
        Some((Running(&self.running), batched))
    }

    fn queue(&self, address: &str) -> mpsc::UnboundedSender<Waiting> {
        let mut queues = self.queues.lock();
        // A queue closes with the runtime that has started it.
        if let Some(queue) = queues.get(address).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        let (queue, calls) = mpsc::unbounded_channel();
        let node = Node {
            parties: self.parties.clone(),
            unsupported_until: Mutex::default(),
        };
        tokio::spawn(Arc::new(node).send_batches(calls));
        queues.insert(address.to_owned(), queue.clone());
        queue
    }
}

/// What the batches to one node share.
struct Node {
    parties: Parties,
    unsupported_until: Mutex<Option<Instant>>,
}

impl Node {
    /// Runs until the client is dropped.
    async fn send_batches(self: Arc<Self>, mut calls: mpsc::UnboundedReceiver<Waiting>) {
        while let Some(first) = calls.recv().await {
            // Tasks that were woken together make their calls first.
            tokio::task::yield_now().await;
            let all = std::iter::once(first).chain(std::iter::from_fn(|| calls.try_recv().ok()));
            let batch: Vec<_> = all
                .filter(|call| !call.reply.is_closed())
                .take(BATCH_ITEMS_MAX)
                .collect();
            if self
                .unsupported_until
                .lock()
                .is_some_and(|until| Instant::now() < until)
            {
                reply_to_all(batch.into_iter().map(|call| call.reply), None);
                continue;
            }
            let Some(last) = batch.iter().max_by_key(|call| call.deadline) else {
                continue;
            };
            let (channel, deadline, is_full) = (
                last.channel.clone(),
                last.deadline,
                batch.len() == BATCH_ITEMS_MAX,
            );
            let (sending, accepted) = oneshot::channel();
            // By then, each call has failed at its own deadline.
            let limit = deadline.saturating_duration_since(Instant::now()) + Duration::from_secs(1);
            tokio::spawn(tokio::time::timeout(
                limit,
                self.clone().send(channel, batch, sending),
            ));
            if !is_full {
                drop(tokio::time::timeout(WAIT_MAX, accepted).await);
            }
        }
    }

    /// Drops `sending` once the node has accepted or refused the batch.
    async fn send(self: Arc<Self>, channel: Channel, batch: Vec<Waiting>, sending: oneshot::Sender<()>) {
        let now = Instant::now();
        let with_timeout = |waiting: Waiting| {
            let left = waiting.deadline.saturating_duration_since(now).as_millis();
            let timeout_ms = u32::try_from(left).unwrap_or(u32::MAX).max(1);
            (
                v1::BatchedCall {
                    timeout_ms,
                    ..waiting.call
                },
                Some(waiting.reply),
            )
        };
        let (calls, mut replies): (Vec<_>, Vec<_>) = batch.into_iter().map(with_timeout).unzip();
        let mut request = Request::new(v1::BatchRequest { calls });
        if annotate(request.metadata_mut(), &self.parties, &fresh_traceparent()).is_err() {
            // Alone, each call reports why there is no token.
            return reply_to_all(replies.into_iter().flatten(), None);
        }
        leave_sampling_to_node(request.metadata_mut());
        let mut stub = BatchServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let opened = stub.batch(request).await;
        self.parties.hear(&opened);
        drop(sending);
        let error = match opened {
            Ok(answers) => match deliver(answers.into_inner(), &mut replies).await {
                Ok(()) => return,
                // The calls have begun, whatever the details say about the outcome.
                Err(status) => Some(Status::unavailable(format!(
                    "the batch broke off: {}",
                    status.message()
                ))),
            },
            Err(status) if status.code() == Code::Unimplemented => {
                *self.unsupported_until.lock() = Some(Instant::now() + UNSUPPORTED);
                None
            }
            // Alone, each call gets its own answer.
            Err(status)
                if ErrorView::of(&status).is_some_and(|view| view.outcome == OutcomeView::NotApplied) =>
            {
                None
            }
            Err(status) => Some(status),
        };
        reply_to_all(replies.into_iter().flatten(), error.as_ref());
    }
}

/// Fails these calls, or without an error has them sent alone.
fn reply_to_all(replies: impl Iterator<Item = oneshot::Sender<Reply>>, error: Option<&Status>) {
    for reply in replies {
        // The caller may have left, here and below.
        drop(reply.send(error.cloned().map(Err)));
    }
}

async fn deliver(
    mut answers: Streaming<v1::BatchResponse>,
    replies: &mut [Option<oneshot::Sender<Reply>>],
) -> Result<(), Status> {
    while let Some(response) = answers.message().await? {
        for answer in response.answers {
            if let Some(reply) = replies.get_mut(answer.index as usize).and_then(Option::take) {
                drop(reply.send(Some(as_if_alone(answer))));
            }
        }
    }
    Ok(())
}

fn as_if_alone(answer: v1::BatchedAnswer) -> Result<Response<Bytes>, Status> {
    let mut metadata = MetadataMap::new();
    if !answer.leader.is_empty()
        && let Ok(leader) = MetadataValue::try_from(answer.leader)
    {
        metadata.insert(LEADER_HINT, leader);
    }
    match Code::from_i32(answer.code) {
        Code::Ok => Ok(Response::from_parts(
            metadata,
            answer.response,
            Extensions::default(),
        )),
        code => Err(Status::with_details_and_metadata(
            code,
            answer.message,
            answer.details,
            metadata,
        )),
    }
}
