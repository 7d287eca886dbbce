//! Consent, rules for retention, and what the ledger of erasures records.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{AccountId, Millis, Secret};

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
    /// At most one for each purpose and origin.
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
        /// The key.
        key: PurposeKeyId,
    },
    /// The purge of the realm has begun.
    RealmPurged,
    /// Rows were replaced whose earlier versions must leave the files, such as unsealed secrets.
    Replaced,
}
