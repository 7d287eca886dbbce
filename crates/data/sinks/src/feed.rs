//! Reads the cluster's stream into a short queue, while the destination writes earlier changes.
//!
//! A destination takes everything that has arrived as one batch. So the slower it is, the larger
//! are its batches.

use holdfast_client::{ClientError, Outcome, Watch, v1};
use holdfast_external::Notify;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Code;

use crate::sink::Batch;

/// The maximum number of change feed messages in the queue, and in one batch. Each message has at
/// most about 256 KiB.
const QUEUED_MESSAGES_MAX: usize = 16;

/// A change stream that a background task reads ahead.
pub(crate) struct ReadAheadFeed {
    messages: mpsc::Receiver<v1::WatchAccountsResponse>,
    /// The reading task. It returns the error that ended the stream.
    reader: JoinHandle<Option<ClientError>>,
    snapshot: String,
}

impl ReadAheadFeed {
    /// Starts reading `stream` in the background. `snapshot` is the name for the initial snapshot,
    /// if the stream begins with one.
    pub(crate) fn start(stream: Watch, snapshot: String, notify: Notify) -> Self {
        let (sender, messages) = mpsc::channel(QUEUED_MESSAGES_MAX);
        ReadAheadFeed {
            messages,
            reader: tokio::spawn(read_stream(stream, sender, notify)),
            snapshot,
        }
    }

    /// Waits for the next message, and returns it in one batch with all others that have arrived.
    /// An error is returned only after all messages that preceded it.
    pub(crate) async fn next(&mut self) -> Result<Batch, ClientError> {
        let mut messages = Vec::new();
        if self.messages.recv_many(&mut messages, QUEUED_MESSAGES_MAX).await == 0 {
            let ended = (&mut self.reader).await.ok().flatten();
            return Err(ended.unwrap_or_else(|| {
                let why = "the stream of changes ended without a reason";
                ClientError::local(Code::Internal, why, Outcome::NotApplied)
            }));
        }
        let mut batch = Batch::default();
        batch.origin.snapshot.clone_from(&self.snapshot);
        for message in messages {
            if message.cluster_id.is_empty() {
                return Err(ClientError::server_too_old("the changes name no cluster"));
            }
            batch.changes.extend(message.changes);
            batch.cursor = message.cursor.to_vec();
            batch.complete_time = message.complete_time;
            batch.is_in_snapshot = message.complete_time.is_none();
            batch.origin.cluster_id = message.cluster_id;
        }
        Ok(batch)
    }
}

/// Reads until an error that a retry cannot solve. `None`: the changes are no longer wanted.
async fn read_stream(
    mut stream: Watch,
    messages: mpsc::Sender<v1::WatchAccountsResponse>,
    notify: Notify,
) -> Option<ClientError> {
    let mut waits = false;
    loop {
        match stream.next().await {
            Ok(message) => {
                waits = false;
                messages.send(message).await.ok()?;
            }
            Err(error) if error.is_retryable() => {
                if !waits {
                    notify(&format!("no node sends changes ({error}); waiting"));
                }
                waits = true;
            }
            Err(error) => return Some(error),
        }
    }
}
