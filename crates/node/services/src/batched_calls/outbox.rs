//! Collects the responses of a batch, and sends those that are ready together as one message.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node_base::transport::{MemoryCharge, ResponseBacklog};
use holdfast_node_calls::telemetry::STALENESS_HEADER;
use holdfast_node_shard::Shard;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

/// A response up to this size is sent even if large responses have used up the buffer memory.
const SMALL_RESPONSE_BYTES: usize = 4 << 10;
/// A message takes no more responses once it has this size. Most clients accept 4 MiB.
const MESSAGE_BYTES: usize = 256 << 10;

/// A response message, and the memory reserved for it until the caller has read it.
type ResponseWithMemoryCharge = (v1::BatchResponse, Vec<MemoryCharge>);

pub(super) struct Outbox {
    shard: Arc<Shard>,
    backlog: ResponseBacklog,
    /// The channel is unbounded, but it gets at most one message for each call.
    sender: mpsc::UnboundedSender<ResponseWithMemoryCharge>,
    state: Mutex<OutboxState>,
}

#[derive(Default)]
struct OutboxState {
    /// For each unanswered call, the `traceparent` to return. It is empty if the caller supplied
    /// the trace.
    open: Vec<Option<String>>,
    next: ResponseWithMemoryCharge,
    /// The size of the next message.
    bytes: usize,
    /// The leader's address, to be sent with the next message.
    leader: String,
    /// Whether a full message was sent since this task last yielded.
    should_yield: bool,
}

impl Outbox {
    /// The outbox for this many calls, and the receiver of its messages.
    pub(super) fn new(
        shard: Arc<Shard>,
        backlog: ResponseBacklog,
        calls: usize,
    ) -> (Self, mpsc::UnboundedReceiver<ResponseWithMemoryCharge>) {
        let (sender, messages) = mpsc::unbounded_channel();
        let state = Mutex::new(OutboxState {
            open: vec![Some(String::new()); calls],
            next: (
                v1::BatchResponse {
                    answers: Vec::with_capacity(calls),
                },
                Vec::with_capacity(calls),
            ),
            ..OutboxState::default()
        });
        let outbox = Outbox {
            shard,
            backlog,
            sender,
            state,
        };
        (outbox, messages)
    }

    /// Waits until the caller has cancelled the batch.
    pub(super) async fn closed(&self) {
        self.sender.closed().await;
    }

    /// Sets the `traceparent` to return for a call whose trace this node created.
    pub(super) fn set_traceparent(&self, index: usize, traceparent: String) {
        self.state.lock().open[index] = Some(traceparent);
    }

    /// Answers a call, unless it is already answered.
    pub(super) fn put_response(&self, index: usize, answer: Result<Response<Bytes>, Status>) {
        match answer {
            Ok(response) => {
                let mut answer = answer_from_metadata(response.metadata());
                answer.response = response.into_inner();
                self.queue_answer(index, answer);
            }
            Err(status) => self.fail(index, &status),
        }
    }

    /// Fails a call, unless it is already answered.
    pub(super) fn fail(&self, index: usize, status: &Status) {
        self.queue_answer(index, error_answer(status));
    }

    fn queue_answer(&self, index: usize, mut answer: v1::BatchedAnswer) {
        let mut state = self.state.lock();
        let Some(traceparent) = state.open[index].take() else {
            return;
        };
        if state.next.0.answers.is_empty() {
            state.leader = self.shard.leader_client_address().unwrap_or_default();
        }
        (answer.traceparent, answer.leader) = (traceparent, state.leader.clone());
        let bytes = answer.encoded_len();
        match self.backlog.try_charge(bytes, bytes <= SMALL_RESPONSE_BYTES) {
            Some(room) => state.next.1.push(room),
            None => {
                let why =
                    "this node has no memory left for answers that are not read yet; retry this call alone";
                let full = Problem::new(Reason::Overloaded, why).outcome(OutcomeView::Unknown);
                answer = error_answer(&full.to_status());
            }
        }
        answer.index = u32::try_from(index).expect("a batch has few calls");
        state.next.0.answers.push(answer);
        state.bytes += bytes;
        if state.bytes >= MESSAGE_BYTES {
            state.should_yield = true;
            drop(state);
            self.send();
        }
    }

    /// Sends the responses that are ready.
    pub(super) fn send(&self) {
        let mut state = self.state.lock();
        if !state.next.0.answers.is_empty() {
            state.bytes = 0;
            // If the caller has cancelled, `closed` ends the batch.
            drop(self.sender.send(std::mem::take(&mut state.next)));
        }
    }

    /// Whether this task should yield now, because it has sent a full message. Resets the flag.
    pub(super) fn take_should_yield(&self) -> bool {
        std::mem::take(&mut self.state.lock().should_yield)
    }
}

fn error_answer(status: &Status) -> v1::BatchedAnswer {
    v1::BatchedAnswer {
        code: status.code() as i32,
        message: status.message().to_owned(),
        details: Bytes::copy_from_slice(status.details()),
        ..answer_from_metadata(status.metadata())
    }
}

fn answer_from_metadata(metadata: &MetadataMap) -> v1::BatchedAnswer {
    // `MetadataMap::get` parses the key even if the map is empty, so skip the lookup then.
    let age = (!metadata.is_empty()).then(|| metadata.get(STALENESS_HEADER)?.to_str().ok()?.parse().ok());
    v1::BatchedAnswer {
        staleness_ms: age.flatten(),
        ..v1::BatchedAnswer::default()
    }
}
