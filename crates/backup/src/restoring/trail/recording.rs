//! Turns the rows of log entries into the trail.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_machine::{SequencedRow, envelope, layout};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::{account, change};
use holdfast_types::{AccountId, Credential, Family, Millis, Realm, RealmNumber, Restriction, RowKind};

use super::{
    Aside, Author, SharedRealm, Subject, Trail, damaged, distinct, has_same_secret, key_of, lasts_as_long,
    stays,
};
use crate::BackupError;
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
        let is_merge = |kind| matches!(kind, ChangeKind::Merged | ChangeKind::MergeUndone);
        self.events.iter().any(|(event, _)| is_merge(event.kind))
    }

    /// The authors of the events that name this field.
    fn authors(&self, field: &str) -> Vec<Author> {
        let events = self.events.iter();
        let events = events.filter(|(event, _)| event.fields.iter().any(|name| name == field));
        events.map(author).collect()
    }
}

fn author((event, time): &(ChangeEvent, Millis)) -> Author {
    Author {
        time: *time,
        caller: event.caller.as_ref().map(|caller| caller.as_str().to_owned()),
        actor: event.actor.actor.clone(),
    }
}

impl Trail {
    fn credit(
        &self,
        realm: &Realm,
        id: &AccountId,
        subject: &Subject<'_>,
        new: &[Author],
    ) -> Result<(), EngineError> {
        if new.is_empty() {
            return Ok(());
        }
        let all = distinct([&self.authors(realm, id, subject)?[..], new].concat());
        let json = serde_json::to_vec(&all).map_err(damaged)?;
        self.put(Family::Change, key_of(realm, id, subject), json.into())
    }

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
        let owner = |key: &[u8]| account::decode_key(key).map(|key| (key.realm, key.id));
        for (family, key, value) in rows {
            match (family, value) {
                (Family::Meta, value) => self.put(family, key, value.unwrap_or_default())?,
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
                self.store_credentials(realm, id, touched)?;
            }
        }
        Ok(())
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
                ChangeKind::Undeleted => self.store_undeletion(realm, id, author(event))?,
                // The end of a grace period is no one's decision.
                ChangeKind::Purged if event.0.request_id.is_none() => {}
                ChangeKind::DeletionRequested | ChangeKind::Purged => {
                    // If this actor is spared, the deletion that it has undone is in force.
                    let (by, undone) = (author(event), self.aside(realm, id)?.undone);
                    let others = undone
                        .filter(|(actor, _)| *actor == by.actor)
                        .map(|(_, others)| others);
                    self.credit(
                        realm,
                        id,
                        &Subject::Erasure,
                        &[others.unwrap_or_default(), vec![by]].concat(),
                    )?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn store_undeletion(&self, realm: &Realm, id: &AccountId, by: Author) -> Result<(), EngineError> {
        let mut others = self.authors(realm, id, &Subject::Erasure)?;
        if others.is_empty() {
            // The restored state has the deletion.
            let (time, caller, actor) = (self.since, None, String::new());
            others.push(Author { time, caller, actor });
        }
        others.retain(|one| one.actor != by.actor || one.caller.is_none());
        let undone = (!others.is_empty()).then(|| (by.actor.clone(), others));
        self.put_aside(realm, id, |aside| aside.undone = undone)?;
        for subject in [Subject::Erasure, Subject::Undeletion] {
            self.put(
                Family::Change,
                key_of(realm, id, &subject),
                Bytes::from_static(b"[]"),
            )?;
        }
        self.credit(realm, id, &Subject::Undeletion, &[by])
    }

    fn store_account(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        touched: &Touched,
    ) -> Result<(), EngineError> {
        let (restricting, merging) = (touched.authors("restrictions"), touched.authors("merged_into"));
        let Some(row) = touched
            .account
            .clone()
            .filter(|_| restricting.len() + merging.len() > 0)
        else {
            return Ok(());
        };
        let restrictions = || -> Result<Option<Vec<Restriction>>, EngineError> {
            Ok(self.account(None, realm, id)?.map(|one| one.restrictions))
        };
        let before = restrictions()?;
        self.put(Family::Account, account::key(&realm.value, id), row)?;
        // A plan lacks the restored account, so it goes by what the restriction says of itself.
        let is_new = |one: &&Restriction| match &before {
            Some(before) => !before.contains(one),
            None => {
                one.create_time >= self.since
                    || restricting.iter().any(|by| by.actor == one.actor)
                    || touched.has_merge()
            }
        };
        let after = restrictions()?.unwrap_or_default();
        for new in after.iter().filter(is_new) {
            self.credit(&realm.value, id, &Subject::Restriction(&new.code), &restricting)?;
        }
        if let Some(by) = restricting.last().filter(|_| !touched.has_merge()) {
            for old in before
                .iter()
                .flatten()
                .filter(|old| old.stands_at(by.time))
                .filter(|old| !after.contains(old))
            {
                if !lasts_as_long(&after, old) {
                    self.credit(&realm.value, id, &Subject::Lift(&old.code), &restricting)?;
                }
                self.put_aside(&realm.value, id, |aside| {
                    aside
                        .lifted
                        .retain(|one| one.code != old.code || old.actor == by.actor);
                    if aside.lifted.iter().all(|one| one.code != old.code) {
                        aside.lifted.push(old.clone());
                    }
                })?;
            }
        }
        self.credit(&realm.value, id, &Subject::Merge, &merging)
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

    fn store_credentials(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
        touched: &Touched,
    ) -> Result<(), EngineError> {
        let Some(row) = touched.credentials.clone() else {
            return Ok(());
        };
        let key = account::key(&realm.value, id);
        // A realm's purge has deleted the row, or a successor has made a merge of the state again.
        if row.is_empty() && (touched.events.is_empty() || self.is_merged_again(realm, id, touched)?) {
            return Ok(());
        }
        self.note_unseen(realm, id)?;
        if touched.events.is_empty() {
            // A login or a new data key has written the row.
            return self.put(Family::Credential, key, row);
        }
        let authors = touched.authors("credentials");
        let before = self.credentials(None, realm, id)?;
        self.put(Family::Credential, key, row)?;
        if let Some((before, after)) = before.zip(self.credentials(None, realm, id)?) {
            for (these, others) in [(&before, &after), (&after, &before)] {
                for one in these {
                    if !others
                        .iter()
                        .any(|other| other.id == one.id && has_same_secret(one, other))
                    {
                        self.credit(&realm.value, id, &Subject::Credential(one.id), &authors)?;
                    }
                }
            }
        }
        self.credit(&realm.value, id, &Subject::Credentials, &authors)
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
        self.store(index, rows)?;
        if has_keys {
            self.open_keys(&*self.view()).await?;
        }
        Ok(())
    }
}
