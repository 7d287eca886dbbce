//! The rows that evaluation reads and writes, identified by typed keys. The storage schema decides
//! how they are stored.
//!
//! One table gives each kind the type of its key and of its value. [`RowKey`], [`Row`] and the
//! types in [`kind`] are made from it. Its names are those of [`RowKind`], which says where the
//! rows are stored and how sensitive they are.

use holdfast_types::{
    Account, AccountId, Caller, CanonicalIdentifier, Consents, Credential, Inventory, Item, ItemPlace,
    LoginActivity, Millis, Realm, RealmNumber, RequestId, RetiredSecret, RowKind, Stamp, VerificationCode,
};

use crate::{Claim, DueAction, Remains, Request, RequestRecord};

/// A marker type for one kind of row. It lets one generic function read any kind with the right
/// value type.
pub trait Kind {
    /// What identifies a row within a realm.
    type Key: Clone;
    /// What a row contains.
    type Value;

    /// The key of a row of this kind.
    fn key(key: Self::Key) -> RowKey;

    /// The value of a row.
    ///
    /// # Panics
    /// If the row is of another kind.
    fn value(row: Row) -> Self::Value;
}

macro_rules! rows {
    (
        on their own { $($(#[$doc:meta])* $kind:ident: $key:ty => $value:ty;)* }
        beside an account { $($(#[$beside_doc:meta])* $beside:ident => $beside_value:ty;)* }
    ) => {
        types_of_rows! {
            $($(#[$doc])* $kind: $key => $value;)*
            $($(#[$beside_doc])* $beside: AccountId => $beside_value;)*
        }

        impl RowKey {
            /// The keys of an account's auxiliary rows, which a purge deletes.
            pub fn auxiliary_keys(account: &AccountId) -> impl Iterator<Item = RowKey> + use<> {
                [$(RowKey::$beside(account.clone())),*].into_iter()
            }

            /// The account that owns this row, if it is an [auxiliary row](Self::auxiliary_keys).
            pub fn auxiliary_row_owner(&self) -> Option<&AccountId> {
                match self {
                    $(RowKey::$beside(account))|* => Some(account),
                    _ => None,
                }
            }
        }
    };
}

macro_rules! types_of_rows {
    ($($(#[$doc:meta])* $kind:ident: $key:ty => $value:ty;)*) => {
        /// The key of a row within a realm.
        ///
        /// Unequal keys can name the same claim: [`CanonicalIdentifier::claim_bytes`] identifies a
        /// claim, and leaves out the kind and the normaliser's version.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum RowKey {
            $($(#[$doc])* $kind($key),)*
        }

        /// The value of a row.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Row {
            $($(#[$doc])* $kind($value),)*
        }

        impl RowKey {
            /// The kind of the row.
            pub fn kind(&self) -> RowKind {
                match self {
                    $(RowKey::$kind(_) => RowKind::$kind,)*
                }
            }
        }

        impl Row {
            /// The kind of the row.
            pub fn kind(&self) -> RowKind {
                match self {
                    $(Row::$kind(_) => RowKind::$kind,)*
                }
            }
        }

        /// Each [`Kind`], for [`View::get`](crate::View::get).
        pub mod kind {
            $($(#[$doc])* pub enum $kind {})*
        }

        $(impl Kind for kind::$kind {
            type Key = $key;
            type Value = $value;

            fn key(key: $key) -> RowKey {
                RowKey::$kind(key)
            }

            fn value(row: Row) -> $value {
                match row {
                    Row::$kind(value) => value,
                    other => panic!("a row of the kind {:?} is under another kind's key", other.kind()),
                }
            }
        })*
    };
}

rows! {
    on their own {
        /// An account, or its tombstone.
        Account: AccountId => Account;
        /// The claim on an identifier or a passkey.
        Claim: CanonicalIdentifier => Claim;
        /// The result of a request.
        Request: RequestKey => RequestRecord;
        /// The action to take at a deadline.
        Due: DueKey => DueAction;
        /// A realm's own record.
        Realm: RealmNumber => Box<Realm>;
        /// A revision of an account that a legal hold keeps.
        Held: HeldRevisionKey => Account;
        /// The metadata of an account's items. It outlives a purge until the items are removed.
        Inventory: AccountId => Inventory;
        /// An item.
        Item: ItemKey => Item;
        /// When an item of the realm expires, with the size of its value in whole KiB.
        Expiry: ExpiryKey => u64;
        /// When a session is next checked for expiry.
        SessionDue: SessionDueKey => ();
    }

    beside an account {
        /// The credentials of an account, at least one, oldest first.
        Credentials => Vec<Credential>;
        /// The logins to an account.
        Activity => LoginActivity;
        /// The verification codes of an account, at least one, oldest first.
        VerificationCodes => Vec<VerificationCode>;
        /// An account's replaced and revoked secrets, oldest first.
        Retired => Vec<RetiredSecret>;
        /// The undo data of the merges into an account: at least one, oldest first. The merged
        /// accounts belong to the same person.
        Remains => Vec<Remains>;
        /// A person's consent decisions (at least one), and the encryption keys of the consented
        /// purposes.
        Consents => Consents;
    }
}

/// The key of a request record.
///
/// The request's account and its record are stored in the same shard, which writes both at once.
/// So request ids are remembered per account: a retry is recognised only if it names (or derives)
/// the same account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestKey {
    /// The account the request is about.
    pub home: AccountId,
    /// The request id.
    pub request: RequestId,
    /// The sender. Two callers may use the same id.
    pub caller: Caller,
}

impl RequestKey {
    /// The key for the record of this request. `None` if it has no request id, or needs no record.
    pub fn of(request: &Request) -> Option<Self> {
        let operation = &request.operation;
        let id = request
            .request_id
            .filter(|_| !operation.is_compare_only() && !operation.extends_session())?;
        Some(RequestKey {
            home: request.account.clone(),
            request: id,
            caller: request.caller.clone(),
        })
    }
}

/// The key of a deadline's row, which is stored in the same shard as its account. An account can
/// have one deadline for each action.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DueKey {
    /// When the deadline passes, in log time.
    pub deadline: Millis,
    /// The account that the deadline is about.
    pub subject: AccountId,
    /// What happens when the deadline passes.
    pub action: DueAction,
}

/// The key of an item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemKey {
    /// The account.
    pub account: AccountId,
    /// The collection and the key within it.
    pub place: ItemPlace,
}

impl ItemKey {
    /// The key of this account's item.
    pub fn new(account: &AccountId, place: &ItemPlace) -> Self {
        ItemKey {
            account: account.clone(),
            place: place.clone(),
        }
    }
}

/// The key of an entry in the expiry index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExpiryKey {
    /// The expiry time, as a [`Stamp`] in the log clock's era at the time the entry was written.
    pub end: Stamp,
    /// The realm-owned item that expires.
    pub place: ItemPlace,
}

/// The key of a session's deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionDueKey {
    /// The deadline. It is due once `Context::safe_time` has reached it.
    pub deadline: Millis,
    /// The session.
    pub item: ItemKey,
}

/// The key of a revision that a legal hold keeps.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeldRevisionKey {
    /// The account.
    pub account: AccountId,
    /// The revision of the account.
    pub revision: u64,
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Content, Owner};

    use super::*;

    /// A new kind with personal data fails here until it is an auxiliary row of an account, or
    /// until a purge treats it in another way.
    #[test]
    fn no_personal_row_of_an_account_is_forgotten_by_a_purge() {
        let account = AccountId::new("ann").unwrap();
        let deleted: Vec<RowKind> = RowKey::auxiliary_keys(&account).map(|key| key.kind()).collect();
        assert!(deleted.iter().all(|kind| kind.owner() == Owner::Account));
        let others = RowKind::ALL.iter().copied().filter(|kind| {
            let is_personal = kind.key_sensitivity().max(kind.record_sensitivity()) > Content::Plain;
            kind.owner() == Owner::Account && is_personal && !deleted.contains(kind)
        });
        let treated_otherwise = [
            // The account's row becomes a tombstone.
            RowKind::Account,
            // These rows end with their holds, and a hold prevents the purge.
            RowKind::Held,
            // The purge hides the items, and cleanup then deletes these rows.
            RowKind::Inventory,
            RowKind::Item,
            // A claim is quarantined.
            RowKind::Claim,
            // A session's deadline is deleted with its item.
            RowKind::SessionDue,
            // The change log is trimmed by age and size.
            RowKind::Change,
            // Both are derived from the account's row, and a tombstone has none.
            RowKind::Index,
            RowKind::Indexed,
        ];
        assert_eq!(others.collect::<Vec<_>>(), treated_otherwise);
    }
}
