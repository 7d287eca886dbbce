//! Consent, rules for retention, and what the ledger of erasures records.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{AccountId, Deletion, LegalHold, Millis, Realm, Secret};

/// A use of personal data to which a person can consent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Purpose {
    /// The callers that may read its keys, besides operators.
    pub callers: BTreeSet<String>,
}

/// The rules by which a realm deletes old data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Retention {
    /// An account is deleted after this long without a login or a change, in milliseconds.
    pub inactive_ms: Option<u64>,
    /// How long after it was set an attribute is removed, in milliseconds, by name.
    pub attributes_ms: BTreeMap<String, u64>,
    /// The rules change at most this many accounts per day.
    pub accounts_per_day_max: u64,
    /// At most this many accounts lose attributes per day, besides those. 0: they count as those.
    pub attribute_removals_per_day_max: u64,
}

impl Retention {
    /// Whether there is any rule.
    pub fn has_rules(&self) -> bool {
        self.inactive_ms.is_some() || !self.attributes_ms.is_empty()
    }
}

/// What a person has decided, and the keys that follow from it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Consents {
    /// Oldest first.
    pub decisions: Vec<Decision>,
    /// At most one for each purpose is the account's own.
    pub keys: Vec<PurposeKey>,
}

/// The merges through which a decision or a key has come to its account: first the account that it
/// was recorded for. Empty: it is the account's own.
pub type Origin = Vec<AccountId>;

/// One decision of a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The purpose.
    pub purpose: String,
    /// Whether the person consents.
    pub is_granted: bool,
    /// When it was recorded.
    pub time: Millis,
    /// The version of the text that the person was shown.
    pub text_version: String,
    /// Where the person decided.
    pub source: String,
    /// Whose it was.
    pub origin: Origin,
}

/// Tells purpose keys apart. It is random, and not secret.
pub type PurposeKeyId = [u8; 8];

/// The id that stands for every key of a purpose. The ledger needs it for keys whose own ids were
/// given up with the secrets. It is a keyed hash, because the name of a purpose may be revealing.
pub fn every_key_of(realm: &Realm, purpose: &str) -> PurposeKeyId {
    let material = [&realm.slot_key[..], purpose.as_bytes()].concat();
    let hash = blake3::derive_key("holdfast 2026 every key of a purpose v1", &material);
    std::array::from_fn(|at| hash[at])
}

/// A key with which other services encrypt what they hold for one purpose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurposeKey {
    /// The purpose.
    pub purpose: String,
    /// Its id.
    pub id: PurposeKeyId,
    /// 256 random bits.
    pub key: Secret<[u8; 32]>,
    /// Whose it was.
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

/// A keyed hash of the case of a legal hold. The ledger is kept for good, and the text of a case
/// may be personal, so the ledger has only this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaseId(pub [u8; 8]);

impl CaseId {
    const PREFIX: &str = "restored-";

    /// The id of a case. A case and its [placeholder](CaseId::placeholder) have the same one.
    pub fn of(realm: &Realm, case_reference: &str) -> Self {
        let digits = case_reference.strip_prefix(Self::PREFIX);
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

    /// The case reference of a hold that a restore has repeated.
    pub fn placeholder(self) -> String {
        format!("{}{:016x}", Self::PREFIX, u64::from_be_bytes(self.0))
    }
}

impl LegalHold {
    /// Whether this is the hold for that case, even if it has only its placeholder.
    pub fn is_for(&self, realm: &Realm, case_reference: &str) -> bool {
        CaseId::of(realm, &self.case_reference) == CaseId::of(realm, case_reference)
    }
}

/// What a restore must repeat, or must know in order to repeat something else.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Erasure {
    /// An account was purged.
    Purged {
        /// The account.
        account: AccountId,
        /// The accounts whose merges into it could still be undone.
        merged: Vec<AccountId>,
    },
    /// An account was merged. A purge of the survivor is from now on also one of this account.
    Merged {
        /// The account.
        account: AccountId,
        /// The account that took it over.
        survivor: AccountId,
    },
    /// The merge of this account was undone.
    MergeUndone(AccountId),
    /// A purpose key was destroyed.
    Withdrawn {
        /// The accounts that have had it.
        accounts: Vec<AccountId>,
        /// The key, or [`every_key_of`] its purpose.
        key: PurposeKeyId,
    },
    /// The purge of the realm has begun.
    RealmPurged,
    /// Rows were replaced whose earlier versions must leave the files, such as unsealed secrets.
    Replaced,
    /// A deletion was requested.
    Deleted {
        /// The account. `None`: the realm.
        account: Option<AccountId>,
        /// The times of the request and of the purge.
        deletion: Deletion,
        /// Whether a rule for retention has requested it.
        is_by_rule: bool,
    },
    /// The deletion of this account was undone. `None`: that of the realm.
    Undeleted(Option<AccountId>),
    /// A legal hold was placed.
    Held {
        /// The account.
        account: AccountId,
        /// The case.
        case: CaseId,
        /// When it was placed.
        time: Millis,
    },
    /// A legal hold was lifted.
    Lifted {
        /// The account.
        account: AccountId,
        /// The case.
        case: CaseId,
    },
    /// A restore has kept this account in spite of its deletion or purge. `None`: the realm.
    Spared(Option<AccountId>),
}

impl Erasure {
    /// The entry for a change of the pending deletion of an account, or else of the realm.
    pub fn of_deletion(account: Option<AccountId>, after: Option<Deletion>, is_by_rule: bool) -> Self {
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
