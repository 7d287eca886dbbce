//! Combines concurrent changes into batches, in the same way as [`batch_reads`](crate::batch_reads)
//! does it for reads.
//!
//! A batch never makes a change fail that would have succeeded alone. If the service refuses the
//! batch, or an error may pass, or the account did not fit into the response, the change is sent
//! again as a call of its own. It has the same request id, so it takes effect once.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_api::BATCH_ITEMS_MAX;
use holdfast_api::v1;
use holdfast_api::v1::batched_change::Change;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::oneshot;
use tonic::Code;

use crate::batch::{draw_id, request_id_of};
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};

/// Maximum number of concurrent batches.
const FLIGHTS_MAX: usize = 2;
/// A batch takes no more changes once it has this many bytes. A service accepts four times as much.
const BATCH_BYTES: usize = 1024 * 1024;

/// The result of a change. All changes of accounts have the same.
pub(crate) struct Changed {
    account: Option<v1::Account>,
    revision: u64,
    consistency_token: bytes::Bytes,
}

type Answer = Result<Changed, ClientError>;

/// The changes that wait for a batch.
pub(crate) struct Changes {
    client: Client,
    parent: String,
    options: CallOptions,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Waiting>,
    flights: usize,
}

struct Waiting {
    change: Change,
    request_id: RequestId,
    answer: oneshot::Sender<Answer>,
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

/// The responses to changes, which all have the same fields.
macro_rules! responses {
    ($($response:ident)*) => {
        $(
            impl From<v1::$response> for Changed {
                fn from(response: v1::$response) -> Self {
                    Changed {
                        account: response.account,
                        revision: response.revision,
                        consistency_token: response.consistency_token,
                    }
                }
            }

            impl From<Changed> for v1::$response {
                fn from(changed: Changed) -> Self {
                    v1::$response {
                        account: changed.account,
                        revision: changed.revision,
                        consistency_token: changed.consistency_token,
                    }
                }
            }
        )*
    };
}

responses! {
    CreateAccountResponse
    UpdateAccountResponse
    ChangeIdentifiersResponse
    DeleteAccountResponse
    UndeleteAccountResponse
}

/// Sends a change as a call of its own.
async fn call(client: &Client, change: Change, options: &CallOptions) -> Answer {
    Ok(match change {
        Change::Create(request) => client.create_account(request, options).await?.into(),
        Change::Update(request) => client.update_account(request, options).await?.into(),
        Change::ChangeIdentifiers(request) => client.change_identifiers(request, options).await?.into(),
        Change::Delete(request) => client.delete_account(request, options).await?.into(),
        Change::Undelete(request) => client.undelete_account(request, options).await?.into(),
    })
}

impl Changes {
    pub(crate) fn new(client: Client, parent: String, options: CallOptions) -> Arc<Self> {
        Arc::new(Changes {
            client,
            parent,
            options,
            state: Mutex::default(),
        })
    }

    /// Sends a change with the next batch. It gets a new request id if it has none.
    pub(crate) async fn send(self: &Arc<Self>, mut change: Change) -> Answer {
        let is_drawn = draw_id(&mut change);
        let request_id = RequestId {
            text: request_id_of(&mut change).clone(),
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
    fn board(&self) -> Vec<Waiting> {
        let mut state = self.lock();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_ITEMS_MAX
            && bytes < BATCH_BYTES
            && let Some(waiting) = state.waiting.pop_front()
        {
            // A change whose caller has left is not sent.
            if !waiting.answer.is_closed() {
                bytes += size_of(&waiting.change);
                batch.push(waiting);
            }
        }
        if batch.is_empty() {
            state.flights -= 1;
        }
        batch
    }

    /// Sends a change as a call of its own.
    async fn send_alone(&self, waiting: Waiting) {
        let answer = call(&self.client, waiting.change, &self.options).await;
        let answer = answer.map_err(|error| waiting.request_id.complete(error));
        // Sending fails if the caller has stopped waiting. That can be ignored, here and below.
        let _ = waiting.answer.send(answer);
    }

    /// Sends a change again. Other changes need not wait for it.
    fn send_again(self: &Arc<Self>, waiting: Waiting) {
        let changes = self.clone();
        tokio::spawn(async move { changes.send_alone(waiting).await });
    }

    /// Gives a change its result.
    fn land(self: &Arc<Self>, waiting: Waiting, result: v1::BatchChangeResult, token: &bytes::Bytes) {
        let answer = match (result.error, result.account) {
            (None, None) => return self.send_again(waiting),
            (None, account) => Ok(Changed {
                account,
                revision: result.revision,
                consistency_token: token.clone(),
            }),
            (Some(error), _) => {
                let error = ClientError::of_item(error);
                if error.is_retryable() {
                    return self.send_again(waiting);
                }
                Err(waiting.request_id.complete(error))
            }
        };
        let _ = waiting.answer.send(answer);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn size_of(change: &Change) -> usize {
    match change {
        Change::Create(request) => request.encoded_len(),
        Change::Update(request) => request.encoded_len(),
        Change::ChangeIdentifiers(request) => request.encoded_len(),
        Change::Delete(request) => request.encoded_len(),
        Change::Undelete(request) => request.encoded_len(),
    }
}

/// Sends batches until no changes are waiting.
async fn fly(changes: Arc<Changes>) {
    loop {
        let mut batch = changes.board();
        if batch.len() < 2 {
            let Some(waiting) = batch.pop() else {
                return;
            };
            changes.send_alone(waiting).await;
            continue;
        }
        let request = v1::BatchChangeAccountsRequest {
            parent: changes.parent.clone(),
            changes: batch
                .iter()
                .map(|waiting| v1::BatchedChange {
                    change: Some(waiting.change.clone()),
                })
                .collect(),
        };
        match changes
            .client
            .batch_change_accounts(request, &changes.options)
            .await
        {
            Ok(response) if response.results.len() == batch.len() => {
                for (waiting, result) in batch.into_iter().zip(response.results) {
                    changes.land(waiting, result, &response.consistency_token);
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
