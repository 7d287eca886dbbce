//! Checks each statement of an erasure receipt against the consumers' copies and the disks (the
//! judge *receipts*).
//!
//! Three consumers keep copies of the accounts, and acknowledge every cursor that they get. Two of
//! them miss purges. No receipt may name a consumer whose copy still has the account.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{Client, ClientError, v1};
use tokio::time::{sleep, timeout};

use super::{JudgeResult, LongLifeContext};
use crate::judges::Violation;
use crate::judges::person::{ErasureStage, FIRST_ACCOUNT};
use crate::privacy::{REALM, account_name, personal_data_marker};
use crate::trace;

/// The pause between two rounds of consuming changes and judging receipts.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(1_500);
/// How long a consumer reads in each round.
const FEED_READ_TIME_PER_ROUND: Duration = Duration::from_millis(100);
/// The number of erasure receipts that are checked in each round.
const RECEIPTS_PER_ROUND: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConsumerKind {
    /// The consumer follows all changes.
    Complete,
    /// The consumer asks only for creations and updates.
    Filtering,
    /// The consumer sometimes loses its cursor, and then skips to new changes without rebuilding
    /// its copy of the accounts.
    Forgetful,
}

struct Consumer {
    habit: ConsumerKind,
    cursor: Bytes,
    /// The names of the accounts in the consumer's copy.
    copy: BTreeSet<String>,
}

impl Consumer {
    fn new(habit: ConsumerKind) -> Self {
        Consumer {
            habit,
            cursor: Bytes::new(),
            copy: BTreeSet::new(),
        }
    }

    fn name(&self) -> String {
        format!("{:?}", self.habit).to_lowercase()
    }

    async fn follow_feed(&mut self, world: &LongLifeContext<'_>, client: &Client) -> Result<(), ClientError> {
        let start = if self.cursor.is_empty() {
            self.acknowledge(world, client).await?;
            Some(Start::Snapshot(v1::SnapshotStart {}))
        } else {
            let forgets = self.habit == ConsumerKind::Forgetful && world.random_below(3) == 0;
            (!forgets).then(|| Start::Cursor(self.cursor.clone()))
        };
        let mut request = v1::WatchAccountsRequest {
            parent: REALM.into(),
            start,
            include_accounts: true,
            ..Default::default()
        };
        if self.habit == ConsumerKind::Filtering {
            request.kinds = vec![v1::ChangeKind::Created.into(), v1::ChangeKind::Updated.into()];
        }
        let mut watch = Box::pin(client.watch_accounts(request, &world.call_options())).await?;
        let read = async {
            loop {
                match Box::pin(watch.next()).await {
                    Ok(message) => self.apply_message(message),
                    Err(error) => return error,
                }
            }
        };
        match timeout(FEED_READ_TIME_PER_ROUND, read).await {
            Ok(error) => Err(error),
            Err(_) => self.acknowledge(world, client).await,
        }
    }

    fn apply_message(&mut self, message: v1::WatchAccountsResponse) {
        for change in message.changes {
            let is_tombstone = change
                .account
                .as_ref()
                .is_some_and(|one| one.state() == v1::AccountState::Deleted);
            if is_tombstone || change.kind() == v1::ChangeKind::Purged {
                self.copy.remove(&change.name);
            } else {
                self.copy.insert(change.name);
            }
        }
        self.cursor = message.cursor;
    }

    async fn acknowledge(&self, world: &LongLifeContext<'_>, client: &Client) -> Result<(), ClientError> {
        let request = v1::AcknowledgeChangesRequest {
            parent: REALM.into(),
            consumer: self.name(),
            cursor: self.cursor.clone(),
        };
        Box::pin(client.acknowledge_changes(request, &world.call_options()))
            .await
            .map(drop)
    }
}

impl LongLifeContext<'_> {
    /// Runs the change-feed consumers and checks erasure receipts in a loop, until it finds a
    /// violation.
    pub(super) async fn watch_receipts(&self) -> JudgeResult {
        loop {
            // A new cluster refuses the old cursors, so the consumers make new copies.
            let cluster_id = self.cluster.id();
            let mut consumers = [
                ConsumerKind::Complete,
                ConsumerKind::Filtering,
                ConsumerKind::Forgetful,
            ]
            .map(Consumer::new);
            while self.cluster.id() == cluster_id {
                let client = self.cluster.operators_client();
                for consumer in &mut consumers {
                    if let Err(error) = consumer.follow_feed(self, &client).await {
                        trace::event("consumer", &format!("name={} {error}", consumer.name()));
                    }
                }
                let mut purged = self.indexes_of_people_where(|person| {
                    person.erasure_stage(FIRST_ACCOUNT) == ErasureStage::Gone
                });
                self.dice.borrow_mut().shuffle(&mut purged);
                for who in purged.into_iter().take(RECEIPTS_PER_ROUND) {
                    let [id, _] = self.person(who).ids;
                    let request = v1::GetErasureReceiptRequest {
                        name: account_name(&id),
                        consistency: None,
                    };
                    let receipt = Box::pin(client.get_erasure_receipt(request, &self.call_options())).await;
                    if let (Ok(receipt), true) = (receipt, self.cluster.id() == cluster_id) {
                        self.check_erasure_receipt(&id, &receipt, &consumers)?;
                    }
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    fn check_erasure_receipt(
        &self,
        id: &str,
        receipt: &v1::GetErasureReceiptResponse,
        consumers: &[Consumer],
    ) -> JudgeResult {
        let (named, clean) = (&receipt.acknowledged_consumers, receipt.clean);
        trace::event(
            "receipt",
            &format!("account={id} clean={clean} acknowledged={named:?}"),
        );
        self.results.borrow_mut().checked += 1;
        let wrong = |what: String| Err(Violation::new("receipts", format!("the receipt of {id} {what}")));
        for consumer in consumers
            .iter()
            .filter(|one| one.copy.contains(&account_name(id)))
        {
            if named.contains(&consumer.name()) {
                return wrong(format!(
                    "names the consumer {}, which never got the purge",
                    consumer.name()
                ));
            }
        }
        // A search of the disks is slow, so it is done only once per cluster and account.
        if clean
            && self
                .searched
                .borrow_mut()
                .insert((self.cluster.id(), id.to_owned()))
        {
            for node in self.cluster.active_node_ids() {
                if let Some(place) = self.cluster.disk(node).find(personal_data_marker(id).as_bytes()) {
                    return wrong(format!("says clean, but node {node} has the account in {place}"));
                }
            }
        }
        Ok(())
    }
}
