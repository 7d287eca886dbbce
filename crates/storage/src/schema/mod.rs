//! The key schema: the key and the record of each typed row. There is one file per kind of row. It
//! contains the format of the key, the conversion of the record to and from protobuf
//! (`proto/holdfast/storage/v1`), and the scans of these rows.
//!
//! | family | key | record |
//! |---|---|---|
//! | account | placement, slot, realm, account id | [`account`]: plaintext header, body; the result of the request that created it |
//! | credential | as for the account | [`credential`]: the account's credentials |
//! | credential | as for the account, then `/v` | [`verification`]: codes that verify identifiers |
//! | credential | as for the account, then `/m` | [`merge`]: data to undo merges into the account |
//! | credential | as for the account, then `/r` | [`retired`]: the secrets that it no longer has |
//! | credential | as for the account, then `/h`, revision | [`held`]: the account as a legal hold keeps it |
//! | activity | as for the account | [`activity`]: the account's last logins |
//! | claim | placement, slot, realm, login namespace, key id, HMAC | [`claim`]: the owner of an identifier or a passkey |
//! | request | bucket, request id, realm, caller's hash | [`request`]: digest and outcome of any other request |
//! | due | bucket, deadline, realm, subject, kind | [`due`]: the action to take |
//! | change | shard, log index, sequence | [`change`]: what changed |
//! | meta | shard 0, `r`, realm | [`realm`]: rules and keys |
//! | meta | shard 0, `a`, realm | [`inhabited`]: it has had an account |
//! | meta | shard 0, `i`, realm, import id, caller's hash | [`import`]: its progress |
//! | meta | shard 0, `n`, node id | [`member`]: node ids are never reused |
//! | meta | shard 0, `b` | [`backup`]: the newest backup |
//! | meta | shard 0, `x`, realm | [`sweep`]: how far search indexes have been built |
//! | meta | shard 0, `p` | [`passkey_sweep`]: how far older passkeys have been given claims |
//! | txn | shard 0, `i`, realm, field, state, value, account id | [`index`]: empty |
//! | txn | shard 0, `a`, realm, account id | [`indexed`]: the account's rows in [`index`] |
//! | meta | shard 0, `f` | [`founding`]: the feature level that the cluster was created with |
//! | meta | shard 0, `w` | [`access`]: who may do what |
//! | intent | shard 0, `u`, kind, time, node id | [`audit`]: a part of the audit log |
//!
//! Numbers are big-endian with a fixed width, so keys sort like their parts. `placement` is always
//! 0 today. Values that callers can choose are hashed only with a key: slots come from BLAKE3 keyed
//! with the realm's slot key, and claims are HMACs under its claim keys. So no identifier is part
//! of a key, except in search indexes, which exist only if the realm declares them.
//!
//! A value is the record's bytes inside [`holdfast_machine::envelope`]. Applying a command adds the
//! envelope, and reading removes it here. A record that cannot be read is [`Damaged`], which is
//! always fatal.

pub mod access;
pub mod account;
pub mod activity;
#[cfg(test)]
mod arbitrary;
pub mod audit;
pub mod backup;
pub mod change;
pub mod claim;
mod creation;
pub mod credential;
mod cursor;
pub mod due;
pub mod founding;
pub mod held;
pub mod import;
pub mod index;
pub mod indexed;
pub mod inhabited;
mod lifecycle;
pub mod member;
pub mod merge;
pub mod passkey_sweep;
mod plan;
pub mod realm;
pub mod request;
pub mod retired;
mod row_view;
pub mod sweep;
pub mod verification;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use holdfast_accounts::{Row, RowKey, Versioned};
use holdfast_machine::{Expect, Guard, Mutation, Write, envelope};
use holdfast_types::{Family, IdentifierKind, Placement, Realm, counted};

use crate::engine::{EngineError, View};

pub use plan::{encode_changes, encode_plan};
pub use row_view::{KnownKeys, RowView};

/// The placement of all data, until there are regions.
const PLACEMENT: Placement = Placement(0);

/// A stored row cannot be read: it is damaged, or a newer release wrote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a row of the {} family cannot be read: {what}", family.name())]
pub struct Damaged {
    /// The row's family.
    pub family: Family,
    /// What is wrong with the row. Contains no personal data.
    pub what: String,
}

impl Damaged {
    fn new(family: Family, what: impl Into<String>) -> Self {
        Damaged {
            family,
            what: what.into(),
        }
    }
}

impl From<Damaged> for EngineError {
    fn from(damaged: Damaged) -> Self {
        EngineError::Damaged {
            message: damaged.to_string(),
        }
    }
}

/// The storage key of a row. For a claim it is the one under the newest claim key; [`claim::keys`]
/// returns all.
pub fn key(realm: &Realm, row: &RowKey) -> (Family, Bytes) {
    match row {
        RowKey::Account(id) => (Family::Account, account::key(realm, id)),
        RowKey::Claim(identifier) => (Family::Claim, claim::key(realm, claim::newest(realm), identifier)),
        RowKey::Request(key) => (Family::Request, request::key(realm, key)),
        RowKey::Due(key) => (Family::Due, due::key(realm, key)),
        RowKey::Realm(number) => (Family::Meta, realm::key(*number)),
        RowKey::Credentials(id) => (Family::Credential, account::key(realm, id)),
        RowKey::Activity(id) => (Family::Activity, account::key(realm, id)),
        RowKey::VerificationCodes(id) => (Family::Credential, verification::key(realm, id)),
        RowKey::Remains(id) => (Family::Credential, merge::key(realm, id)),
        RowKey::Retired(id) => (Family::Credential, retired::key(realm, id)),
        RowKey::Held(id, revision) => (Family::Credential, held::key(realm, id, *revision)),
    }
}

/// Encodes the record of a row.
pub fn encode(row: &Row) -> Bytes {
    match row {
        Row::Account(account) | Row::Held(account) => account::encode(account),
        Row::Claim(claim) => claim::encode(claim),
        Row::Request(record) => request::encode(record),
        Row::Due(action) => due::encode(*action),
        Row::Realm(realm) => realm::encode(realm),
        Row::Credentials(credentials) => credential::encode(credentials),
        Row::Activity(activity) => activity::encode(activity),
        Row::VerificationCodes(codes) => verification::encode(codes),
        Row::Remains(remains) => merge::encode(remains),
        Row::Retired(secrets) => retired::encode(secrets),
    }
}

/// Reads the row with this key.
fn get<T>(
    view: &dyn View,
    family: Family,
    key: &[u8],
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Option<Versioned<T>>, EngineError> {
    let value = view.get(family, key)?;
    Ok(value.map(|value| open(family, &value, decode)).transpose()?)
}

/// Reads the row with this key again. Returns `known` if the row has not changed since that was
/// read, and otherwise decodes the row.
fn get_again<T>(
    view: &dyn View,
    family: Family,
    key: &[u8],
    known: Option<&Arc<Versioned<T>>>,
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Option<Arc<Versioned<T>>>, EngineError> {
    let Some(value) = view.get(family, key)? else {
        return Ok(None);
    };
    let stamp = envelope::decode(&value).map(|envelope| envelope.stamp).ok();
    if let Some(known) = known
        && stamp == Some(known.stamp)
    {
        return Ok(Some(known.clone()));
    }
    Ok(Some(Arc::new(open(family, &value, decode)?)))
}

/// The write that stores a record.
fn put(family: Family, key: Bytes, body: Bytes) -> Write {
    Write::Put {
        family,
        key,
        key_id: 0,
        body,
    }
}

/// The mutation that stores a record if its row is as `expect` says.
fn put_if(family: Family, key: Bytes, expect: Expect, body: Bytes) -> Mutation {
    Mutation {
        guards: vec![Guard {
            family,
            key: key.clone(),
            expect,
        }],
        writes: vec![put(family, key, body)],
        ..Mutation::default()
    }
}

/// Removes the envelope from a stored value and decodes its record.
fn open<T>(
    family: Family,
    value: &Bytes,
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Versioned<T>, Damaged> {
    let envelope = envelope::decode(value).map_err(|error| Damaged::new(family, error.to_string()))?;
    if envelope.key_id != 0 {
        let what = format!(
            "it is encrypted with key {}, which this build does not know",
            envelope.key_id
        );
        return Err(Damaged::new(family, what));
    }
    Ok(Versioned {
        value: decode(envelope.body)?,
        stamp: envelope.stamp,
    })
}

/// Decodes a record's protobuf message.
fn message<M: prost::Message + Default>(family: Family, body: impl Buf) -> Result<M, Damaged> {
    M::decode(body).map_err(|error| Damaged::new(family, error.to_string()))
}

/// Encodes a record's protobuf message.
fn bytes(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a stored kind of identifier.
fn identifier_kind(family: Family, number: i32) -> Result<IdentifierKind, Damaged> {
    u8::try_from(number)
        .ok()
        .and_then(IdentifierKind::from_u8)
        .ok_or_else(|| Damaged::new(family, format!("{number} is not a kind of identifier")))
}

/// Checks that the bytes have the expected length.
fn array<const N: usize>(family: Family, what: &str, bytes: &[u8]) -> Result<[u8; N], Damaged> {
    bytes.try_into().map_err(|_| {
        let found = counted(bytes.len(), "byte", "bytes");
        Damaged::new(family, format!("{what} has {found} instead of {N}"))
    })
}
