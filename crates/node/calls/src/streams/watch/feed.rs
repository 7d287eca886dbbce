//! Reads the changes of a stream: tracks its position, and builds its next message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::{
    ChangeEvent, ChangeKind, Versioned, clear_obsolete_undo_time, is_restriction_code_field,
};
use holdfast_markers::planted;
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_node_shard::{SHARD, Shard, realms};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_storage::schema::RowView;
use holdfast_storage::schema::change::ChangeRow;
use holdfast_types::{
    Account, AccountId, AccountState, Caller, Millis, Realm, SnapshotDelivery, Stamp, StreamPosition,
};
use holdfast_wire::convert::changes::{self, Filter};
use holdfast_wire::convert::cursor::Cursor;
use holdfast_wire::convert::{accounts, time};
use holdfast_wire::v1;
use prost::Message;

use super::logs::StreamLogs;
use crate::streams::changes::to_message;
use crate::streams::secrets::SecretReader;

/// A message is sent once it has this many bytes. The size is small, because there may be many
/// streams, and each holds a few messages.
const MESSAGE_BYTES: usize = 256 * 1024;
/// Maximum number of changes, and of accounts, that a stream reads without yielding. Requests may
/// have to wait meanwhile, so this should take less than a millisecond.
const ROWS_PER_STEP: usize = 64;

/// The stream's state after it has read one batch of rows.
pub(super) enum FeedState {
    /// There may be more to read.
    Behind,
    /// The stream has read everything in this view.
    CaughtUp,
    /// The next changes may already have been trimmed from the change log.
    Expired,
}

/// The position of a change stream, and its next message.
pub(super) struct Feed {
    pub(super) realm: Arc<Versioned<Realm>>,
    pub(super) caller: Caller,
    pub(super) filter: Filter,
    pub(super) include_accounts: bool,
    /// Set if the accounts come with their secrets.
    pub(super) secrets: Option<SecretReader>,
    /// Whether the consumer is registered, so that erasure receipts list it.
    pub(super) is_registered: bool,
    pub(super) position: StreamPosition,
    /// The stream has delivered all purges and merges that are newer than this timestamp, or its
    /// initial snapshot will cover them.
    pub(super) purges_after: Stamp,
    /// The changes of the next message.
    pub(super) changes: Vec<v1::AccountChange>,
    /// The encoded size of `changes`.
    pub(super) bytes: usize,
    /// All changes before this time have been read.
    pub(super) complete: Millis,
}

impl Feed {
    /// Reads the next changes or snapshot accounts from this view, which includes all log entries
    /// up to `applied`.
    pub(super) fn read_step(&mut self, view: &Arc<dyn View>, applied: u64) -> Result<FeedState, EngineError> {
        let logs = StreamLogs::open(&**view, applied, &self.filter)?;
        if logs.have_lost(self.position.index) {
            return Ok(FeedState::Expired);
        }
        if !self.read_changes(&logs, view)? {
            return Ok(FeedState::Behind);
        }
        if self.position.accounts.is_complete() {
            return Ok(FeedState::CaughtUp);
        }
        self.read_accounts(view)?;
        Ok(FeedState::Behind)
    }

    /// Reads the next changes. Returns whether these were the last ones.
    fn read_changes(&mut self, logs: &StreamLogs<'_>, view: &Arc<dyn View>) -> Result<bool, EngineError> {
        let (log, found) = (&logs.changes, logs.next(&self.position, ROWS_PER_STEP)?);
        let were_last = found.len() < ROWS_PER_STEP;
        let accounts =
            self.read_accounts_of_changes(&found, &RowView::new(view.clone(), self.realm.clone()))?;
        for row in found {
            if self.is_full() {
                return Ok(false);
            }
            self.position.index = row.index;
            self.position.sequence = row.sequence + 1;
            self.complete = if planted!("complete-time-ahead-of-changes") {
                log.state.stamp.millis()
            } else {
                row.event.stamp.millis()
            };
            let event = &row.event.value;
            let account = accounts.get(&event.account).filter(|_| event.login.is_none());
            // The account is loaded only if the filter names states. Otherwise any state passes.
            let state = account.map_or(AccountState::Active, Account::state);
            if self.is_in_stream(&row) && self.filter.matches_change(&row.event.value, state) {
                self.add_change(to_message(&self.realm.value.id, row, account), account, view)?;
            } else if self.must_send_purge(&row) {
                self.purges_after = row.event.stamp;
            }
        }
        if were_last {
            self.position.index = log.applied + 1;
            self.position.sequence = 0;
            self.complete = log.state.stamp.millis();
        }
        Ok(were_last)
    }

    /// The current accounts of these changes. Reading them takes most of a step's time, so accounts
    /// that the message does not need are skipped.
    fn read_accounts_of_changes(
        &self,
        changes: &[ChangeRow],
        rows: &RowView,
    ) -> Result<BTreeMap<AccountId, Account>, EngineError> {
        let needs_all = self.include_accounts || !self.filter.states.is_empty();
        let needed = changes
            .iter()
            .filter(|change| change.event.value.login.is_none())
            .filter(|change| needs_all || self.has_parts_hidden_after_purge(&change.event.value))
            .filter(|change| self.is_in_stream(change));
        let ids: BTreeSet<AccountId> = needed.map(|change| change.event.value.account.clone()).collect();
        let ids = Vec::from_iter(ids);
        let found = rows.accounts(&ids)?;
        let accounts = ids.into_iter().zip(found);
        let accounts = accounts.filter_map(|(id, account)| Some((id, account?.value)));
        // Look up the account that each one was merged into. Once that account is purged, the
        // merge's free-text reason must be hidden.
        accounts
            .map(|(id, account)| Ok((id, clear_obsolete_undo_time(rows, account)?)))
            .collect()
    }

    /// Whether the change has parts that must be hidden if its account is purged.
    fn has_parts_hidden_after_purge(&self, change: &ChangeEvent) -> bool {
        !change.actor.reason.is_empty()
            || change.fields.iter().any(|field| is_restriction_code_field(field))
            || (self.filter.items && !change.items.is_empty())
    }

    /// Whether the stream covers this change: it is in this realm, the initial snapshot has already
    /// sent its account, and it is not older than the stream's start.
    fn is_in_stream(&self, change: &ChangeRow) -> bool {
        let realm = &self.realm.value;
        let delivered = match &self.position.accounts {
            SnapshotDelivery::All => true,
            SnapshotDelivery::Since(time) => change.event.stamp.millis() >= *time,
            // The snapshot does not make up for a login event.
            SnapshotDelivery::Through(_) if change.event.value.login.is_some() => true,
            SnapshotDelivery::Through(_) => !self.is_pending_in_snapshot(&change.event.value.account),
        };
        // A registered consumer gets a purge even before the initial snapshot reaches that account.
        // Otherwise it could acknowledge a position past a purge that it never saw.
        let comes_early =
            self.is_registered && !self.position.accounts.is_complete() && self.must_send_purge(change);
        change.realm == realm.number && (delivered || comes_early)
    }

    /// Whether the initial snapshot includes accounts in every state, even purged and merged ones.
    /// It then overwrites every account in the consumer's copy.
    pub(super) fn snapshot_includes_all_account_states(&self) -> bool {
        use AccountState::{Active, Deleted, Merged, PendingDeletion, Suspended};
        let states = [Active, Suspended, PendingDeletion, Deleted, Merged];
        self.include_accounts && states.into_iter().all(|state| self.filter.has_state(state))
    }

    /// Whether the change is a purge in this realm that the rest of the initial snapshot will not
    /// show. A merge and its undoing count as purges: they move a person's data out of an account,
    /// which then gets no event when that person is purged.
    fn must_send_purge(&self, change: &ChangeRow) -> bool {
        let event = &change.event.value;
        matches!(
            event.kind,
            ChangeKind::Purged | ChangeKind::Merged | ChangeKind::MergeUndone
        ) && change.realm == self.realm.value.number
            && !(self.snapshot_includes_all_account_states() && self.is_pending_in_snapshot(&event.account))
    }

    /// Whether the stream's initial snapshot has not reached this account yet.
    fn is_pending_in_snapshot(&self, account: &AccountId) -> bool {
        let key = |account: &AccountId| schema::account::key(&self.realm.value, account);
        match &self.position.accounts {
            SnapshotDelivery::All | SnapshotDelivery::Since(_) => false,
            SnapshotDelivery::Through(last) => last.as_ref().is_none_or(|last| key(account) > key(last)),
        }
    }

    /// Reads the next accounts of the snapshot.
    fn read_accounts(&mut self, view: &Arc<dyn View>) -> Result<(), EngineError> {
        let realm = self.realm.clone();
        let last = match &self.position.accounts {
            SnapshotDelivery::All | SnapshotDelivery::Since(_) => return Ok(()),
            SnapshotDelivery::Through(last) => last.clone(),
        };
        let mut rows = schema::account::accounts_after(&**view, &realm.value, last.as_ref());
        for _ in 0..ROWS_PER_STEP {
            if self.is_full() {
                return Ok(());
            }
            let Some(row) = rows.next().transpose()? else {
                self.position.accounts = SnapshotDelivery::All;
                if planted!("last-change-repeated-after-snapshot") {
                    self.position.index -= 1;
                }
                return Ok(());
            };
            let account = row.value;
            self.position.accounts = SnapshotDelivery::Through(Some(account.id.clone()));
            if self.filter.has_state(account.state()) {
                self.add_change(
                    changes::snapshot_to_message(&realm.value.id, &account),
                    Some(&account),
                    view,
                )?;
            }
        }
        Ok(())
    }

    fn add_change(
        &mut self,
        mut change: v1::AccountChange,
        account: Option<&Account>,
        view: &Arc<dyn View>,
    ) -> Result<(), EngineError> {
        if let Some((secrets, account)) = self.secrets.as_ref().zip(account) {
            change.secrets = Some(secrets.read_secrets(view, &account.id)?);
        }
        if self.include_accounts {
            change.account =
                account.map(|account| accounts::to_message(&self.realm.value.id, account.clone()));
        }
        self.bytes += change.encoded_len();
        self.changes.push(change);
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MESSAGE_BYTES
    }

    /// Removes the keys of items that the caller may not read, by the realm's current rules.
    fn hide_unreadable_item_keys(&mut self, shard: &Shard) {
        let realm = realms::by_number(shard, &shard.group.view(), self.realm.value.number).ok();
        let may_read = |name: &str| {
            realm.as_ref().is_some_and(|realm| {
                collections::require(shard, &self.caller, &realm.value, name, CollectionAccess::Read).is_ok()
            })
        };
        for change in &mut self.changes {
            change.items.retain(|item| may_read(&item.collection));
        }
    }

    /// Takes the next message.
    pub(super) fn take_message(&mut self, shard: &Shard) -> v1::WatchAccountsResponse {
        if self.filter.items {
            self.hide_unreadable_item_keys(shard);
        }
        let redactor = HoldRedactor::of(shard, &self.caller, Some(&self.realm.value.id));
        self.changes
            .iter_mut()
            .for_each(|change| redactor.redact_change(change));
        let cursor = Cursor {
            cluster: shard.node.cluster_id_prefix(),
            realm: self.realm.value.number,
            shard: SHARD,
            purges_after: self.purges_after,
            position: self.position.clone(),
        };
        let has_all_accounts = self.position.accounts.is_complete();
        self.bytes = 0;
        v1::WatchAccountsResponse {
            changes: std::mem::take(&mut self.changes),
            cursor: cursor.encode(&self.filter),
            complete_time: has_all_accounts.then(|| time::timestamp(self.complete)),
            from_leader: shard.leadership().is_me,
            cluster_id: shard.node.cluster_id().to_string(),
        }
    }
}
