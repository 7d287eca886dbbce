//! Records the rows of log entries in the account history.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_backup::BackupError;
use holdfast_machine::{SequencedRow, envelope, layout};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::{account, change};
use holdfast_types::{AccountId, Credential, Family, Millis, Realm, RealmNumber, RowKind};

use super::{
    AccountHistory, AccountNotes, AccountRowKey, Action, Author, ClaimRowKey, SharedRealm, has_same_secret,
    is_secret_still_accepted, recovery_code_use_times,
};
use crate::log_reader::RowSink;
use crate::support::damaged_row_error;

/// The rows and events of one account in one log entry. An entry has only the last version of each
/// row.
#[derive(Default)]
struct AccountWrites {
    /// The key of the account's rows.
    key: Option<Bytes>,
    account: Option<Bytes>,
    /// Empty if the entry deleted the row.
    credentials: Option<Bytes>,
    events: Vec<(ChangeEvent, Millis)>,
}

impl AccountWrites {
    fn has_merge(&self) -> bool {
        self.events.iter().any(|(event, _)| is_merge(event))
    }

    /// The change events that list `field` as changed.
    fn events_changing(&self, field: &str) -> impl Iterator<Item = &(ChangeEvent, Millis)> {
        let events = self.events.iter();
        events.filter(move |(event, _)| event.fields.iter().any(|name| name == field))
    }
}

fn is_merge(event: &ChangeEvent) -> bool {
    matches!(event.kind, ChangeKind::Merged | ChangeKind::MergeUndone)
}

fn author_of_event((event, time): &(ChangeEvent, Millis)) -> Author {
    Author {
        time: *time,
        caller: event.caller.as_ref().map(|caller| caller.as_str().to_owned()),
        actor: event.actor.actor.clone(),
    }
}

impl AccountHistory {
    fn update_notes(
        &self,
        realm: &Realm,
        id: &AccountId,
        change: impl FnOnce(&mut AccountNotes),
    ) -> Result<(), EngineError> {
        self.tables.notes().update(&AccountRowKey::of(realm, id), change)
    }

    fn record_log_entry(&self, index: u64, rows: Vec<SequencedRow>) -> Result<(), EngineError> {
        let mut accounts: BTreeMap<(RealmNumber, AccountId), AccountWrites> = BTreeMap::new();
        let mut claims = BTreeSet::new();
        let owner = |key: &[u8]| account::decode_key(key).map(|key| (key.realm, key.id));
        for (family, key, value) in rows {
            match (family, value) {
                (Family::Meta, value) => self.tables.meta_rows().put(key, value.unwrap_or_default())?,
                (Family::Claim, _) => claims.extend([key.to_vec()]),
                (Family::Account, value) => {
                    let writes = accounts.entry(owner(&key)?).or_default();
                    (writes.key, writes.account) = (Some(key), value);
                }
                (Family::Credential, value) if RowKind::Credentials.has_key(&key) => {
                    let writes = accounts.entry(owner(&key)?).or_default();
                    (writes.key, writes.credentials) = (Some(key), Some(value.unwrap_or_default()));
                }
                // Only this entry's events count. An entry may also rewrite an old event to remove
                // its reason.
                (Family::Change, Some(value))
                    if layout::decode_change_key(&key).is_some_and(|at| at.1 == index) =>
                {
                    let stored = envelope::decode(&value).map_err(damaged_row_error)?;
                    let (realm, event) = change::decode(stored.body)?;
                    let writes = accounts.entry((realm, event.account.clone())).or_default();
                    writes.events.push((event, stored.stamp.millis()));
                }
                _ => {}
            }
        }
        let mut kept = Vec::new();
        for ((realm, id), writes) in &accounts {
            let is_purged = writes
                .events
                .iter()
                .any(|(event, _)| event.kind == ChangeKind::Purged);
            // A successor cluster may have reused the realm number for another realm. The account's
            // key then differs from its key in the restored realm.
            let is_same = |realm: &&SharedRealm| {
                writes
                    .key
                    .as_ref()
                    .is_none_or(|key| *key == account::key(&realm.value, id))
            };
            let Some(realm) = self.realms.get(realm).filter(is_same) else {
                continue;
            };
            self.record_lifecycle_events(realm, id, writes)?;
            if !is_purged {
                self.record_account_change(realm, id, writes)?;
                self.record_identifier_changes(realm, id, writes, &claims)?;
                kept.push((realm, id, writes));
            }
        }
        // Credentials come last, because recording them needs all merges of the entry.
        kept.into_iter()
            .try_for_each(|(realm, id, writes)| self.record_credential_changes(realm, id, writes))
    }

    fn record_lifecycle_events(
        &self,
        shared: &SharedRealm,
        id: &AccountId,
        writes: &AccountWrites,
    ) -> Result<(), EngineError> {
        let (realm, key) = (&shared.value, AccountRowKey::of(&shared.value, id));
        for event in &writes.events {
            match event.0.kind {
                // The cluster that wrote this log diverged before the restored point in time. So it
                // may have reused the ID of a restored account.
                ChangeKind::Created if self.fork < self.since => {
                    if self.tables.account_rows().contains(&key)?
                        && let Some(last) = self.account(None, shared, id)?
                    {
                        let all = self.final_restrictions(realm, &last)?;
                        self.update_notes(realm, id, |notes| notes.before_creation = all)?;
                    }
                }
                ChangeKind::Created => self.tables.created_later().put(&key, &true)?,
                // After a merge, the account no longer counts as new: it may share restrictions
                // with an older one.
                ChangeKind::Merged => self.tables.created_later().put(&key, &false)?,
                ChangeKind::Undeleted => {
                    self.add_step(realm, id, Action::Undelete, vec![author_of_event(event)])?
                }
                // An automatic purge at the end of a grace period has no author, so no step is
                // recorded.
                ChangeKind::Purged if event.0.request_id.is_none() => {}
                ChangeKind::DeletionRequested | ChangeKind::Purged => {
                    self.add_step(realm, id, Action::Erase, vec![author_of_event(event)])?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn record_account_change(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        writes: &AccountWrites,
    ) -> Result<(), EngineError> {
        let is_changed = |field| writes.events_changing(field).next().is_some();
        // Also record a merge survivor that was created after the restored state. Otherwise the
        // credentials that the merge moved to it would count as revoked.
        let is_new_survivor = writes.has_merge() && self.account(None, realm, id)?.is_none();
        let is_needed = is_new_survivor || is_changed("restrictions") || is_changed("merged_into");
        let Some(row) = writes.account.clone().filter(|_| is_needed) else {
            return Ok(());
        };
        let before = self.account(None, realm, id)?;
        self.tables
            .account_rows()
            .put(AccountRowKey::of(&realm.value, id), row)?;
        let Some(after) = self.account(None, realm, id)? else {
            return Ok(());
        };
        // Skip events without a request ID: a restriction that expires has no author.
        let restricting = writes
            .events_changing("restrictions")
            .filter(|(event, _)| !is_merge(event) && event.request_id.is_some());
        let authors = Vec::from_iter(restricting.map(author_of_event));
        self.diff_and_record_restrictions(realm, (before.as_ref(), &after), &authors, writes.has_merge())?;
        for event in writes.events_changing("merged_into") {
            // The event of an imported merge does not name the survivor, so take it from the row.
            let mut stored = [&after]
                .into_iter()
                .chain(&before)
                .filter_map(|one| one.merge.as_ref());
            let Some(survivor) = event
                .0
                .other_account
                .as_ref()
                .or(stored.next().map(|one| &one.survivor))
            else {
                continue;
            };
            if event.0.kind == ChangeKind::MergeUndone || (!is_merge(&event.0) && after.merge.is_none()) {
                self.add_step(
                    &realm.value,
                    id,
                    Action::Unmerge(survivor.clone()),
                    vec![author_of_event(event)],
                )?;
            } else {
                self.record_merge(&realm.value, (id, survivor), author_of_event(event))?;
            }
        }
        let row = Action::Write {
            restrictions: self.final_restrictions(&realm.value, &after)?,
            survivor: after.merge.map(|merge| merge.survivor),
        };
        self.add_step(&realm.value, id, row, Vec::new())
    }

    fn record_identifier_changes(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        writes: &AccountWrites,
        claims: &BTreeSet<ClaimRowKey>,
    ) -> Result<(), EngineError> {
        let changes = writes.events_changing("identifiers");
        let changes = Vec::from_iter(changes.filter(|(event, _)| event.kind != ChangeKind::Created));
        let Some(row) = writes.account.as_ref().filter(|_| !changes.is_empty()) else {
            return Ok(());
        };
        let decided = changes.into_iter().filter(|(event, _)| !is_merge(event));
        self.record_identifier_step(realm, (id, row), claims, decided.map(author_of_event).collect())
    }

    fn record_merge(
        &self,
        realm: &Realm,
        (merged, survivor): (&AccountId, &AccountId),
        by: Author,
    ) -> Result<(), EngineError> {
        self.add_step(realm, merged, Action::Merge(survivor.clone()), vec![by])?;
        self.add_step(realm, survivor, Action::Absorb(merged.clone()), Vec::new())?;
        // Only accounts with a row in the temporary store are compared later. Add the survivor's
        // row, because sparing a change may give the survivor a ban.
        let (key, accounts) = (AccountRowKey::of(realm, survivor), self.tables.account_rows());
        if !accounts.contains(&key)?
            && let Some(row) = self.restored.get(Family::Account, key.as_ref())?
        {
            accounts.put(key, row)?;
        }
        Ok(())
    }

    fn is_merge_already_in_restored_state(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        writes: &AccountWrites,
    ) -> Result<bool, EngineError> {
        if !writes.has_merge() || self.fork >= self.since {
            return Ok(false);
        }
        let survivor = |view| {
            let merge = self.account(view, realm, id)?.and_then(|one| one.merge);
            Ok::<_, EngineError>(merge.map(|merge| merge.survivor))
        };
        let restored = survivor(Some(&self.restored))?;
        Ok(restored.is_some() && restored == survivor(None)?)
    }

    /// Updates [`AccountNotes::unseen`]: the credentials that the restored state has, but that the
    /// cluster whose log is being read never had.
    fn note_credentials_unknown_to_successor(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<(), EngineError> {
        let before = self.notes(&realm.value, id)?.unseen;
        let mut unseen = before.clone();
        unseen.retain(|(_, time)| *time > self.fork);
        if self.fork < self.since
            && let Some(mut restored) = self.credentials(Some(&self.restored), realm, id)?
        {
            let is_later = |one: &Credential| self.fork < one.create_time && one.create_time <= self.since;
            restored.retain(|one| is_later(one) && before.iter().all(|(id, _)| *id != one.id.to_string()));
            if !restored.is_empty() {
                let last = self.credentials(None, realm, id)?.unwrap_or_default();
                let intact = restored.iter().filter(|one| is_secret_still_accepted(one, &last));
                unseen.extend(intact.map(|one| (one.id.to_string(), one.create_time)));
            }
        }
        match unseen == before {
            true => Ok(()),
            false => self.update_notes(&realm.value, id, |notes| notes.unseen = unseen),
        }
    }

    /// Updates [`AccountNotes::unmoved`]: the credentials that the cluster whose log is being read
    /// lacks because it never had the merge that moved them.
    fn note_credentials_left_by_unapplied_merges(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<(), EngineError> {
        let mut parts = BTreeMap::new();
        for step in self.steps(&realm.value, id)? {
            if let Action::Absorb(part) = &step.action {
                *parts.entry(part.clone()).or_insert(false) |= self.is_in_history_being_read(&step);
            }
        }
        if parts.is_empty() {
            return Ok(());
        }
        let before = self.notes(&realm.value, id)?.unmoved;
        let last = self.credentials(None, realm, id)?.unwrap_or_default();
        let is_intact = |one: &Credential| {
            before.contains(&one.id.to_string())
                || (is_secret_still_accepted(one, &last) && last.iter().any(|new| new.id == one.id))
        };
        let mut unmoved = Vec::new();
        for (part, _) in parts.iter().filter(|(_, is_merged)| !**is_merged) {
            let own = self.credentials(Some(&self.restored), realm, part)?;
            unmoved.extend(
                own.into_iter()
                    .flatten()
                    .filter(is_intact)
                    .map(|one| one.id.to_string()),
            );
        }
        self.update_notes(&realm.value, id, |notes| notes.unmoved = unmoved)
    }

    fn record_credential_changes(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        writes: &AccountWrites,
    ) -> Result<(), EngineError> {
        let (key, credentials) = (AccountRowKey::of(&realm.value, id), self.tables.credential_rows());
        // Undoing a merge writes no row for an account without credentials. Record an empty one,
        // because the restore also undoes that merge, and may give the account credentials.
        let has_left = writes
            .events_changing("merged_into")
            .any(|(event, _)| event.kind == ChangeKind::MergeUndone);
        let row = match &writes.credentials {
            Some(row) => row.clone(),
            None if has_left && !credentials.contains(&key)? => Bytes::new(),
            None => return Ok(()),
        };
        // Ignore a deleted row that revokes nothing: either a realm's purge deleted it, or a
        // successor cluster repeated a merge that the restored state already has.
        if row.is_empty()
            && (writes.events.is_empty() || self.is_merge_already_in_restored_state(realm, id, writes)?)
        {
            return Ok(());
        }
        self.note_credentials_unknown_to_successor(realm, id)?;
        let is_first = self.log > 0 && self.notes(&realm.value, id)?.written_in != self.log;
        if is_first || writes.has_merge() {
            self.note_credentials_left_by_unapplied_merges(realm, id)?;
        }
        if is_first && !writes.has_merge() {
            self.update_notes(&realm.value, id, |notes| notes.written_in = self.log)?;
        }
        if writes.events.is_empty() {
            // Without an event, the write is only a login or a re-encryption, so no step is added.
            return credentials.put(key, row);
        }
        let before = self.credentials(None, realm, id)?;
        credentials.put(key, row)?;
        let (mut ids, mut used) = (BTreeSet::new(), Vec::new());
        if let Some((before, after)) = before.zip(self.credentials(None, realm, id)?) {
            // The restore that created this successor cluster may have brought back the credentials
            // of the restored state. So compare the successor's first write of this row with those
            // credentials too.
            let restored = match is_first {
                true => self
                    .credentials(Some(&self.restored), realm, id)?
                    .unwrap_or_default(),
                false => Vec::new(),
            };
            for (these, others) in [(&before, &after), (&after, &before), (&restored, &after)] {
                let is_kept = |one: &&Credential| {
                    let mut others = others.iter();
                    others.any(|other| other.id == one.id && has_same_secret(one, other))
                };
                ids.extend(
                    these
                        .iter()
                        .filter(|one| !is_kept(one))
                        .map(|one| one.id.to_string()),
                );
            }
            let uses = before
                .iter()
                .map(|one| (one.id.to_string(), recovery_code_use_times(one)));
            used.extend(uses.filter(|(id, times)| ids.contains(id) && !times.is_empty()));
        }
        let authors = Vec::from_iter(writes.events_changing("credentials").map(author_of_event));
        if authors.is_empty() {
            return Ok(());
        }
        let action = Action::ChangeCredentials {
            ids: Vec::from_iter(ids),
            used,
            is_of_merge: writes
                .events_changing("credentials")
                .all(|(event, _)| is_merge(event)),
        };
        self.add_step(&realm.value, id, action, authors)
    }
}

impl RowSink for AccountHistory {
    fn meta(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let view = self
            .tables
            .view_with_latest_row(&self.restored, Family::Meta, key)?;
        view.map_or(Ok(None), |view| view.get(Family::Meta, key))
    }

    async fn add(&mut self, index: u64, rows: Vec<SequencedRow>) -> Result<(), BackupError> {
        let has_keys = rows.iter().any(|(family, key, value)| {
            *family == Family::Meta && RowKind::Keys.has_key(key) && value.is_some()
        });
        self.index = index;
        self.record_log_entry(index, rows)?;
        if has_keys {
            self.unwrap_data_keys(&*self.tables.view_of_copies()).await?;
        }
        Ok(())
    }
}
