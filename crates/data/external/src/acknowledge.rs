//! Tells the cluster how far the destination has stored the changes, for erasure receipts.
//!
//! An acknowledgement is a write. So only the newest cursor is sent, every few seconds, in the
//! background. The stream never waits for it, and the next acknowledgement replaces a failed one.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientError, Outcome, v1};

use crate::{Error, ErrorKind, Notify};

/// The time between two acknowledgements.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(3);
/// The timeout of one acknowledgement. It is short, because the command waits for the last
/// acknowledgement before it exits.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the acknowledgements of one change feed consumer.
pub struct Acknowledger {
    client: Client,
    realm: String,
    consumer: String,
    notify: Notify,
    /// The newest cursor that the destination has committed, if not yet sent to the cluster.
    unsent: RefCell<Option<Vec<u8>>>,
    /// Whether the last attempt failed, and the user was told.
    is_failing: Cell<bool>,
    /// The last warning shown about a purge that the consumer has missed.
    gap: RefCell<String>,
}

impl Acknowledger {
    /// Registers the consumer in this realm (`realms/{realm}`). Also returns the cluster's record
    /// of the consumer.
    ///
    /// # Errors
    /// If the cluster refuses, or does not answer within the deadline of `call`.
    pub async fn register(
        client: &Client,
        realm: String,
        consumer: String,
        call: &CallOptions,
        notify: Notify,
    ) -> Result<(Self, v1::Consumer), Error> {
        let acknowledger = Acknowledger {
            client: client.clone(),
            realm,
            consumer,
            notify,
            unsent: RefCell::default(),
            is_failing: Cell::default(),
            gap: RefCell::default(),
        };
        let response = acknowledger.send_cursor(Vec::new(), call).await;
        let known = response.map_err(cluster_error)?.consumer;
        Ok((acknowledger, known.unwrap_or_default()))
    }

    /// Notes that the destination has committed all changes up to this cursor.
    pub fn committed(&self, cursor: Vec<u8>) {
        self.unsent.replace(Some(cursor));
    }

    /// Sends acknowledgements periodically. Returns only with an error that a retry cannot fix.
    pub async fn run(&self) -> Error {
        loop {
            tokio::time::sleep(ACKNOWLEDGE_INTERVAL).await;
            if let Err(error) = self.flush().await {
                return error;
            }
        }
    }

    /// Acknowledges the newest committed cursor. Call it when the stream has ended.
    ///
    /// # Errors
    /// Only if a retry cannot help. Other failures are reported through [`Notify`].
    pub async fn flush(&self) -> Result<(), Error> {
        let Some(cursor) = self.unsent.borrow().clone() else {
            return Ok(());
        };
        match self
            .send_cursor(cursor.clone(), &CallOptions::deadline(ACKNOWLEDGE_TIMEOUT))
            .await
        {
            Ok(v1::AcknowledgeChangesResponse { gap, .. }) => {
                if self.gap.replace(gap.clone()) != gap && !gap.is_empty() {
                    (self.notify)(&format!("warning: {gap}"));
                }
                self.unsent.borrow_mut().take_if(|newest| *newest == cursor);
                if self.is_failing.replace(false) {
                    (self.notify)("the cluster takes acknowledgements now");
                }
            }
            Err(error) if error.is_retryable() || error.outcome == Outcome::Unknown => self.warn_once(&error),
            Err(error) => return Err(cluster_error(error)),
        }
        Ok(())
    }

    async fn send_cursor(
        &self,
        cursor: Vec<u8>,
        call: &CallOptions,
    ) -> Result<v1::AcknowledgeChangesResponse, ClientError> {
        let request = v1::AcknowledgeChangesRequest {
            parent: self.realm.clone(),
            consumer: self.consumer.clone(),
            cursor: cursor.into(),
        };
        self.client.acknowledge_changes(request, call).await
    }

    fn warn_once(&self, error: &ClientError) {
        if !self.is_failing.replace(true) {
            (self.notify)(&format!(
                "warning: the cluster has not taken an acknowledgement: {error}"
            ));
        }
    }
}

fn cluster_error(error: ClientError) -> Error {
    let message = error.to_string();
    Error::new(ErrorKind::Cluster(Box::new(error)), message)
}
