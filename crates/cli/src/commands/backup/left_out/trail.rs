//! What later log entries have done to accounts. It is kept in a temporary store, so the memory
//! does not grow with the log.
//!
//! | family | content |
//! |---|---|
//! | meta, account, credential | the last version of a row; empty if it was deleted |
//! | change | who has changed a [`Subject`] of an account |
//!
//! A purge is left out, because an account that is spared still needs its ban.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use holdfast_accounts::{ChangeEvent, ChangeKind, Kind, Versioned, View as _, kind};
use holdfast_keys::{Keyring, RootKeys};
use holdfast_machine::{SequencedRow, envelope, layout};
use holdfast_storage::engine::{Batch, Engine, EngineError, View};
use holdfast_storage::schema::{self, RowView, account, change, keys, realm};
use holdfast_types::{
    Account, AccountId, Credential, CredentialId, CredentialValue, Family, Millis, Realm, RealmNumber,
    Restriction, RowKind,
};
use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::commands::backup::erasures::unreadable;
use crate::commands::backup::with_advice;
use crate::terminal::exit::Failure;

pub(super) type SharedRealm = Arc<Versioned<Realm>>;

/// Who has made a change, and when.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Author {
    pub(super) time: Millis,
    /// `None`: releases before 0.3.0 did not store it.
    pub(super) caller: Option<String>,
    pub(super) actor: String,
}

/// A part of an account.
pub(super) enum Subject<'s> {
    Restriction(&'s str),
    Credential(CredentialId),
    /// Any of them. This is known even if they cannot be opened.
    Credentials,
    Merge,
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Restriction(code) => write!(f, "/restriction/{code}"),
            Subject::Credential(id) => write!(f, "/credential/{id}"),
            Subject::Credentials => f.write_str("/credentials"),
            Subject::Merge => f.write_str("/merge"),
        }
    }
}

/// What one entry has about one account. It has only the last version of each row.
#[derive(Default)]
struct Touched {
    account: Option<Bytes>,
    /// Empty: deleted.
    credentials: Option<Bytes>,
    events: Vec<(ChangeEvent, Millis)>,
}

impl Touched {
    /// The authors of the events that name this field.
    fn authors(&self, field: &str) -> Vec<Author> {
        let events = self.events.iter();
        let events = events.filter(|(event, _)| event.fields.iter().any(|name| name == field));
        let author = |(event, time): &(ChangeEvent, Millis)| Author {
            time: *time,
            caller: event.caller.as_ref().map(|caller| caller.as_str().to_owned()),
            actor: event.actor.actor.clone(),
        };
        events.map(author).collect()
    }
}

pub(super) struct Trail {
    engine: Arc<dyn Engine>,
    /// The state that the entries follow.
    restored: Arc<dyn View>,
    /// Its realms. Later ones have no restored account.
    pub(super) realms: BTreeMap<RealmNumber, SharedRealm>,
    root: Option<RootKeys>,
    ring: Arc<Keyring>,
    /// Why a data key did not open.
    key_error: Option<String>,
}

impl Trail {
    /// `engine` must be empty.
    pub(super) async fn new(
        engine: Arc<dyn Engine>,
        restored: Arc<dyn View>,
        root: Option<RootKeys>,
    ) -> Result<Self, Failure> {
        let realms = realm::all(&*restored).map(|one| one.map(|one| (one.value.number, Arc::new(one))));
        let mut trail = Trail {
            realms: realms.collect::<Result<_, _>>().map_err(unreadable)?,
            engine,
            restored: restored.clone(),
            root,
            ring: Arc::default(),
            key_error: None,
        };
        trail.open_keys(&*restored).await?;
        Ok(trail)
    }

    /// Adds the data keys that the root keys open. A later one may need another root key.
    async fn open_keys(&mut self, view: &dyn View) -> Result<(), Failure> {
        let Some(root) = &self.root else { return Ok(()) };
        let stored = keys::read(view).map_err(unreadable)?.value;
        for key in stored.proposed.iter().chain(&stored.keys) {
            match root.unwrap(&[key.to_wrapped()]).await {
                Ok(opened) => opened
                    .into_iter()
                    .for_each(|one| self.ring.insert(key.key_id(), one)),
                Err(error) => self.key_error = Some(error.to_string()),
            }
        }
        Ok(())
    }

    pub(super) fn why_sealed(&self) -> &str {
        let otherwise = "the configuration lacks their root key";
        self.key_error.as_deref().unwrap_or(otherwise)
    }

    /// The rows that were written later.
    pub(super) fn view(&self) -> Arc<dyn View> {
        self.engine.view().into()
    }

    /// The view with the last version of a row. `None`: it was deleted.
    fn view_with(&self, family: Family, key: &[u8]) -> Result<Option<Arc<dyn View>>, EngineError> {
        let later = self.view();
        Ok(match later.get(family, key)? {
            Some(value) => (!value.is_empty()).then_some(later),
            None => Some(self.restored.clone()),
        })
    }

    pub(super) fn meta(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let view = self.view_with(Family::Meta, key)?;
        view.map_or(Ok(None), |view| view.get(Family::Meta, key))
    }

    /// A row of an account in this view, or else its last version.
    fn row<K: Kind<Key = AccountId>>(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<K::Value>, EngineError> {
        let (family, key) = schema::key(&realm.value, &K::key(id.clone()));
        let view = match view {
            Some(view) => Some(view.clone()),
            None => self.view_with(family, &key)?,
        };
        let Some(view) = view else { return Ok(None) };
        let rows = RowView::new(view, realm.clone()).opening(&self.ring);
        Ok(rows.get::<K>(id)?.map(|row| row.value))
    }

    /// An account in this view, or else as its restrictions or its merge were last changed.
    pub(super) fn account(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Account>, EngineError> {
        self.row::<kind::Account>(view, realm, id)
    }

    /// The credentials in this view, or else the last ones. `None`: their key is not open.
    pub(super) fn credentials(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Vec<Credential>>, EngineError> {
        match self.row::<kind::Credentials>(view, realm, id) {
            Err(EngineError::Locked { .. }) => Ok(None),
            read => Ok(Some(read?.unwrap_or_default())),
        }
    }

    /// All who have changed a subject, each once, in the order of their last changes.
    pub(super) fn authors(
        &self,
        realm: &Realm,
        id: &AccountId,
        subject: &Subject<'_>,
    ) -> Result<Vec<Author>, EngineError> {
        let stored = self.view().get(Family::Change, &key_of(realm, id, subject))?;
        stored.map_or(Ok(Vec::new()), |json| {
            serde_json::from_slice(&json).map_err(damaged)
        })
    }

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

    fn put(&self, family: Family, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        batch.put(family, key, value);
        self.engine.write(batch).map(drop)
    }

    /// Takes the rows that the entry at `index` has written.
    pub(super) async fn add(&mut self, index: u64, rows: Vec<SequencedRow>) -> Result<(), Failure> {
        let has_keys = rows.iter().any(|(family, key, value)| {
            *family == Family::Meta && RowKind::Keys.has_key(key) && value.is_some()
        });
        self.store(index, rows)
            .map_err(|error| with_advice(unreadable(error)))?;
        if has_keys {
            self.open_keys(&*self.view()).await?;
        }
        Ok(())
    }

    fn store(&self, index: u64, rows: Vec<SequencedRow>) -> Result<(), EngineError> {
        let mut accounts: BTreeMap<(RealmNumber, AccountId), Touched> = BTreeMap::new();
        let owner = |key: &[u8]| account::decode_key(key).map(|key| (key.realm, key.id));
        for (family, key, value) in rows {
            match (family, value) {
                (Family::Meta, value) => self.put(family, key, value.unwrap_or_default())?,
                (Family::Account, value) => accounts.entry(owner(&key)?).or_default().account = value,
                (Family::Credential, value) if RowKind::Credentials.has_key(&key) => {
                    accounts.entry(owner(&key)?).or_default().credentials = Some(value.unwrap_or_default());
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
            if let Some(realm) = self.realms.get(realm).filter(|_| !is_purged) {
                self.store_account(realm, id, touched)?;
                self.store_credentials(realm, id, touched)?;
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
        let (restricting, merging) = (touched.authors("restrictions"), touched.authors("merged_into"));
        let Some(row) = touched
            .account
            .clone()
            .filter(|_| restricting.len() + merging.len() > 0)
        else {
            return Ok(());
        };
        let restrictions = || -> Result<Vec<Restriction>, EngineError> {
            Ok(self
                .account(None, realm, id)?
                .map(|one| one.restrictions)
                .unwrap_or_default())
        };
        let before = restrictions()?;
        self.put(Family::Account, account::key(&realm.value, id), row)?;
        for new in restrictions()?.iter().filter(|one| !before.contains(one)) {
            self.credit(&realm.value, id, &Subject::Restriction(&new.code), &restricting)?;
        }
        self.credit(&realm.value, id, &Subject::Merge, &merging)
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
        if touched.events.is_empty() {
            // A login or a new data key has written the row, or a realm's purge has deleted it.
            return match row.is_empty() {
                true => Ok(()),
                false => self.put(Family::Credential, key, row),
            };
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

fn key_of(realm: &Realm, id: &AccountId, subject: &Subject<'_>) -> Bytes {
    [&account::key(realm, id)[..], subject.to_string().as_bytes()]
        .concat()
        .into()
}

fn damaged(error: impl fmt::Display) -> EngineError {
    let message = error.to_string();
    EngineError::Damaged { message }
}

/// The last change of each caller and actor, oldest first.
pub(super) fn distinct(mut all: Vec<Author>) -> Vec<Author> {
    all.sort_by_key(|one| one.time);
    let last = all
        .into_iter()
        .map(|one| ((one.caller.clone(), one.actor.clone()), one));
    let mut all: Vec<Author> = BTreeMap::from_iter(last).into_values().collect();
    all.sort_by_key(|one| one.time);
    all
}

/// Whether the same secret opens both, however far it is used up.
pub(super) fn has_same_secret(one: &Credential, other: &Credential) -> bool {
    use CredentialValue::{Passkey, RecoveryCodes, Totp};
    match (&one.value, &other.value) {
        (Passkey(one), Passkey(other)) => one.raw_id == other.raw_id && one.public_key == other.public_key,
        (Totp(one), Totp(other)) => one.secret == other.secret,
        (RecoveryCodes(one), RecoveryCodes(other)) => one
            .iter()
            .map(|code| &code.hash)
            .eq(other.iter().map(|code| &code.hash)),
        (one, other) => one == other,
    }
}
