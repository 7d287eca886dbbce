//! The key schema: the key and the record of each typed row. There is one file per kind of row. It
//! contains the format of the key, the conversion of the record to and from protobuf
//! (`proto/holdfast/storage/v1`), and the scans of these rows.
//!
//! [`RowKind`] lists all kinds, with their families and prefixes. `row`
//! has the one function that writes a record and the one that opens it. The table at the end of
//! this file connects the rows of the account rules with their files.
//!
//! Numbers are big-endian with a fixed width, so keys sort like their parts. `placement` is always
//! 0 today. Values that callers can choose are hashed only with a key: slots come from BLAKE3 keyed
//! with the realm's slot key, and claims are HMACs under its claim keys. So no identifier is part
//! of a key, except in search indexes, which exist only if the realm declares them. The keys of
//! items are stored as callers chose them, because they are listed in order.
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
pub mod bootstrap;
pub mod change;
pub mod claim;
pub mod clock;
mod collection;
mod consent;
pub mod consumer;
mod creation;
pub mod credential;
mod cursor;
pub mod due;
pub mod expiry;
pub mod give_up;
pub mod held;
pub mod import;
pub mod index;
pub mod indexed;
pub mod inhabited;
pub mod item;
pub mod keys;
pub mod ledger;
mod lifecycle;
pub mod member;
pub mod merge;
pub mod migrations;
mod plan;
pub mod purged_realm;
pub mod realm;
pub mod realm_purge;
pub mod redaction;
pub mod request;
pub mod retaining;
pub mod retired;
mod row;
mod row_view;
pub mod session;
mod slotted;
pub mod sweep;
pub mod usage;
pub mod verification;
pub mod visit;

use bytes::{Buf, Bytes};
use holdfast_accounts::{Kind, Row, RowKey, kind};
use holdfast_types::{
    AccountId, Family, IdentifierKind, Placement, Realm, RealmNumber, RowKind, ShardId, counted,
};

use crate::engine::EngineError;

pub use plan::{encode_plan, encode_plan_without_guards};
pub use row::Record;
pub use row_view::RowView;

/// The placement (region number) in keys. It is always 0, because regions are not supported yet.
const PLACEMENT: Placement = Placement(0);
/// The shard of all rows whose keys have no hash slot.
const SHARD: ShardId = ShardId(0);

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

/// Decodes a record's protobuf message.
fn decode_message<M: prost::Message + Default>(family: Family, body: impl Buf) -> Result<M, Damaged> {
    M::decode(body).map_err(|error| Damaged::new(family, error.to_string()))
}

/// Encodes a record's protobuf message.
fn encode_message(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a stored kind of identifier.
fn decode_identifier_kind(family: Family, number: i32) -> Result<IdentifierKind, Damaged> {
    u8::try_from(number)
        .ok()
        .and_then(IdentifierKind::from_u8)
        .ok_or_else(|| Damaged::new(family, format!("{number} is not a kind of identifier")))
}

/// Decodes a list of account ids.
fn decode_account_ids(family: Family, ids: Vec<String>) -> Result<Vec<AccountId>, Damaged> {
    let read = |id| AccountId::new(id).map_err(|error| Damaged::new(family, error.reason));
    ids.into_iter().map(read).collect()
}

/// The key of a row that belongs to a realm: the kind's prefix, the realm, and the rest.
fn realm_key(kind: RowKind, realm: RealmNumber, rest: &str) -> Bytes {
    [&kind.prefix(SHARD)[..], &realm.0.to_be_bytes(), rest.as_bytes()]
        .concat()
        .into()
}

/// Checks that the bytes have the expected length.
fn to_array<const N: usize>(family: Family, what: &str, bytes: &[u8]) -> Result<[u8; N], Damaged> {
    bytes.try_into().map_err(|_| {
        let found = counted(bytes.len(), "byte", "bytes");
        Damaged::new(family, format!("{what} has {found} instead of {N}"))
    })
}

/// The functions with which a kind of row is stored.
struct Codec<K: Kind> {
    key: fn(&Realm, &K::Key) -> Bytes,
    encode: fn(&K::Value) -> Bytes,
    decode: Decode<K::Key, K::Value>,
}

/// Decodes the record of the row with this key.
type Decode<Key, Value> = fn(&Key, Bytes) -> Result<Value, Damaged>;

/// Generates `key`, `encode` and `decode`, which dispatch on the kinds of rows that the account
/// rules use. They fail to compile if a kind is missing.
macro_rules! codecs {
    ($($kind:ident: $key:expr, $encode:expr, $decode:expr;)*) => {
        $(impl HasCodec for kind::$kind {
            const CODEC: Codec<Self> = Codec { key: $key, encode: $encode, decode: $decode };
        })*

        /// The family and the storage key of a row. An identifier's claim (its uniqueness index
        /// row) has one possible storage key per HMAC key of the realm. This function returns the
        /// newest, and [`claim::keys`] returns all.
        pub fn key(realm: &Realm, row: &RowKey) -> (Family, Bytes) {
            let key = match row {
                $(RowKey::$kind(key) => (kind::$kind::CODEC.key)(realm, key),)*
            };
            (row.kind().family(), key)
        }

        /// Encodes the record of a row.
        fn encode(row: &Row) -> Bytes {
            match row {
                $(Row::$kind(value) => (kind::$kind::CODEC.encode)(value),)*
            }
        }

        /// Decodes the record of the row with this key.
        fn decode(row: &RowKey, record: Bytes) -> Result<Row, Damaged> {
            match row {
                $(RowKey::$kind(key) => (kind::$kind::CODEC.decode)(key, record).map(Row::$kind),)*
            }
        }
    };
}

/// A kind of row that has an entry in the table below.
trait HasCodec: Kind + Sized {
    const CODEC: Codec<Self>;
}

// Each line: a row kind, and the functions that build its key, encode it and decode it.
codecs! {
    Account: account::key, account::encode, |id, record| account::decode(id.clone(), record);
    Claim: |realm, identifier| claim::key(realm, claim::newest_hmac_key(realm), identifier),
        claim::encode, |_, record| claim::decode(record);
    Request: request::key, request::encode, |_, record| request::decode(record);
    Due: due::key, |action| due::encode(*action), |_, record| due::decode(record);
    Realm: |_, number| realm::key(*number), |realm| realm::encode(realm), |_, record| realm::decode(record).map(Box::new);
    Held: |realm, key| held::key(realm, &key.account, key.revision),
        account::encode, |key, record| account::decode(key.account.clone(), record);
    Inventory: item::inventory_key, item::encode_inventory, |_, record| item::decode_inventory(record);
    Item: item::key, item::encode, |_, record| item::decode(record);
    Expiry: expiry::key, |kib| expiry::encode(*kib), |_, record| expiry::decode(record);
    SessionDue: session::deadline_key, |()| session::encode_deadline(), |_, record| session::decode_deadline(record);
    Credentials: account::key, |all| credential::encode(all), |_, record| credential::decode(record);
    Activity: account::key, activity::encode, |_, record| activity::decode(record);
    VerificationCodes: verification::key, |all| verification::encode(all), |_, record| verification::decode(record);
    Retired: retired::key, |all| retired::encode(all), |_, record| retired::decode(record);
    Remains: merge::key, |all| merge::encode(all), |_, record| merge::decode(record);
    Consents: consent::key, consent::encode, |_, record| consent::decode(record);
}
