//! Turns the versions of an account's rows into changes of fields, one log entry at a time. An
//! entry has only the last version of each row, even if it has several events.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::{ItemKey, Kind, View, kind};
use holdfast_backup::Rows;
use holdfast_client::v1;
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountId, Inventory, Stamp};
use holdfast_wire::convert::accounts;

use crate::histories::{AccountRowKind, PRE_JOB_LOG_INDEX, RowHistory};
use crate::survey::{Event, JobScan, decode_event};
use crate::write::realm_placeholder_account;
use crate::{Change, Error, Field, Outcome, Value, field};

/// What one log entry did to an account.
#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) events: Vec<Event>,
    /// The changed fields, including those in which only a timestamp changed.
    pub(crate) changes: Vec<Change>,
    pub(crate) takes: Vec<Option<Stamp>>,
    pub(crate) has_use: bool,
    pub(crate) ends_sessions: bool,
}

pub(crate) struct Timeline<'s> {
    survey: &'s JobScan,
    history: Peekable<<RowHistory as IntoIterator>::IntoIter>,
    inventory: Inventory,
    sessions_ended_ms: u64,
    pub(crate) id: AccountId,
    /// The account's record after the entries read so far.
    pub(crate) account: Option<v1::Account>,
    pub(crate) fields: BTreeMap<Field, Value>,
}

impl<'s> Timeline<'s> {
    /// Begins with the state before the job.
    pub(crate) fn new(survey: &'s JobScan, (key, history): (Vec<u8>, RowHistory)) -> Result<Self, Error> {
        let id = schema::account::decode_key(&key)?.id;
        let mut timeline = Timeline {
            survey,
            history: history.into_iter().peekable(),
            inventory: Inventory::default(),
            sessions_ended_ms: 0,
            account: id.is_realm().then(realm_placeholder_account),
            id,
            fields: BTreeMap::new(),
        };
        timeline.read_entry(PRE_JOB_LOG_INDEX)?;
        Ok(timeline)
    }

    pub(crate) fn next_entry(&mut self) -> Result<Option<Entry>, Error> {
        let index = self.history.peek().map(|version| version.0);
        index.map(|index| self.read_entry(index)).transpose()
    }

    fn read_entry(&mut self, index: u64) -> Result<Entry, Error> {
        let (realm, mut entry) = (&self.survey.realm.value, Entry::default());
        let mut new: BTreeMap<Field, Option<Value>> = BTreeMap::new();
        let present = |(field, value)| (field, Some(value));
        while let Some((_, part, stored)) = self.history.next_if(|version| version.0 == index) {
            match part {
                AccountRowKind::Event(_) => entry.events.push(decode_event(&stored.unwrap_or_default())?.1),
                AccountRowKind::Take(stamp) => entry.takes.push(stamp),
                AccountRowKind::Use => entry.has_use = true,
                AccountRowKind::Account => {
                    let account = self.decode_row::<kind::Account>(&self.id, stored)?;
                    let ended_ms = account.as_ref().map_or(0, |account| account.sessions_ended_ms);
                    entry.ends_sessions =
                        std::mem::replace(&mut self.sessions_ended_ms, ended_ms) != ended_ms;
                    self.account = account.map(|account| accounts::to_message(&realm.id, account));
                    new.extend(
                        self.removed_fields(|field, _| {
                            !matches!(field, Field::Credential(_) | Field::Item(..))
                        }),
                    );
                    new.extend(
                        self.account
                            .clone()
                            .into_iter()
                            .flat_map(field::account_fields)
                            .map(present),
                    );
                }
                AccountRowKind::Credentials => {
                    let all = self
                        .decode_row::<kind::Credentials>(&self.id, stored)?
                        .unwrap_or_default();
                    new.extend(self.removed_fields(|field, _| matches!(field, Field::Credential(_))));
                    new.extend(field::credential_fields(realm, all).into_iter().map(present));
                }
                AccountRowKind::Inventory => {
                    let inventory = self
                        .decode_row::<kind::Inventory>(&self.id, stored)?
                        .unwrap_or_default();
                    // Deleting a collection writes no item rows. It only raises the collection's
                    // `floor` in the account's inventory row, which marks all older items as
                    // deleted.
                    if inventory
                        .collections
                        .values()
                        .any(|tally| tally.floor > self.inventory.revision)
                    {
                        new.extend(self.removed_fields(|field, value| match (field, value) {
                            (Field::Item(place, _), Value::Item(item)) => {
                                inventory.has_deleted(&place.collection, item)
                            }
                            _ => false,
                        }));
                    }
                    self.inventory = inventory;
                }
                AccountRowKind::Item(place) => {
                    let item = self.decode_row::<kind::Item>(&ItemKey::new(&self.id, &place), stored)?;
                    let item = item.filter(|item| !self.inventory.has_deleted(&place.collection, item));
                    new.insert(Field::for_item(realm, &place), item.map(Value::Item));
                }
            }
        }
        for (field, to) in new {
            if self.fields.get(&field) != to.as_ref() {
                let from = self.fields.remove(&field);
                self.fields.extend(to.clone().map(|to| (field.clone(), to)));
                entry.changes.push(Change {
                    outcome: Outcome::Done,
                    ..Change::planned(field, from, to)
                });
            }
        }
        Ok(Entry { index, ..entry })
    }

    fn removed_fields(
        &self,
        is_gone: impl Fn(&Field, &Value) -> bool,
    ) -> impl Iterator<Item = (Field, Option<Value>)> {
        let gone = self
            .fields
            .iter()
            .filter(move |(field, value)| is_gone(field, value));
        gone.map(|(field, _)| (field.clone(), None))
    }

    /// Decodes and decrypts a stored row as a node would.
    fn decode_row<K: Kind>(&self, key: &K::Key, stored: Option<Bytes>) -> Result<Option<K::Value>, Error> {
        let JobScan { realm, ring, .. } = self.survey;
        let mut rows = Rows::default();
        rows.set(
            &schema::key(&realm.value, &K::key(key.clone())).1,
            stored.as_deref(),
        );
        let view = RowView::new(Arc::new(rows), realm.clone()).with_decryption_keys(ring);
        Ok(view.get::<K>(key)?.map(|row| row.value))
    }
}
