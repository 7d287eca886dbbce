//! The account record, which represents one person or service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AccountId, Identifier, Millis};

/// One account.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Account {
    /// The account's id within the realm.
    pub id: AccountId,
    /// Starts at 1 and grows by one with each change. The etag is this number in decimal.
    pub revision: u64,
    /// The name shown to people. Personal data; at most 1,024 bytes.
    pub display_name: String,
    /// BCP 47 language tag, or empty.
    pub locale: String,
    /// IANA time zone name, or empty.
    pub time_zone: String,
    /// The identifiers of this account, at most 32, sorted by (kind, issuer, canonical).
    pub identifiers: Vec<Identifier>,
    /// Typed attributes by name; at most 256, names `[a-z][a-z0-9_.]{0,62}`.
    pub attributes: BTreeMap<String, Attribute>,
    /// At most 32 labels for operators. They must not contain personal data, because labels may
    /// appear in logs.
    pub labels: BTreeMap<String, String>,
    /// Reasons why the account may not be used, sorted by code. An account without any is active,
    /// unless it is deleted or waits to be purged.
    pub restrictions: Vec<Restriction>,
    /// Legal holds, sorted by case reference. While there are any, the account is not purged.
    pub legal_holds: Vec<LegalHold>,
    /// Set while the account waits to be purged, and permanently once it is purged.
    pub deletion: Option<Deletion>,
    /// Set while the account is merged into another one. Meanwhile, the record has no other data
    /// than the id, the revision and the times.
    pub merge: Option<Merge>,
    /// When the account's sessions were last ended, in milliseconds since the Unix epoch. The value
    /// increases each time. `0`: never. Callers cannot see it.
    #[serde(default)]
    pub sessions_ended_ms: u64,
    /// When a takeover was last handled, or a first proof revoked something. Nothing clears it.
    #[serde(default)]
    pub secure_time: Option<Millis>,
    /// Whether the account is a sign-up that may be a stranger's: it was created here, and no
    /// proof, import, merge or takeover has vouched for it. It never becomes true again.
    #[serde(default)]
    pub is_unclaimed: bool,
    /// When the account was created.
    pub create_time: Millis,
    /// When the account last changed.
    pub update_time: Millis,
}

impl Account {
    /// The placeholder account that owns the realm's items. It is never stored.
    pub fn of_realm() -> Self {
        Account::without_data(AccountId::realm(), 0, Millis(0), Millis(0))
    }

    /// The state, derived from the other fields. A deletion takes precedence over restrictions.
    pub fn state(&self) -> AccountState {
        if self.merge.is_some() {
            return AccountState::Merged;
        }
        match &self.deletion {
            Some(deletion) if deletion.purged => AccountState::Deleted,
            Some(_) => AccountState::PendingDeletion,
            None if self.restrictions.is_empty() => AccountState::Active,
            None => AccountState::Suspended,
        }
    }

    /// Whether the account has a verified identifier.
    pub fn has_verified_identifier(&self) -> bool {
        self.identifiers.iter().any(|one| one.verification.is_some())
    }

    /// Gives [`Self::secure_time`] a new value, even within one millisecond.
    pub fn mark_secured(&mut self, now: Millis) {
        self.secure_time = Some(self.secure_time.map_or(now, |last| now.max(last.plus(1))));
    }

    /// The etag, which changes with each revision and only then.
    pub fn etag(&self) -> String {
        self.revision.to_string()
    }

    /// A copy of the account with only its id, revision and times.
    #[must_use]
    pub fn to_empty_account(&self) -> Account {
        Account::without_data(self.id.clone(), self.revision, self.create_time, self.update_time)
    }

    /// An account with only an id, a revision and times.
    pub fn without_data(id: AccountId, revision: u64, create_time: Millis, update_time: Millis) -> Account {
        Account {
            id,
            revision,
            display_name: String::new(),
            locale: String::new(),
            time_zone: String::new(),
            identifiers: Vec::new(),
            attributes: BTreeMap::new(),
            labels: BTreeMap::new(),
            restrictions: Vec::new(),
            legal_holds: Vec::new(),
            deletion: None,
            merge: None,
            sessions_ended_ms: 0,
            is_unclaimed: false,
            secure_time: None,
            create_time,
            update_time,
        }
    }
}

/// The state of an account. It is not stored, but derived from the account's other fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AccountState {
    /// The account may be used.
    Active,
    /// There is at least one restriction.
    Suspended,
    /// Deletion was requested. It can be undone until the purge.
    PendingDeletion,
    /// Purged. Only a tombstone remains, so that the id is never reused.
    Deleted,
    /// Merged into another account, which [`Merge::survivor`] names.
    Merged,
}

impl AccountState {
    /// The name used in the API and in messages.
    pub fn name(self) -> &'static str {
        match self {
            AccountState::Active => "ACTIVE",
            AccountState::Suspended => "SUSPENDED",
            AccountState::PendingDeletion => "PENDING_DELETION",
            AccountState::Deleted => "DELETED",
            AccountState::Merged => "MERGED",
        }
    }
}

/// A reason why an account may not be used.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Restriction {
    /// Short code, `[a-z][a-z0-9_]{0,62}`, unique within the account (`fraud`, `payment_overdue`).
    pub code: String,
    /// When the restriction was set.
    pub create_time: Millis,
    /// When the restriction expires, in log time (see [`Stamp`](crate::Stamp)). `None`: only when
    /// it is removed.
    pub expire_time: Option<Millis>,
    /// Opaque id of the person or service that set the restriction. Empty if it was set together
    /// with other fields of the account.
    pub actor: String,
    /// The restriction's case reference in another system, or empty.
    pub case_reference: String,
}

impl Restriction {
    /// Whether the restriction is still in force at this time.
    pub fn is_in_force(&self, time: Millis) -> bool {
        self.expire_time.is_none_or(|end| end > time)
    }

    /// Whether this restriction has the code of `other`, and lasts at least as long.
    pub fn covers(&self, other: &Restriction) -> bool {
        let outlasts = |end| other.expire_time.is_some_and(|other| other <= end);
        self.code == other.code && self.expire_time.is_none_or(outlasts)
    }
}

/// A legal case that requires an account's data to be kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegalHold {
    /// The reference of the legal case. It is unique among the account's holds.
    pub case_reference: String,
    /// Opaque id of the person or service that placed the hold, or empty.
    pub actor: String,
    /// When the hold was placed.
    pub create_time: Millis,
    /// The account revision that this hold preserves as a copy in a separate row. `None`: the
    /// account has not changed since the hold was placed.
    pub kept_revision: Option<u64>,
}

/// A deletion, requested or completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// When the deletion was requested.
    pub request_time: Millis,
    /// The account is purged once the log clock (see [`Stamp`](crate::Stamp)) has reached this
    /// time.
    pub purge_time: Millis,
    /// Whether the purge has happened. If so, the record is a tombstone without personal data.
    pub purged: bool,
}

/// The merge of an account into another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// The account that this one was merged into.
    pub survivor: AccountId,
    /// The merge can be undone until the log clock (see [`Stamp`](crate::Stamp)) has reached this
    /// time. `None`: it cannot be undone, because the account was restored.
    pub undo_time: Option<Millis>,
}

/// One attribute and where it came from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Attribute {
    /// The value.
    pub value: AttributeValue,
    /// The system that supplied the value, at most 128 bytes, or empty.
    pub source: String,
    /// When the attribute was set.
    pub update_time: Millis,
}

/// A typed value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AttributeValue {
    /// UTF-8 text.
    String(String),
    /// A 64-bit signed integer.
    Int64(i64),
    /// A finite 64-bit float.
    Double(f64),
    /// True or false.
    Bool(bool),
    /// Raw bytes.
    Bytes(Vec<u8>),
    /// An instant: seconds since the Unix epoch and nanoseconds 0..=999,999,999 (protobuf's
    /// Timestamp).
    Timestamp(i64, i32),
    /// A list of texts.
    Strings(Vec<String>),
}
