//! Combines concurrent changes into batches, in the same way as [`batch_reads`](crate::batch_reads)
//! does it for reads.
//!
//! A batch never makes a change fail that would have succeeded alone. If the service refuses the
//! batch, or an error may pass, or the result did not fit into the response, the change is sent
//! again as a call of its own. It has the same request id, so it takes effect once.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_api::BATCH_ITEMS_MAX;
use holdfast_api::v1;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tonic::Code;

use crate::batch::draw_id;
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};

/// Maximum number of concurrent batches.
const FLIGHTS_MAX: usize = 2;
/// A batch takes no more changes once it has this many bytes. A service accepts four times as much.
const BATCH_BYTES: usize = 1024 * 1024;

/// The result of one change in a batch. `Ok(None)`: it did not fit into the response.
pub(crate) type InBatch<K> = Result<Option<<K as Batchable>::Done>, Box<v1::BatchError>>;

/// A kind of change that has a method for batches.
pub(crate) trait Batchable: Clone + Send + Sync + 'static {
    /// What a caller gets.
    type Done: Send;

    fn request_id(&mut self) -> &mut String;

    /// The size of its message, bytes.
    fn bytes(&self) -> usize;

    /// Sends it as a call of its own.
    fn alone(self, client: &Client, options: &CallOptions) -> impl Future<Output = Answer<Self>> + Send;

    /// Sends a batch.
    fn together(
        all: Vec<Self>,
        parent: String,
        client: &Client,
        options: &CallOptions,
    ) -> impl Future<Output = Result<Vec<InBatch<Self>>, ClientError>> + Send;
}

pub(crate) type Answer<K> = Result<<K as Batchable>::Done, ClientError>;

/// The changes that wait for a batch.
pub(crate) struct Changes<K: Batchable> {
    client: Client,
    parent: String,
    options: CallOptions,
    state: Mutex<State<K>>,
}

struct State<K: Batchable> {
    waiting: VecDeque<Waiting<K>>,
    flights: usize,
}

struct Waiting<K: Batchable> {
    change: K,
    request_id: RequestId,
    answer: oneshot::Sender<Answer<K>>,
}

/// The request id of a change.
#[derive(Clone)]
struct RequestId {
    text: String,
    /// Whether it was generated here, so that no earlier call can have used it.
    is_drawn: bool,
}

impl RequestId {
    /// Completes an error for the caller of this change.
    fn complete(self, mut error: ClientError) -> ClientError {
        if self.is_drawn && error.had_no_effect() {
            error.outcome = Outcome::NotApplied;
        }
        error.request_id = Some(self.text);
        error
    }
}

impl<K: Batchable> Changes<K> {
    pub(crate) fn new(client: Client, parent: String, options: CallOptions) -> Arc<Self> {
        Arc::new(Changes {
            client,
            parent,
            options,
            state: Mutex::new(State {
                waiting: VecDeque::new(),
                flights: 0,
            }),
        })
    }

    /// Sends a change with the next batch. It gets a new request id if it has none.
    pub(crate) async fn send(self: &Arc<Self>, mut change: K) -> Answer<K> {
        let is_drawn = draw_id(change.request_id());
        let request_id = RequestId {
            text: change.request_id().clone(),
            is_drawn,
        };
        let (sender, answer) = oneshot::channel();
        let takes_off = {
            let mut state = self.lock();
            state.waiting.push_back(Waiting {
                change,
                request_id: request_id.clone(),
                answer: sender,
            });
            let free = state.flights < FLIGHTS_MAX;
            state.flights += usize::from(free);
            free
        };
        if takes_off {
            tokio::spawn(fly(self.clone()));
        }
        // The deadline covers both the wait for a batch and the batch itself.
        let limit = self.options.deadline;
        let limit = limit.unwrap_or(self.client.shared.config.deadline);
        let (code, message) = match tokio::time::timeout(limit, answer).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_)) => (
                Code::Cancelled,
                "the batch of this change was abandoned".to_owned(),
            ),
            Err(_) => (
                Code::DeadlineExceeded,
                format!("no response within {} ms", limit.as_millis()),
            ),
        };
        Err(request_id.complete(ClientError::local(code, message, Outcome::Unknown)))
    }

    /// The next batch. Empty if no changes are waiting, which ends the calling task.
    fn board(&self) -> Vec<Waiting<K>> {
        let mut state = self.lock();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_ITEMS_MAX
            && bytes < BATCH_BYTES
            && let Some(waiting) = state.waiting.pop_front()
        {
            // A change whose caller has left is not sent.
            if !waiting.answer.is_closed() {
                bytes += waiting.change.bytes();
                batch.push(waiting);
            }
        }
        if batch.is_empty() {
            state.flights -= 1;
        }
        batch
    }

    /// Sends a change as a call of its own.
    async fn send_alone(&self, waiting: Waiting<K>) {
        let answer = waiting.change.alone(&self.client, &self.options).await;
        let answer = answer.map_err(|error| waiting.request_id.complete(error));
        // Sending fails if the caller has stopped waiting. That can be ignored, here and below.
        let _ = waiting.answer.send(answer);
    }

    /// Sends a change again. Other changes need not wait for it.
    fn send_again(self: &Arc<Self>, waiting: Waiting<K>) {
        let changes = self.clone();
        tokio::spawn(async move { changes.send_alone(waiting).await });
    }

    /// Gives a change its result.
    fn land(self: &Arc<Self>, waiting: Waiting<K>, result: InBatch<K>) {
        let answer = match result {
            Ok(None) => return self.send_again(waiting),
            Ok(Some(done)) => Ok(done),
            Err(error) => {
                let error = ClientError::of_item(*error);
                if error.is_retryable() {
                    return self.send_again(waiting);
                }
                Err(waiting.request_id.complete(error))
            }
        };
        let _ = waiting.answer.send(answer);
    }

    fn lock(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock()
    }
}

/// Sends batches until no changes are waiting.
async fn fly<K: Batchable>(changes: Arc<Changes<K>>) {
    loop {
        let mut batch = changes.board();
        if batch.len() < 2 {
            let Some(waiting) = batch.pop() else {
                return;
            };
            changes.send_alone(waiting).await;
            continue;
        }
        let all = batch.iter().map(|waiting| waiting.change.clone()).collect();
        match K::together(all, changes.parent.clone(), &changes.client, &changes.options).await {
            Ok(results) if results.len() == batch.len() => {
                for (waiting, result) in batch.into_iter().zip(results) {
                    changes.land(waiting, result);
                }
            }
            Err(error) if !matches!(error.code, Code::Unimplemented | Code::InvalidArgument) => {
                for waiting in batch {
                    let error = waiting.request_id.complete(error.clone());
                    let _ = waiting.answer.send(Err(error));
                }
            }
            // The service has stricter rules for batches, or does not know them.
            _ => batch.into_iter().for_each(|waiting| changes.send_again(waiting)),
        }
    }
}
