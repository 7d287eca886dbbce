//! What the log entries after the restored state have done to each account. The history is kept in
//! the [`Tables`] of a temporary store, so memory use does not grow with the log.
//!
//! The rows of a purge are not recorded, because an account whose purge is spared must keep its
//! ban.

mod group_state;
mod guessed_start;
mod identifiers;
mod merge_group;
mod recording;
mod restrictions;
mod steps;
mod stored_start;
mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use holdfast_accounts::{Kind, Versioned, View as _, kind};
use holdfast_backup::BackupError;
use holdfast_keys::{Keyring, RootKeys};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::keys::{self, WrappedKey};
use holdfast_storage::schema::{self, RowView, realm};
use holdfast_types::{
    Account, AccountId, Credential, CredentialValue, Millis, Realm, RealmNumber, Restriction,
};
use serde::{Deserialize, Serialize};

pub(crate) use self::group_state::MergeGroupState;
use self::identifiers::ClaimRowKey;
pub(crate) use self::identifiers::claim_key;
pub(crate) use self::merge_group::MergeGroup;
pub(crate) use self::steps::{Action, Step};
pub use self::tables::ScratchStore;
use self::tables::Tables;
pub(crate) use self::tables::{AccountRowKey, LedgerEvent};

pub(crate) type SharedRealm = Arc<Versioned<Realm>>;

/// Who has made a change, and when.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Author {
    /// The log clock at the change.
    pub time: Millis,
    /// The caller's name. `None`: releases before 0.3.0 did not store it.
    pub caller: Option<String>,
    /// The actor that the caller named. It may be empty.
    pub actor: String,
}

/// Facts about an account that the latest versions of its rows do not show.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct AccountNotes {
    /// The log number of the successor cluster that last wrote the account's credentials, other
    /// than in a merge. `0`: no successor did.
    written_in: usize,
    /// The restrictions that the account had before a successor cluster reused its ID.
    before_creation: Vec<Restriction>,
    /// Credentials of the restored state that a successor cluster never had, each with its creation
    /// time. The account's latest row lacks them, but they were not revoked.
    pub(crate) unseen: Vec<(String, Millis)>,
    /// Valid credentials of merged accounts. The survivor's latest row lacks them only because it
    /// was written by a successor cluster that never had the merge.
    unmoved: Vec<String>,
}

/// The log entry up to which a successor cluster was restored from its predecessor.
#[derive(Clone, Copy)]
pub(crate) struct RestorePoint {
    /// Which cluster's log contains the entry: `0` for the old cluster, then `1`, `2`, … for its
    /// successors.
    pub(crate) log: usize,
    pub(crate) index: u64,
}

pub(crate) struct AccountHistory {
    pub(crate) tables: Tables,
    /// The restored state, which the log entries follow. When only a plan is written, it has only
    /// the meta column family.
    restored: Arc<dyn View>,
    /// The time of the restored state.
    since: Millis,
    /// The realms of the restored state. Realms that were created later contain no restored
    /// accounts.
    pub(crate) realms: BTreeMap<RealmNumber, SharedRealm>,
    root: Option<RootKeys>,
    /// When the cluster whose log is being read diverged from the restored state.
    pub(crate) fork: Millis,
    /// The number of the log that is being read. All logs but the first are those of successors.
    pub(crate) log: usize,
    /// The index of the log entry that is being read.
    index: u64,
    /// For each successor cluster, the log entry that it was restored to. `None`: that entry is not
    /// after the restored state.
    pub(crate) starts: Vec<Option<RestorePoint>>,
    /// How many successor clusters, counted from the oldest, have an initial restrictions record
    /// (the stored restrictions that the cluster began with).
    pub(crate) stored_starts: usize,
    /// The successor clusters whose restore read a possibly incomplete log archive: the successor's
    /// log number, and where that archive ended.
    open_ends: Vec<(usize, stored_start::IncompleteLogEnd)>,
    steps_added: AtomicU64,
    /// Each set of data keys, the newest last. A successor may reuse a key's id for a different
    /// key.
    rings: Vec<(Vec<WrappedKey>, Arc<Keyring>)>,
    /// Why a data key could not be unwrapped.
    key_error: Option<String>,
}

impl AccountHistory {
    pub(crate) async fn new(
        scratch: ScratchStore,
        restored: Arc<dyn View>,
        since: Millis,
        root: Option<RootKeys>,
    ) -> Result<Self, BackupError> {
        let realms = realm::all(&*restored).map(|one| one.map(|one| (one.value.number, Arc::new(one))));
        let mut history = AccountHistory {
            realms: realms.collect::<Result<_, _>>()?,
            tables: Tables::new(scratch),
            since,
            restored: restored.clone(),
            root,
            fork: since,
            log: 0,
            index: 0,
            starts: Vec::new(),
            stored_starts: 0,
            open_ends: Vec::new(),
            steps_added: AtomicU64::new(0),
            rings: vec![Default::default()],
            key_error: None,
        };
        history.unwrap_data_keys(&*restored).await?;
        Ok(history)
    }

    /// Unwraps the data keys in `view` with the root keys, and keeps them for decryption. Keys that
    /// fail to unwrap are skipped, because a later data key may need another root key.
    pub(crate) async fn unwrap_data_keys(&mut self, view: &dyn View) -> Result<(), BackupError> {
        let Some(root) = &self.root else { return Ok(()) };
        let stored = keys::read(view)?.value;
        let (wrapped, ring) = ([stored.proposed, stored.keys].concat(), Keyring::default());
        if self.rings.iter().any(|(known, _)| *known == wrapped) {
            return Ok(());
        }
        for key in &wrapped {
            match root.unwrap(&[key.to_wrapped()]).await {
                Ok(opened) => opened.into_iter().for_each(|one| ring.insert(key.key_id(), one)),
                Err(error) => self.key_error = Some(error.to_string()),
            }
        }
        self.rings.push((wrapped, Arc::new(ring)));
        Ok(())
    }

    pub(crate) fn decryption_failure_reason(&self) -> &str {
        let otherwise = match self.root {
            Some(_) => "neither the restored state nor the archived log has their data key",
            None => "the configuration lacks their root key",
        };
        self.key_error.as_deref().unwrap_or(otherwise)
    }

    /// A row of an account in `view`, or its last version if `view` is `None`.
    fn read_row<K: Kind<Key = AccountId>>(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<K::Value>, EngineError> {
        let (family, key) = schema::key(&realm.value, &K::key(id.clone()));
        let view = match view {
            Some(view) => Some(view.clone()),
            None => self.tables.view_with_latest_row(&self.restored, family, &key)?,
        };
        let Some(view) = view else { return Ok(None) };
        let mut read = Ok(None);
        for (_, ring) in self.rings.iter().rev() {
            read = RowView::new(view.clone(), realm.clone())
                .with_decryption_keys(ring)
                .get::<K>(id);
            if !is_decryption_failure(&read) {
                break;
            }
        }
        Ok(read?.map(|row| row.value))
    }

    /// Like [`Self::read_row`], for an encrypted row. `None`: its data key is not available.
    fn decrypted_row<K: Kind<Key = AccountId, Value: Default>>(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<K::Value>, EngineError> {
        match self.read_row::<K>(view, realm, id) {
            read if is_decryption_failure(&read) => Ok(None),
            read => Ok(Some(read?.unwrap_or_default())),
        }
    }

    /// Reads an account from `view`. If `view` is `None`, returns the account as of the last change
    /// to its restrictions or its merge.
    pub(crate) fn account(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Account>, EngineError> {
        self.read_row::<kind::Account>(view, realm, id)
    }

    /// Follows the merges of an account. Returns the last survivor, or the account itself, and the
    /// IDs of all accounts on the way.
    pub(crate) fn follow_merges(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<(Account, Vec<AccountId>)>, EngineError> {
        let (mut last, mut holders, mut next) = (None, Vec::new(), Some(id.clone()));
        // Merges can form a cycle only if the log has a gap.
        while let Some(id) = next.take().filter(|id| !holders.contains(id)) {
            if let Some(found) = self.account(view, realm, &id)? {
                next = found.merge.as_ref().map(|merge| merge.survivor.clone());
                last = Some(found);
                holders.push(id);
            }
        }
        Ok(last.map(|last| (last, holders)))
    }

    /// Reads an account's credentials from `view`, or their latest version if `view` is `None`.
    /// Returns `None` if they cannot be decrypted.
    pub(crate) fn credentials(
        &self,
        view: Option<&Arc<dyn View>>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Vec<Credential>>, EngineError> {
        self.decrypted_row::<kind::Credentials>(view, realm, id)
    }

    /// The final restrictions of an account. `last` is its last version.
    fn final_restrictions(&self, realm: &Realm, last: &Account) -> Result<Vec<Restriction>, EngineError> {
        let mut all = last.restrictions.clone();
        add_stricter_restrictions(&mut all, &self.notes(realm, &last.id)?.before_creation);
        Ok(all)
    }

    pub(crate) fn restrictions_in_view(
        &self,
        view: &Arc<dyn View>,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Vec<Restriction>, EngineError> {
        let account = self.account(Some(view), realm, id)?;
        Ok(account.map_or(Vec::new(), |one| one.restrictions))
    }

    pub(crate) fn notes(&self, realm: &Realm, id: &AccountId) -> Result<AccountNotes, EngineError> {
        let stored = self.tables.notes().get(&AccountRowKey::of(realm, id))?;
        Ok(stored.unwrap_or_default())
    }

    /// The credentials of these accounts that are still valid, but that a successor cluster lacks
    /// because it never had their merge. See [`AccountNotes::unmoved`].
    pub(crate) fn credentials_left_by_unapplied_merges(
        &self,
        realm: &Realm,
        ids: &[&AccountId],
    ) -> Result<Vec<String>, EngineError> {
        let mut all = Vec::new();
        for id in ids {
            all.extend(self.notes(realm, id)?.unmoved);
        }
        Ok(all)
    }

    /// The credentials that a merge in `view` has moved from `merged` to `survivor`. `None`: they
    /// are unknown, because the merge is final or the data key is not available.
    pub(crate) fn credentials_moved_by_merge(
        &self,
        view: &Arc<dyn View>,
        realm: &SharedRealm,
        (merged, survivor): (&AccountId, &AccountId),
    ) -> Result<Option<Vec<Credential>>, EngineError> {
        let remains = self.decrypted_row::<kind::Remains>(Some(view), realm, survivor)?;
        let own = remains
            .into_iter()
            .flatten()
            .find(|one| one.account.id == *merged);
        let both = own.zip(self.credentials(Some(view), realm, survivor)?);
        Ok(both.map(|(own, mut all)| {
            all.retain(|one| own.moved.credentials.contains(&one.id));
            all
        }))
    }
}

/// Whether `all` has a restriction with the same code as `other` that lasts at least as long.
pub(crate) fn has_restriction_at_least_as_long(all: &[Restriction], other: &Restriction) -> bool {
    let end = |one: &Restriction| one.expire_time.unwrap_or(Millis(u64::MAX));
    all.iter()
        .any(|one| one.code == other.code && end(one) >= end(other))
}

/// Adds to `all` each restriction of `others` that `all` lacks, or has with an earlier end.
pub(crate) fn add_stricter_restrictions(all: &mut Vec<Restriction>, others: &[Restriction]) {
    for other in others {
        if !has_restriction_at_least_as_long(all, other) {
            all.retain(|one| one.code != other.code);
            all.push(other.clone());
        }
    }
}

/// Whether a read failed because the row cannot be decrypted. A damaged row counts too, because
/// decrypting with a different key of the same ID gives that error.
fn is_decryption_failure<T>(read: &Result<T, EngineError>) -> bool {
    matches!(
        read,
        Err(EngineError::Locked { .. } | EngineError::Damaged { .. })
    )
}

/// The last change of each caller and actor, oldest first.
pub(crate) fn latest_change_per_author(mut all: Vec<Author>) -> Vec<Author> {
    all.sort_by_key(|one| one.time);
    let last = all
        .into_iter()
        .map(|one| ((one.caller.clone(), one.actor.clone()), one));
    let mut all: Vec<Author> = BTreeMap::from_iter(last).into_values().collect();
    all.sort_by_key(|one| one.time);
    all
}

/// Whether both credentials have the same secret. Counters and used recovery codes are ignored.
pub(crate) fn has_same_secret(one: &Credential, other: &Credential) -> bool {
    use CredentialValue::{Passkey, RecoveryCodes, Totp};
    match (&one.value, &other.value) {
        (Passkey(one), Passkey(other)) => one.raw_id == other.raw_id && one.public_key == other.public_key,
        (Totp(one), Totp(other)) => one.secret == other.secret,
        (RecoveryCodes(one), RecoveryCodes(other)) => one
            .iter()
            .map(|code| &code.hash)
            .eq(other.iter().map(|code| &code.hash)),
        (first, second) => first == second || one.is_rehash_of(other) || other.is_rehash_of(one),
    }
}

/// When each recovery code was used. Empty for other kinds.
pub(crate) fn recovery_code_use_times(credential: &Credential) -> Vec<Option<Millis>> {
    match &credential.value {
        CredentialValue::RecoveryCodes(codes) => codes.iter().map(|code| code.use_time).collect(),
        _ => Vec::new(),
    }
}

/// The latest use of a recovery code that is still unused in `old`. `later` holds the
/// [`recovery_code_use_times`] of a later version of the credential.
pub(crate) fn last_recovery_code_use(old: &Credential, later: &[Option<Millis>]) -> Option<Millis> {
    let unused = recovery_code_use_times(old)
        .into_iter()
        .zip(later)
        .filter(|(old, _)| old.is_none());
    unused.filter_map(|(_, later)| *later).max()
}

/// Whether a credential in `last` accepts every secret that `old` accepts.
pub(crate) fn is_secret_still_accepted(old: &Credential, last: &[Credential]) -> bool {
    last.iter().any(|new| {
        has_same_secret(old, new) && last_recovery_code_use(old, &recovery_code_use_times(new)).is_none()
    })
}
