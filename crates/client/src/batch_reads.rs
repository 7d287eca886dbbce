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
//! The service refuses a whole batch if one name is invalid, or is in a collection that the caller
//! may not read. The names of such a batch are read one by one, so that only the wrong ones fail.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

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

type Answer<T> = Result<Option<T>, ClientError>;

/// What has a method that reads many by name.
pub(crate) trait Readable: Clone + Send + Sync + 'static {
    fn name(&self) -> &str;

    /// Reads a batch.
    fn read(
        parent: String,
        names: Vec<String>,
        client: &Client,
        options: &CallOptions,
    ) -> impl Future<Output = Result<Found<Self>, ClientError>> + Send;
}

/// The response to a batch.
pub(crate) struct Found<T> {
    pub(crate) present: Vec<T>,
    pub(crate) absent: Vec<String>,
    /// The names that did not fit into the response.
    pub(crate) unread: Vec<String>,
}

/// The reads that wait for a batch.
pub(crate) struct Reads<T> {
    client: Client,
    parent: String,
    options: CallOptions,
    state: Mutex<State<T>>,
}

struct State<T> {
    waiting: VecDeque<(String, oneshot::Sender<Answer<T>>)>,
    flights: usize,
}

impl<T: Readable> Reads<T> {
    pub(crate) fn new(client: Client, parent: String, options: CallOptions) -> Arc<Self> {
        Arc::new(Reads {
            client,
            parent,
            options,
            state: Mutex::new(State {
                waiting: VecDeque::new(),
                flights: 0,
            }),
        })
    }

    /// The name of an account of this realm.
    pub(crate) fn name_of(&self, account_id: &str) -> Result<String, ClientError> {
        let account_id = AccountId::new(account_id).map_err(|why| {
            let why = why.to_string();
            let mut error = local(Code::InvalidArgument, &format!("account_id: {why}"));
            error.violations.push(FieldViolation::new("account_id", why));
            error
        })?;
        Ok(format!("{}/accounts/{account_id}", self.parent))
    }

    /// Reads what has this name.
    pub(crate) async fn get(self: &Arc<Self>, name: String) -> Answer<T> {
        let (sender, answer) = oneshot::channel();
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
async fn fly<T: Readable>(reads: Arc<Reads<T>>) {
    while let Some(batch) = reads.board() {
        match reads.ask(&batch).await {
            Ok(response) => reads.land(batch, response),
            Err(error)
                if matches!(error.code, Code::InvalidArgument | Code::PermissionDenied)
                    && batch.len() > 1 =>
            {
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
fn refuse<T>(batch: Batch<T>, error: &ClientError) {
    for sender in batch.into_values().flatten() {
        // Sending fails if the reader has stopped waiting. That can be ignored, here and below.
        let _ = sender.send(Err(error.clone()));
    }
}

/// The waiting readers of each name.
type Batch<T> = BTreeMap<String, Vec<oneshot::Sender<Answer<T>>>>;

impl<T: Readable> Reads<T> {
    async fn ask(&self, batch: &Batch<T>) -> Result<Found<T>, ClientError> {
        T::read(
            self.parent.clone(),
            batch.keys().cloned().collect(),
            &self.client,
            &self.options,
        )
        .await
    }

    /// The next batch. `None` if no reads are waiting, which ends the calling task.
    fn board(&self) -> Option<Batch<T>> {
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

    /// Returns what was found to its readers. Names that did not fit into the response are read by
    /// the next batch.
    fn land(&self, mut batch: Batch<T>, response: Found<T>) {
        for found in response.present {
            let mut senders = batch.remove(found.name()).unwrap_or_default();
            let last = senders.pop();
            for sender in senders {
                let _ = sender.send(Ok(Some(found.clone())));
            }
            if let Some(sender) = last {
                let _ = sender.send(Ok(Some(found)));
            }
        }
        for name in response.absent {
            for sender in batch.remove(&name).unwrap_or_default() {
                let _ = sender.send(Ok(None));
            }
        }
        if !response.unread.is_empty() {
            let mut state = self.lock();
            for name in response.unread {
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

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock()
    }
}

/// An error that the client itself detected. Reads change nothing.
fn local(code: Code, message: &str) -> ClientError {
    ClientError::local(code, message, Outcome::NotApplied)
}
