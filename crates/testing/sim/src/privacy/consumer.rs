//! A change-feed consumer that sometimes lags, and the check that erasure receipts say correctly
//! whether it has received a purge.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{ClientError, v1};
use tokio::time::timeout;

use super::{PrivacyWorkload, REALM, account_name};

const CONSUMER_NAME: &str = "lake";
/// The consumer reads until no message has come for this long.
const IDLE_TIMEOUT: Duration = Duration::from_millis(200);

/// The stored state of a change-feed consumer.
#[derive(Default)]
pub(super) struct Consumer {
    cursor: Bytes,
    /// The names of the accounts whose purge the consumer has stored.
    purged: BTreeSet<String>,
    /// Whether the consumer has followed the change feed since before the first purge.
    has_all: bool,
}

impl Consumer {
    pub(super) async fn catch_up(&mut self, people: &PrivacyWorkload) -> Result<(), ClientError> {
        let is_new = self.cursor.is_empty();
        if is_new {
            self.has_all = people.notes.lock().people.is_empty();
        }
        let request = v1::WatchAccountsRequest {
            parent: REALM.into(),
            start: (!is_new).then(|| Start::Cursor(self.cursor.clone())),
            ..Default::default()
        };
        let (client, options) = (people.cluster.operators_client(), people.call_options());
        let mut watch = Box::pin(client.watch_accounts(request, &options)).await?;
        while let Ok(message) = timeout(IDLE_TIMEOUT, Box::pin(watch.next())).await {
            let message = message?;
            let purges = message
                .changes
                .iter()
                .filter(|change| change.kind() == v1::ChangeKind::Purged);
            self.purged.extend(purges.map(|change| change.name.clone()));
            self.cursor = message.cursor;
            if message.changes.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Acknowledges the consumer's cursor, and reads the receipt of a purged account.
    pub(super) async fn check_erasure_receipt(
        &self,
        people: &PrivacyWorkload,
        id: &str,
    ) -> Result<(), ClientError> {
        let (client, options) = (people.cluster.operators_client(), people.call_options());
        let request = v1::AcknowledgeChangesRequest {
            parent: REALM.into(),
            consumer: CONSUMER_NAME.into(),
            cursor: self.cursor.clone(),
        };
        Box::pin(client.acknowledge_changes(request, &options)).await?;
        let request = v1::GetErasureReceiptRequest {
            name: account_name(id),
            consistency: None,
        };
        let receipt = Box::pin(client.get_erasure_receipt(request, &options)).await?;
        let has_it = self.purged.contains(&account_name(id));
        // The receipt lists which consumers have the purge and which do not. Check only that this
        // consumer is not in the wrong list, because it is in neither if it was registered after
        // the purge.
        let wrong = if has_it {
            &receipt.pending_consumers
        } else {
            &receipt.acknowledged_consumers
        };
        if self.has_all && !wrong.is_empty() {
            let has = if has_it { "has" } else { "lacks" };
            people.report_violation(
                "receipts",
                format!(
                    "the consumer {has} the purge of {id}, but the receipt is {}",
                    receipt.note
                ),
            );
        }
        Ok(())
    }
}
