//! Finds the purge that a receipt is about: that of an account, or that of its realm.

use std::sync::Arc;
use std::time::Duration;

use holdfast_accounts::{Versioned, View as _, find_final_survivor};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::purged::LiveOrPurgedRealm;
use holdfast_node_shard::{Shard, rules};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::reading::{self, Reading, RowExpectation};
use holdfast_storage::schema::ledger;
use holdfast_storage::schema::purged_realm::{self, PurgedRealm};
use holdfast_types::{
    Account, AccountId, AccountState, Caller, Erasure, Millis, Realm, RealmId, RealmNumber, Role,
};
use holdfast_wire::convert::accounts::{account_name, realm_name};
use holdfast_wire::status::{OutcomeView, Problem, Reason};

const KEPT_AFTER_ACCOUNT_PURGE_TEXT: &str = "the account's id, who changed which fields when, and keyed hashes of identifiers until their quarantine ends";
const KEPT_AFTER_REALM_PURGE_TEXT: &str =
    "the realm's name, the ids of its accounts, and who changed which fields when";
const RECEIPT_ROLES: &[Role] = &[Role::Support];

/// The purged account or realm that a receipt is about.
pub(super) struct ReceiptSubject {
    pub(super) realm: RealmNumber,
    /// The number of the purge's entry in the erasure ledger, or 0 if there is no entry yet.
    pub(super) entry: u64,
    pub(super) purge_time: Millis,
    /// The time of the earliest merge that moved data out of this account, or out of another
    /// account listed in the same purge.
    pub(super) merge_time: Option<Millis>,
    /// The receipt's lines that name what was purged.
    pub(super) lines: [(&'static str, String); 2],
    pub(super) remains: &'static str,
}

/// Looks up a receipt's subject in all realms, current or purged, that have had this name.
pub(super) struct SubjectLookup<'a> {
    pub(super) shard: &'a Shard,
    pub(super) view: &'a Arc<dyn View>,
    pub(super) realm: &'a RealmId,
    pub(super) caller: &'a Caller,
    pub(super) deadline: Deadline,
}

impl SubjectLookup<'_> {
    /// Runs `read`, fetching its rows from disk as needed. `read` may run several times.
    pub(super) async fn read_rows<T>(
        &self,
        read: impl Fn(Arc<dyn View>) -> Result<T, EngineError>,
    ) -> Result<T, Failure> {
        let mut readings = [Reading::new(RowExpectation::Present)];
        let completed = reading::complete(self.view, &mut readings, |_, view| read(view));
        let completed = tokio::time::timeout(self.deadline.remaining(), completed).await;
        let completed = completed.map_err(|_| Problem::deadline(OutcomeView::NotApplied))?;
        let result = completed.and_then(|()| readings[0].take().expect("the reading is complete"));
        result.map_err(|error| self.shard.stop_on_unreadable_row(&error))
    }

    fn newest_realm(&self) -> Result<LiveOrPurgedRealm, Failure> {
        LiveOrPurgedRealm::find(
            self.shard,
            self.view,
            (self.realm, None),
            (self.caller, RECEIPT_ROLES),
        )
    }

    /// The purged realms with this name, oldest first. Empty if the caller lacks the role to see
    /// them.
    fn purged_realms(&self) -> Result<Vec<PurgedRealm>, Failure> {
        match rules::enforced_rules(self.shard)? {
            Some(rules) if !rules.value.allow(self.caller.as_str(), None, RECEIPT_ROLES) => Ok(Vec::new()),
            _ => purged_realm::named(&**self.view, self.realm)
                .map_err(|error| self.shard.stop_on_unreadable_row(&error)),
        }
    }

    /// The receipt subject for the most recently purged realm with this name.
    pub(super) fn realm_subject(&self) -> Result<ReceiptSubject, Failure> {
        let newest = self.newest_realm()?;
        let Some(purged) = self.purged_realms()?.pop() else {
            let state = newest
                .require_in_use()
                .map_or(AccountState::PendingDeletion, |()| AccountState::Active);
            return Err(not_purged_error("realm", state));
        };
        let is_reused = if newest.number() == purged.number {
            "no"
        } else {
            "yes"
        };
        Ok(ReceiptSubject {
            realm: purged.number,
            entry: purged.entry,
            purge_time: purged.stamp.millis(),
            merge_time: None,
            lines: [
                ("realm", realm_name(self.realm)),
                ("a later realm has this name", is_reused.into()),
            ],
            remains: KEPT_AFTER_REALM_PURGE_TEXT,
        })
    }

    /// The receipt subject for this account ID. If several realms have had this name, uses the
    /// newest one that contained the account.
    pub(super) async fn account_subject(&self, id: &AccountId) -> Result<ReceiptSubject, Failure> {
        if let LiveOrPurgedRealm::Present(realm) = self.newest_realm()? {
            let person =
                self.read_rows(|view| find_final_survivor(&self.shard.rows(view, realm.clone()), id));
            if let Some(person) = person.await? {
                return self.purged_account_subject(&realm, id, &person).await;
            }
        }
        for purged in self.purged_realms()?.iter().rev() {
            let found = self.read_rows(|view| Ok((purged.account(&*view, id)?, purged.is_complete(&*view)?)));
            let (former, is_complete) = found.await?;
            if let Some(former) = former {
                let name = account_name(self.realm, id);
                let purged_as = if former.entry == purged.entry {
                    realm_name(self.realm)
                } else {
                    name.clone()
                };
                return Ok(ReceiptSubject {
                    realm: purged.number,
                    entry: former.entry,
                    purge_time: Millis(former.purge_time_ms),
                    merge_time: None,
                    lines: [("account", name), ("purged as", purged_as)],
                    remains: KEPT_AFTER_ACCOUNT_PURGE_TEXT,
                });
            }
            if !is_complete {
                let problem = Problem::new(Reason::IndexNotReady, "the leader is still purging the realm");
                return Err(problem.retry_after(Duration::from_secs(1)).into());
            }
        }
        Err(Problem::account_not_readable(None).into())
    }

    /// The receipt subject for a purged account. `person` is the account with this ID, or the
    /// account that it was merged into.
    async fn purged_account_subject(
        &self,
        realm: &Arc<Versioned<Realm>>,
        id: &AccountId,
        person: &Account,
    ) -> Result<ReceiptSubject, Failure> {
        let deletion = person.deletion.filter(|deletion| deletion.purged);
        let deletion = deletion.ok_or_else(|| not_purged_error("account", person.state()))?;
        let entry = self
            .read_rows(|view| ledger::account_purge_entry(&*view, realm.value.number, &person.id))
            .await?;
        let mut parts = vec![id];
        if let Some(Erasure::Purged { merged, .. }) = entry.as_ref().map(|entry| &entry.erasure) {
            parts.extend(merged);
        }
        let merge_time = self.read_rows(|view| {
            let (rows, mut times) = (self.shard.rows(view, realm.clone()), Vec::new());
            for part in &parts {
                // A merged account never changes, so its update time is the time of the merge.
                let merged = rows.account(part)?.filter(|row| row.value.merge.is_some());
                times.extend(merged.map(|row| row.value.update_time));
            }
            Ok(times.into_iter().min())
        });
        let merge_time = merge_time.await?;
        Ok(ReceiptSubject {
            realm: realm.value.number,
            merge_time,
            entry: entry.map_or(0, |entry| entry.number),
            purge_time: deletion.purge_time,
            lines: [
                ("account", account_name(self.realm, id)),
                ("purged as", account_name(self.realm, &person.id)),
            ],
            remains: KEPT_AFTER_ACCOUNT_PURGE_TEXT,
        })
    }
}

fn not_purged_error(what: &str, state: AccountState) -> Failure {
    let why = format!("the {what} is not purged, so there is no receipt");
    Problem::new(Reason::StateForbids, why)
        .fact("state", state.name())
        .into()
}
