//! Turns the rows of log entries into the trail.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_backup::BackupError;
use holdfast_machine::{SequencedRow, envelope, layout};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::{account, change};
use holdfast_types::{AccountId, Credential, Family, Millis, Realm, RealmNumber, RowKind};

use super::{Aside, Author, Claim, Did, SharedRealm, Trail, damaged, has_same_secret, stays, use_times};
use crate::restoring::log::Sink;

/// What one entry has about one account. It has only the last version of each row.
#[derive(Default)]
struct Touched {
    /// The key of its rows.
    key: Option<Bytes>,
    account: Option<Bytes>,
    /// Empty: deleted.
    credentials: Option<Bytes>,
    events: Vec<(ChangeEvent, Millis)>,
}

impl Touched {
    fn has_merge(&self) -> bool {
        self.events.iter().any(|(event, _)| is_merge(event))
    }

    /// The events that name this field.
    fn changing(&self, field: &str) -> impl Iterator<Item = &(ChangeEvent, Millis)> {
        let events = self.events.iter();
        events.filter(move |(event, _)| event.fields.iter().any(|name| name == field))
    }
}

fn is_merge(event: &ChangeEvent) -> bool {
    matches!(event.kind, ChangeKind::Merged | ChangeKind::MergeUndone)
}

fn author((event, time): &(ChangeEvent, Millis)) -> Author {
    Author {
        time: *time,
        caller: event.caller.as_ref().map(|caller| caller.as_str().to_owned()),
        actor: event.actor.actor.clone(),
    }
}

impl Trail {
    fn put_aside(
        &self,
        realm: &Realm,
        id: &AccountId,
        change: impl FnOnce(&mut Aside),
    ) -> Result<(), EngineError> {
        let mut aside = self.aside(realm, id)?;
        change(&mut aside);
        let json = serde_json::to_vec(&aside).map_err(damaged)?;
        self.put(Family::Activity, account::key(realm, id), json.into())
    }

    fn store(&self, index: u64, rows: Vec<SequencedRow>) -> Result<(), EngineError> {
        let mut accounts: BTreeMap<(RealmNumber, AccountId), Touched> = BTreeMap::new();
        let mut claims = BTreeSet::new();
        let owner = |key: &[u8]| account::decode_key(key).map(|key| (key.realm, key.id));
        for (family, key, value) in rows {
            match (family, value) {
                (Family::Meta, value) => self.put(family, key, value.unwrap_or_default())?,
                (Family::Claim, _) => claims.extend([key.to_vec()]),
                (Family::Account, value) => {
                    let touched = accounts.entry(owner(&key)?).or_default();
                    (touched.key, touched.account) = (Some(key), value);
                }
                (Family::Credential, value) if RowKind::Credentials.has_key(&key) => {
                    let touched = accounts.entry(owner(&key)?).or_default();
                    (touched.key, touched.credentials) = (Some(key), Some(value.unwrap_or_default()));
                }
                // An old event may be rewritten, without its reason.
                (Family::Change, Some(value))
                    if layout::decode_change_key(&key).is_some_and(|at| at.1 == index) =>
                {
                    let stored = envelope::decode(&value).map_err(damaged)?;
                    let (realm, event) = change::decode(stored.body)?;
                    let touched = accounts.entry((realm, event.account.clone())).or_default();
                    touched.events.push((event, stored.stamp.millis()));
                }
                _ => {}
            }
        }
        let mut kept = Vec::new();
        for ((realm, id), touched) in &accounts {
            let is_purged = touched
                .events
                .iter()
                .any(|(event, _)| event.kind == ChangeKind::Purged);
            // A successor may have given the number to another realm, whose slots differ.
            let is_same = |realm: &&SharedRealm| {
                touched
                    .key
                    .as_ref()
                    .is_none_or(|key| *key == account::key(&realm.value, id))
            };
            let Some(realm) = self.realms.get(realm).filter(is_same) else {
                continue;
            };
            self.store_life(realm, id, touched)?;
            if !is_purged {
                self.store_account(realm, id, touched)?;
                self.note_identifiers(realm, id, touched, &claims)?;
                kept.push((realm, id, touched));
            }
        }
        // This needs all merges of the entry.
        kept.into_iter()
            .try_for_each(|(realm, id, touched)| self.store_credentials(realm, id, touched))
    }

    fn store_life(&self, shared: &SharedRealm, id: &AccountId, touched: &Touched) -> Result<(), EngineError> {
        let realm = &shared.value;
        for event in &touched.events {
            match event.0.kind {
                // This cluster has not known all accounts of the restored state.
                ChangeKind::Created if self.fork < self.since => {
                    if self
                        .view()
                        .get(Family::Account, &account::key(realm, id))?
                        .is_some()
                        && let Some(last) = self.account(None, shared, id)?
                    {
                        let all = self.restrictions(realm, &last)?;
                        self.put_aside(realm, id, |aside| aside.before_creation = all)?;
                    }
                }
                ChangeKind::Created => {
                    self.put(Family::Claim, account::key(realm, id), Bytes::from_static(b"new"))?
                }
                // Its restrictions may now be those of an older account.
                ChangeKind::Merged => self.put(Family::Claim, account::key(realm, id), Bytes::new())?,
                ChangeKind::Undeleted => self.add_step(realm, id, Did::Undelete, vec![author(event)])?,
                // The end of a grace period is no one's decision.
                ChangeKind::Purged if event.0.request_id.is_none() => {}
                ChangeKind::DeletionRequested | ChangeKind::Purged => {
                    self.add_step(realm, id, Did::Erase, vec![author(event)])?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn store_account(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        touched: &Touched,
    ) -> Result<(), EngineError> {
        let is_changed = |field| touched.changing(field).next().is_some();
        // Without a survivor that was created later, all that it took over would count as revoked.
        let is_new_survivor = touched.has_merge() && self.account(None, realm, id)?.is_none();
        let is_needed = is_new_survivor || is_changed("restrictions") || is_changed("merged_into");
        let Some(row) = touched.account.clone().filter(|_| is_needed) else {
            return Ok(());
        };
        let before = self.account(None, realm, id)?;
        self.put(Family::Account, account::key(&realm.value, id), row)?;
        let Some(after) = self.account(None, realm, id)? else {
            return Ok(());
        };
        // The end of a restriction's time is no one's decision.
        let restricting = touched
            .changing("restrictions")
            .filter(|(event, _)| !is_merge(event) && event.request_id.is_some());
        let authors = Vec::from_iter(restricting.map(author));
        self.store_restrictions(realm, (before.as_ref(), &after), &authors, touched.has_merge())?;
        for event in touched.changing("merged_into") {
            // An import names no other account.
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
                    Did::Unmerge(survivor.clone()),
                    vec![author(event)],
                )?;
            } else {
                self.store_merge(&realm.value, (id, survivor), author(event))?;
            }
        }
        let row = Did::Write {
            restrictions: self.restrictions(&realm.value, &after)?,
            survivor: after.merge.map(|merge| merge.survivor),
        };
        self.add_step(&realm.value, id, row, Vec::new())
    }

    fn note_identifiers(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        touched: &Touched,
        claims: &BTreeSet<Claim>,
    ) -> Result<(), EngineError> {
        let changes = touched.changing("identifiers");
        let changes = Vec::from_iter(changes.filter(|(event, _)| event.kind != ChangeKind::Created));
        let Some(row) = touched.account.as_ref().filter(|_| !changes.is_empty()) else {
            return Ok(());
        };
        let decided = changes.into_iter().filter(|(event, _)| !is_merge(event));
        self.store_identifiers(realm, (id, row), claims, decided.map(author).collect())
    }

    fn store_merge(
        &self,
        realm: &Realm,
        (merged, survivor): (&AccountId, &AccountId),
        by: Author,
    ) -> Result<(), EngineError> {
        self.add_step(realm, merged, Did::Merge(survivor.clone()), vec![by])?;
        self.add_step(realm, survivor, Did::Absorb(merged.clone()), Vec::new())?;
        // Only accounts with a row here are compared, and sparing may give the survivor a ban.
        let key = account::key(realm, survivor);
        if self.view().get(Family::Account, &key)?.is_none()
            && let Some(row) = self.restored.get(Family::Account, &key)?
        {
            self.put(Family::Account, key, row)?;
        }
        Ok(())
    }

    fn is_merged_again(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        touched: &Touched,
    ) -> Result<bool, EngineError> {
        if !touched.has_merge() || self.fork >= self.since {
            return Ok(false);
        }
        let survivor = |view| {
            let merge = self.account(view, realm, id)?.and_then(|one| one.merge);
            Ok::<_, EngineError>(merge.map(|merge| merge.survivor))
        };
        let restored = survivor(Some(&self.restored))?;
        Ok(restored.is_some() && restored == survivor(None)?)
    }

    /// Notes the credentials about which the next row of this cluster says nothing.
    fn note_unseen(&self, realm: &SharedRealm, id: &AccountId) -> Result<(), EngineError> {
        let before = self.aside(&realm.value, id)?.unseen;
        let mut unseen = before.clone();
        unseen.retain(|(_, time)| *time > self.fork);
        if self.fork < self.since
            && let Some(mut restored) = self.credentials(Some(&self.restored), realm, id)?
        {
            let is_later = |one: &Credential| self.fork < one.create_time && one.create_time <= self.since;
            restored.retain(|one| is_later(one) && before.iter().all(|(id, _)| *id != one.id.to_string()));
            if !restored.is_empty() {
                let last = self.credentials(None, realm, id)?.unwrap_or_default();
                let intact = restored.iter().filter(|one| stays(one, &last));
                unseen.extend(intact.map(|one| (one.id.to_string(), one.create_time)));
            }
        }
        match unseen == before {
            true => Ok(()),
            false => self.put_aside(&realm.value, id, |aside| aside.unseen = unseen),
        }
    }

    /// The same for the credentials from merges that this cluster lacks.
    fn note_unmoved(&self, realm: &SharedRealm, id: &AccountId) -> Result<(), EngineError> {
        let mut parts = BTreeMap::new();
        for step in self.steps(&realm.value, id)? {
            if let Did::Absorb(part) = &step.did {
                *parts.entry(part.clone()).or_insert(false) |= self.has_happened(&step);
            }
        }
        if parts.is_empty() {
            return Ok(());
        }
        let before = self.aside(&realm.value, id)?.unmoved;
        let last = self.credentials(None, realm, id)?.unwrap_or_default();
        let is_intact = |one: &Credential| {
            before.contains(&one.id.to_string())
                || (stays(one, &last) && last.iter().any(|new| new.id == one.id))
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
        self.put_aside(&realm.value, id, |aside| aside.unmoved = unmoved)
    }

    fn store_credentials(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        touched: &Touched,
    ) -> Result<(), EngineError> {
        let key = account::key(&realm.value, id);
        // An account that leaves a merge without credentials gets no row. But the restore undoes
        // that merge too, and may give it some.
        let has_left = touched
            .changing("merged_into")
            .any(|(event, _)| event.kind == ChangeKind::MergeUndone);
        let row = match &touched.credentials {
            Some(row) => row.clone(),
            None if has_left && self.view().get(Family::Credential, &key)?.is_none() => Bytes::new(),
            None => return Ok(()),
        };
        // A realm's purge has deleted the row, or a successor has made a merge of the state again.
        if row.is_empty() && (touched.events.is_empty() || self.is_merged_again(realm, id, touched)?) {
            return Ok(());
        }
        self.note_unseen(realm, id)?;
        let is_first = self.log > 0 && self.aside(&realm.value, id)?.written_in != self.log;
        if is_first || touched.has_merge() {
            self.note_unmoved(realm, id)?;
        }
        if is_first && !touched.has_merge() {
            self.put_aside(&realm.value, id, |aside| aside.written_in = self.log)?;
        }
        if touched.events.is_empty() {
            // A login or a new data key has written the row.
            return self.put(Family::Credential, key, row);
        }
        let before = self.credentials(None, realm, id)?;
        self.put(Family::Credential, key, row)?;
        let (mut ids, mut used) = (BTreeSet::new(), Vec::new());
        if let Some((before, after)) = before.zip(self.credentials(None, realm, id)?) {
            // A successor's restore may have given the account these again.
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
            let uses = before.iter().map(|one| (one.id.to_string(), use_times(one)));
            used.extend(uses.filter(|(id, times)| ids.contains(id) && !times.is_empty()));
        }
        let authors = Vec::from_iter(touched.changing("credentials").map(author));
        if authors.is_empty() {
            return Ok(());
        }
        let did = Did::ChangeCredentials {
            ids: Vec::from_iter(ids),
            used,
            is_of_merge: touched.changing("credentials").all(|(event, _)| is_merge(event)),
        };
        self.add_step(&realm.value, id, did, authors)
    }
}

impl Sink for Trail {
    fn meta(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let view = self.view_with(Family::Meta, key)?;
        view.map_or(Ok(None), |view| view.get(Family::Meta, key))
    }

    async fn add(&mut self, index: u64, rows: Vec<SequencedRow>) -> Result<(), BackupError> {
        let has_keys = rows.iter().any(|(family, key, value)| {
            *family == Family::Meta && RowKind::Keys.has_key(key) && value.is_some()
        });
        self.index = index;
        self.store(index, rows)?;
        if has_keys {
            self.open_keys(&*self.view()).await?;
        }
        Ok(())
    }
}
