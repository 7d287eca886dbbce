//! The first scan of the log: finds the accounts that a job changed, and which of their rows are
//! needed. It reads the whole log and unwraps the data keys, so a damaged log or a wrong key fails
//! before any write.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::{ChangeEvent, ChangeKind, Versioned};
use holdfast_backup::{Rows, row_key_prefix};
use holdfast_keys::Keyring;
use holdfast_machine::{SequencedRow, envelope, layout};
use holdfast_storage::schema::{account, change, keys, realm};
use holdfast_types::{
    AccountId, Corrections, Family, ItemPlace, Millis, Realm, RealmNumber, RequestId, RowKind,
};

use crate::Error;
use crate::archive::Archive;
use crate::sets::DisjointSets;
use crate::ties::RevertDependencies;

pub(crate) type Event = Versioned<ChangeEvent>;

/// A filter that selects the changes of a job. All fields that are set must match.
#[derive(Debug, Clone, Default)]
pub struct Job {
    /// The actor in the context of the job's requests.
    pub actor: Option<String>,
    /// The caller that sent the requests.
    pub caller: Option<String>,
    /// The ID of the import that made the changes.
    pub import: Option<RequestId>,
    /// Only these accounts. Empty: all.
    pub accounts: BTreeSet<AccountId>,
    /// Only changes at or after this time.
    pub since: Millis,
    /// Only changes before this time.
    pub until: Option<Millis>,
    /// The clock corrections that convert log timestamps to wall-clock times. They are read from
    /// the archived log.
    pub corrections: Corrections,
}

impl Job {
    pub(crate) fn matches(&self, event: &Event) -> bool {
        let (time, event) = (self.corrections.time_of(event.stamp), &event.value);
        let is =
            |wanted: &Option<String>, found: Option<&str>| wanted.is_none() || wanted.as_deref() == found;
        time >= self.since
            && self.until.is_none_or(|until| time < until)
            && is(&self.actor, Some(&event.actor.actor))
            && is(&self.caller, event.caller.as_ref().map(|caller| caller.as_str()))
            && (self.import.is_none() || self.import == event.actor.import)
            && (self.accounts.is_empty() || self.accounts.contains(&event.account))
    }
}

pub(crate) fn decode_event(value: &Bytes) -> Result<(RealmNumber, Event), Error> {
    let envelope::Envelope { stamp, body, .. } = envelope::decode(value).map_err(Error::damaged)?;
    let (realm, value) = change::decode(body)?;
    Ok((realm, Event { value, stamp }))
}

/// Decodes the change event in `row`, if the log entry at `index` created it. Returns `None` for an
/// older event that the entry only rewrites.
pub(crate) fn decode_new_event(
    realm: RealmNumber,
    index: u64,
    row: &SequencedRow,
) -> Result<Option<Event>, Error> {
    let (Family::Change, key, Some(value)) = row else {
        return Ok(None);
    };
    if layout::decode_change_key(key).is_none_or(|(_, at, _)| at != index) {
        return Ok(None);
    }
    let (of, event) = decode_event(value)?;
    Ok((of == realm).then_some(event))
}

/// The hash of an account's key, and the key's four-byte prefix (placement and hash slot).
pub(crate) type HashedAccountKey = (u64, [u8; 4]);

/// The rows that must be read from the backups.
#[derive(Default)]
pub(crate) struct BackupRowsToRead {
    /// Hashes of the account keys, to save memory. A collision only causes a needless read.
    accounts: HashSet<u64>,
    hasher: RandomState,
    /// The key prefixes (placement and hash slot) of the accounts. They select the parts of the
    /// backup to read.
    pub(crate) slots: BTreeSet<[u8; 4]>,
    /// The sets of accounts whose changes must be reverted together, by key hash. All accounts of a
    /// set are read in the same scan.
    groups: DisjointSets,
    /// The key prefixes (placement and hash slot) of the accounts in `groups`.
    pub(crate) grouped_slots: BTreeSet<[u8; 4]>,
    pub(crate) credentials: bool,
    pub(crate) collections: BTreeSet<String>,
    /// The realm's own items that the job changed. Only these are read, because the realm may have
    /// millions. An empty key stands for a whole collection.
    pub(crate) realm_items: HashSet<ItemPlace>,
    /// Whether logins must be read, to detect that an account created by the job is in use.
    pub(crate) needs_logins: bool,
    /// The log index of the job's first change.
    pub(crate) first: Option<u64>,
}

impl BackupRowsToRead {
    pub(crate) fn account_count(&self) -> u64 {
        self.accounts.len() as u64
    }

    pub(crate) fn has_account(&self, account_key: &[u8]) -> bool {
        self.accounts.contains(&self.hasher.hash_one(account_key))
    }

    pub(crate) fn hashed_account_key(&self, account_key: &[u8]) -> HashedAccountKey {
        (
            self.hasher.hash_one(account_key),
            row_key_prefix(Family::Account, account_key).1,
        )
    }

    pub(crate) fn add(&mut self, realm: &Realm, id: &AccountId) {
        let (hash, slot) = self.hashed_account_key(&account::key(realm, id));
        self.accounts.insert(hash);
        self.slots.insert(slot);
    }

    /// Records that the changes of two accounts must be reverted together.
    pub(crate) fn revert_together(&mut self, one: HashedAccountKey, other: HashedAccountKey) {
        if one != other {
            self.groups.join(one.0, other.0);
            self.grouped_slots.extend([one.1, other.1]);
        }
    }

    /// The number of the set of accounts that are reverted together with this one. `None` if the
    /// account is reverted alone.
    pub(crate) fn account_group_number(&self, account_key: &[u8]) -> Option<u64> {
        let hash = self.hasher.hash_one(account_key);
        (!self.groups.is_singleton(hash)).then(|| self.groups.root(hash))
    }

    fn add_event(&mut self, realm: &Realm, index: u64, event: ChangeEvent) {
        self.add(realm, &event.account);
        self.first.get_or_insert(index);
        match event.kind {
            ChangeKind::Created => self.needs_logins = true,
            ChangeKind::Purged | ChangeKind::Merged | ChangeKind::MergeUndone => {}
            _ => self.credentials |= event.fields.iter().any(|name| name == "credentials"),
        }
        if event.account.is_realm() {
            self.realm_items
                .extend(event.items.iter().map(|item| item.place.clone()));
        }
        self.collections
            .extend(event.items.into_iter().map(|item| item.place.collection));
    }
}

/// Which collections were secret or had no change feed in earlier versions of the realm.
#[derive(Default)]
struct CollectionHistory {
    secret: BTreeSet<String>,
    collections_without_feed: BTreeSet<String>,
}

impl CollectionHistory {
    /// Records one version of the realm. Versions must be passed in log order.
    fn add_realm_version(&mut self, job: &Job, realm: Option<Versioned<Realm>>) {
        let Some(Versioned { value, stamp }) = realm else {
            return;
        };
        let time = job.corrections.time_of(stamp);
        if time < job.since {
            self.collections_without_feed.clear();
        }
        for (name, rules) in &value.config.collections {
            if rules.is_secret() || rules.may_have_tokens() {
                self.secret.insert(name.clone());
            }
            if !rules.feed && !rules.sessions && job.until.is_none_or(|until| time < until) {
                self.collections_without_feed.insert(name.clone());
            }
        }
    }
}

pub(crate) struct JobScan {
    /// The collections that had no change feed at some time during the job.
    pub(crate) collections_without_feed: BTreeSet<String>,
    /// The current realm, except that every collection that was ever secret is marked as secret.
    pub(crate) realm: Arc<Versioned<Realm>>,
    pub(crate) wanted: BackupRowsToRead,
    pub(crate) ties: RevertDependencies,
    pub(crate) ring: Arc<Keyring>,
}

impl JobScan {
    /// Scans the log for the job's changes. With `include_encrypted`, credentials and items are
    /// read too, if the job changed any.
    pub(crate) async fn scan_log(
        archive: &Archive,
        job: &Job,
        include_encrypted: bool,
    ) -> Result<Self, Error> {
        let (mut wanted, mut wrapped, mut found) = (BackupRowsToRead::default(), BTreeMap::new(), None);
        let mut note_keys = |meta: &Rows| {
            let stored = keys::read(meta)?.value.keys;
            wrapped.extend(stored.iter().map(|key| (key.key_id(), key.to_wrapped())));
            Ok::<_, Error>(())
        };
        let realm_in =
            |meta: &Rows| realm::read(meta, archive.realm)?.ok_or_else(Error::diverged_history_error);
        note_keys(&archive.meta)?;
        let (mut past, realm_key) = (CollectionHistory::default(), realm::key(archive.realm));
        past.add_realm_version(job, realm::read(&archive.meta, archive.realm)?);
        let mut ties = RevertDependencies::default();
        let replay = archive.replay(|index, rows, meta| {
            let mut events = Vec::new();
            for row in rows {
                if row.0 == Family::Meta && RowKind::Keys.has_key(&row.1) {
                    note_keys(meta)?;
                }
                if row.0 == Family::Meta && row.1 == realm_key {
                    past.add_realm_version(job, realm::read(meta, archive.realm)?);
                }
                events.extend(decode_new_event(archive.realm, index, row)?);
            }
            if events.iter().any(|event| job.matches(event)) {
                let realm = match &found {
                    Some(realm) => realm,
                    None => &*found.insert(realm_in(meta)?.value),
                };
                ties.record_atomic_requests((realm, job), &events, rows, &mut wanted)?;
                for event in events.into_iter().filter(|event| job.matches(event)) {
                    wanted.add_event(realm, index, event.value);
                }
            }
            Ok(())
        });
        let (meta, state) = replay.await?;
        archive.check_preconditions(&meta, &state).await?;
        if !include_encrypted {
            (wanted.credentials, wanted.collections) = (false, BTreeSet::new());
        }
        wrapped.remove(&keys::RECEIPT_KEY_ID);
        wrapped.retain(|_, _| wanted.credentials || !wanted.collections.is_empty());
        let ring = Arc::new(Keyring::default());
        for (id, key) in wrapped {
            let root = archive.backups.root.as_ref();
            let root = root.ok_or_else(|| Error::Sealed(key.root_key.clone()))?;
            for key in root.unwrap(&[key]).await? {
                ring.insert(id, key);
            }
        }
        let mut realm = realm_in(&meta)?;
        for (name, rules) in &mut realm.value.config.collections {
            if past.secret.contains(name) {
                rules.secret = Some(true);
            }
        }
        Ok(JobScan {
            collections_without_feed: past.collections_without_feed,
            realm: Arc::new(realm),
            wanted,
            ties,
            ring,
        })
    }
}
