//! Consent, retention rules, and the entries of the erasure ledger.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{AccountId, Deletion, LegalHold, Millis, Realm, Secret};

/// A use of personal data to which a person can consent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Purpose {
    /// The callers that may read the purpose's encryption keys, besides operators.
    pub callers: BTreeSet<String>,
}

/// The rules by which a realm deletes old data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Retention {
    /// An account is deleted after this long without a login or a change, in milliseconds.
    pub inactive_ms: Option<u64>,
    /// How long each attribute is kept after it was set, in milliseconds, by attribute name.
    pub attributes_ms: BTreeMap<String, u64>,
    /// The rules change at most this many accounts per day.
    pub accounts_per_day_max: u64,
    /// A separate daily limit on the accounts whose expired attributes are removed. `0`: those
    /// accounts count against `accounts_per_day_max`.
    pub attribute_removals_per_day_max: u64,
}

impl Retention {
    /// Whether there is any rule.
    pub fn has_rules(&self) -> bool {
        self.inactive_ms.is_some() || !self.attributes_ms.is_empty()
    }
}

/// A person's consent decisions, and an encryption key for each purpose that the person consents
/// to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Consents {
    /// The consent decisions, oldest first.
    pub decisions: Vec<Decision>,
    /// The encryption keys for the purposes that have consent. For each purpose, at most one is the
    /// account's own, and the others come from merged accounts.
    pub keys: Vec<PurposeKey>,
}

/// The chain of merged accounts from which a consent decision or key was inherited, starting with
/// its original account. Empty: it belongs to the current account.
pub type Origin = Vec<AccountId>;

/// One grant or withdrawal of consent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The name of the purpose that the person decided about.
    pub purpose: String,
    /// Whether the person consents.
    pub is_granted: bool,
    /// When the decision was recorded.
    pub time: Millis,
    /// The version of the text that the person was shown.
    pub text_version: String,
    /// Where the person decided, such as a web form.
    pub source: String,
    /// The merged accounts from which this account inherited the decision.
    pub origin: Origin,
}

/// The id of a purpose key. It is random, and not secret.
pub type PurposeKeyId = [u8; 8];

/// The wildcard id for all keys of a purpose. The erasure ledger uses it to name keys whose ids are
/// no longer known, for example after a root key was lost. It is a keyed hash, because the name of
/// a purpose may be revealing.
pub fn wildcard_purpose_key_id(realm: &Realm, purpose: &str) -> PurposeKeyId {
    let material = [&realm.slot_key[..], purpose.as_bytes()].concat();
    let hash = blake3::derive_key("holdfast 2026 every key of a purpose v1", &material);
    std::array::from_fn(|at| hash[at])
}

/// An encryption key with which other services encrypt a person's data for one consent purpose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurposeKey {
    /// The name of the consent purpose that the key is for.
    pub purpose: String,
    /// The key's id.
    pub id: PurposeKeyId,
    /// 256 random bits.
    pub key: Secret<[u8; 32]>,
    /// The merged accounts from which this account inherited the key.
    pub origin: Origin,
}

impl Consents {
    /// Whether the person consents. After a merge, the latest decision of all accounts counts.
    pub fn is_granted(&self, purpose: &str) -> bool {
        let latest = self.decisions.iter().rfind(|one| one.purpose == purpose);
        latest.is_some_and(|latest| latest.is_granted)
    }

    /// The keys that may be given out for a purpose, the account's own first.
    pub fn keys_for(&self, purpose: &str) -> Vec<&PurposeKey> {
        let mut keys: Vec<_> = self.keys.iter().filter(|key| key.purpose == purpose).collect();
        keys.retain(|_| self.is_granted(purpose));
        keys.sort_by_key(|key| key.origin.len());
        keys
    }
}

/// A keyed hash of a legal hold's case reference. The ledger stores only this, because it is kept
/// forever, and a case reference may contain personal data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaseId(pub [u8; 8]);

impl CaseId {
    const PLACEHOLDER_PREFIX: &str = "restored-";

    /// The id of the case with this reference. A reference and its
    /// [placeholder](CaseId::placeholder) have the same id.
    pub fn of(realm: &Realm, case_reference: &str) -> Self {
        let digits = case_reference.strip_prefix(Self::PLACEHOLDER_PREFIX);
        let named = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let named = named.map(|number| CaseId(number.to_be_bytes()));
        named
            .filter(|id| id.placeholder() == case_reference)
            .unwrap_or_else(|| {
                let material = [&realm.slot_key[..], case_reference.as_bytes()].concat();
                let hash = blake3::derive_key("holdfast 2026 case of a legal hold v1", &material);
                CaseId(std::array::from_fn(|at| hash[at]))
            })
    }

    /// The placeholder case reference for a legal hold that a restore re-applies. The erasure
    /// ledger has only the hash of the real reference.
    pub fn placeholder(self) -> String {
        format!("{}{:016x}", Self::PLACEHOLDER_PREFIX, u64::from_be_bytes(self.0))
    }
}

impl LegalHold {
    /// Whether this is the hold for that case. A hold that a restore has re-applied has only a
    /// placeholder as its case reference, and matches too.
    pub fn is_for_case(&self, realm: &Realm, case_reference: &str) -> bool {
        CaseId::of(realm, &self.case_reference) == CaseId::of(realm, case_reference)
    }
}

/// An entry of the erasure ledger: an event that must be re-applied after a restore from backup, or
/// that is needed to re-apply another event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Erasure {
    /// An account was purged.
    Purged {
        /// The account.
        account: AccountId,
        /// The accounts that were merged into the purged one, and whose merges could still be
        /// undone.
        merged: Vec<AccountId>,
    },
    /// An account was merged. From now on, purging the survivor also purges this account.
    Merged {
        /// The account.
        account: AccountId,
        /// The account that it was merged into.
        survivor: AccountId,
    },
    /// The merge of this account was undone.
    MergeUndone(AccountId),
    /// Consent was withdrawn, and the encryption key for that purpose was destroyed.
    Withdrawn {
        /// The accounts that have held the key.
        accounts: Vec<AccountId>,
        /// The id of the destroyed key, or the [`wildcard_purpose_key_id`] for all keys of its
        /// purpose.
        key: PurposeKeyId,
    },
    /// The purge of the realm has begun.
    RealmPurged,
    /// Rows were overwritten, and erasure compaction must remove their earlier versions from the
    /// files. An example is secrets that were stored unencrypted.
    Replaced,
    /// A deletion was requested.
    Deleted {
        /// The account. `None`: the realm.
        account: Option<AccountId>,
        /// The times of the request and of the purge.
        deletion: Deletion,
        /// Whether a retention rule requested the deletion.
        is_by_rule: bool,
    },
    /// The deletion of this account was undone. `None`: the deletion of the realm was undone.
    Undeleted(Option<AccountId>),
    /// A legal hold was placed.
    Held {
        /// The account.
        account: AccountId,
        /// The hash of the hold's case reference.
        case: CaseId,
        /// When the hold was placed.
        time: Millis,
    },
    /// A legal hold was lifted.
    Lifted {
        /// The account.
        account: AccountId,
        /// The hash of the hold's case reference.
        case: CaseId,
    },
    /// A restore was told not to re-apply this account's deletion or purge. `None` stands for the
    /// whole realm.
    Spared(Option<AccountId>),
}

impl Erasure {
    /// The entry for a change in the pending deletion of an account, or of the realm if `account`
    /// is `None`.
    pub fn of_deletion_change(account: Option<AccountId>, after: Option<Deletion>, is_by_rule: bool) -> Self {
        match after {
            Some(deletion) => Erasure::Deleted {
                account,
                deletion,
                is_by_rule,
            },
            None => Erasure::Undeleted(account),
        }
    }
}
