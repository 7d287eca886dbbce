//! Combines concurrent reads into batches.
//!
//! A busy application reads many accounts at the same moment, and a call costs far more than the
//! record it returns. So [`Reads`] sends reads in batches, but never delays a read to fill a batch.
//! If fewer than two batches are in progress, a read is sent at once. Otherwise it joins the next
//! batch, which is sent when one returns. So batches grow with the load, like the group commit of a
//! log.
//!
//! Nothing is cached. Each read is as fresh as a separate call, because its batch is sent after the
//! read was requested.
//!
//! The service refuses a whole batch if one name is invalid. The client therefore checks each id,
//! and an invalid one fails only its own read. A later release of the service may have stricter
//! rules. If it refuses a batch, the names of the batch are read one by one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use holdfast_api::v1;
use holdfast_types::{AccountId, FieldViolation};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tonic::Code;

use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};

/// Maximum number of concurrent batches. With two, the cluster can process one while the other is
/// in transit.
const FLIGHTS_MAX: usize = 2;
/// Maximum number of names in a batch, set by the service.
const NAMES_MAX: usize = 100;

type Answer = Result<Option<v1::Account>, ClientError>;

/// The reads that wait for a batch.
pub(crate) struct Reads {
    client: Client,
    parent: String,
    options: CallOptions,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<(String, oneshot::Sender<Answer>)>,
    flights: usize,
}

impl Reads {
    pub(crate) fn new(client: Client, parent: String, options: CallOptions) -> Arc<Self> {
        Arc::new(Reads {
            client,
            parent,
            options,
            state: Mutex::default(),
        })
    }

    /// Reads one account by id.
    pub(crate) async fn get(self: &Arc<Self>, account_id: &str) -> Result<Option<v1::Account>, ClientError> {
        // The service returns ids in their canonical spelling. The read must use the same spelling,
        // or its answer would not be found.
        let account_id = AccountId::new(account_id).map_err(|why| {
            let why = why.to_string();
            let mut error = local(Code::InvalidArgument, &format!("account_id: {why}"));
            error.violations.push(FieldViolation::new("account_id", why));
            error
        })?;
        let (sender, answer) = oneshot::channel();
        let name = format!("{}/accounts/{account_id}", self.parent);
        let takes_off = {
            let mut state = self.lock();
            state.waiting.push_back((name, sender));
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
        match tokio::time::timeout(limit, answer).await {
            Ok(Ok(answer)) => answer,
            // The task that sends batches was dropped with its runtime.
            Ok(Err(_)) => Err(local(Code::Cancelled, "the batch of this read was abandoned")),
            Err(_) => Err(local(
                Code::DeadlineExceeded,
                &format!("no response within {} ms", limit.as_millis()),
            )),
        }
    }
}

/// Sends batches until no reads are waiting.
async fn fly(reads: Arc<Reads>) {
    while let Some(batch) = reads.board() {
        match reads.ask(&batch).await {
            Ok(response) => reads.land(batch, response),
            Err(error) if error.code == Code::InvalidArgument && batch.len() > 1 => {
                for (name, senders) in batch {
                    let alone = Batch::from([(name, senders)]);
                    match reads.ask(&alone).await {
                        Ok(response) => reads.land(alone, response),
                        Err(error) => refuse(alone, &error),
                    }
                }
            }
            Err(error) => refuse(batch, &error),
        }
    }
}

/// Returns the same error to all reads in this batch.
fn refuse(batch: Batch, error: &ClientError) {
    for sender in batch.into_values().flatten() {
        // Sending fails if the reader has stopped waiting. That can be ignored, here and below.
        let _ = sender.send(Err(error.clone()));
    }
}

/// The waiting readers of each name.
type Batch = BTreeMap<String, Vec<oneshot::Sender<Answer>>>;

impl Reads {
    async fn ask(&self, batch: &Batch) -> Result<v1::BatchGetAccountsResponse, ClientError> {
        let request = v1::BatchGetAccountsRequest {
            parent: self.parent.clone(),
            names: batch.keys().cloned().collect(),
            ..v1::BatchGetAccountsRequest::default()
        };
        self.client.batch_get_accounts(request, &self.options).await
    }

    /// The next batch. `None` if no reads are waiting, which ends the calling task.
    fn board(&self) -> Option<Batch> {
        let mut state = self.lock();
        let mut batch = Batch::new();
        while let Some((name, _)) = state.waiting.front() {
            if batch.len() == NAMES_MAX && !batch.contains_key(name) {
                break;
            }
            if let Some((name, sender)) = state.waiting.pop_front()
                && !sender.is_closed()
            {
                batch.entry(name).or_default().push(sender);
            }
        }
        if batch.is_empty() {
            state.flights -= 1;
            return None;
        }
        Some(batch)
    }

    /// Returns the accounts to their readers. Names that did not fit into the response are read by
    /// the next batch.
    fn land(&self, mut batch: Batch, response: v1::BatchGetAccountsResponse) {
        for account in response.accounts {
            let mut senders = batch.remove(&account.name).unwrap_or_default();
            let last = senders.pop();
            for sender in senders {
                let _ = sender.send(Ok(Some(account.clone())));
            }
            if let Some(sender) = last {
                let _ = sender.send(Ok(Some(account)));
            }
        }
        for name in response.not_found_names {
            for sender in batch.remove(&name).unwrap_or_default() {
                let _ = sender.send(Ok(None));
            }
        }
        if !response.unread_names.is_empty() {
            let mut state = self.lock();
            for name in response.unread_names {
                for sender in batch.remove(&name).unwrap_or_default() {
                    state.waiting.push_front((name.clone(), sender));
                }
            }
        }
        for sender in batch.into_values().flatten() {
            let what = "the response does not mention a requested name; this is a bug in Holdfast";
            let _ = sender.send(Err(local(Code::DataLoss, what)));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// An error that the client itself detected. Reads change nothing.
fn local(code: Code, message: &str) -> ClientError {
    ClientError::local(code, message, Outcome::NotApplied)
}
