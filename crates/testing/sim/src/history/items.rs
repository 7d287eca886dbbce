//! What clients asked and were told about items.
//!
//! These calls use dedicated *pairs* of accounts, which only the item judge checks. Two realms have
//! pairs with the same ids and keys. A request is sent again until its outcome is known, and all
//! its attempts are one event.

use serde::{Deserialize, Serialize};

/// The id prefix of the accounts that have items.
pub const ITEM_ACCOUNT_PREFIX: &str = "items-";

/// The lowest balance that a transfer of credit may leave in the sending account. Both accounts
/// start at `0`.
pub const CREDIT_BALANCE_MIN: i64 = -100;

/// Selects one of the two accounts that item clients work on together: 0 for the survivor of
/// merges, 1 for the other.
pub type AccountIndex = usize;

/// The [`AccountIndex`] of items that belong to the realm, not to an account.
pub const REALM_PSEUDO_ACCOUNT: AccountIndex = 2;

/// The collections, in the order of their names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Collection {
    /// A collection whose items an account merge does not move to the survivor, but sets aside.
    Aside,
    /// A collection with a default expiry, whose items a merge deletes.
    Brief,
    /// A collection with one counter, which only credit transfers change. A merge does not move it.
    Credit,
    /// A collection whose items a merge moves to the survivor.
    Moved,
    /// A collection with unique keys, whose items a merge does not move to the surviving account.
    Reserved,
    /// A collection with unique keys, whose items a merge moves to the survivor.
    Unique,
    /// A collection that belongs to the realm, not to an account.
    Unowned,
    /// Not a collection, but the account's display name. A transaction can change that, too.
    DisplayName,
}

impl Collection {
    /// Whether the collection has unique keys.
    pub fn has_unique_keys(self) -> bool {
        matches!(self, Collection::Reserved | Collection::Unique)
    }
}

/// The address of an item within a pair of test accounts: its account, its collection, and the
/// number of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ItemAddress(pub AccountIndex, pub Collection, pub usize);

impl ItemAddress {
    /// The item with the same key in the other account.
    pub fn in_other_account(self) -> ItemAddress {
        ItemAddress(self.0 ^ 1, self.1, self.2)
    }
}

/// An item as a response returned it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ItemView {
    /// The value. Each request writes a unique value, except in counters.
    pub value: String,
    /// The item's etag. `None` if it is unknown.
    pub etag: Option<u64>,
    /// When the item expires, in milliseconds since the Unix epoch.
    pub expire_ms: Option<u64>,
}

/// A request and its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemEvent {
    /// The realm's name.
    pub realm: String,
    /// The number of the pair of accounts that the request is about.
    pub pair: u64,
    /// When the request was first sent, in nanoseconds since the Unix epoch.
    pub invoked: u64,
    /// When the answer came, or the client gave up.
    pub returned: u64,
    /// The request.
    pub call: ItemCall,
    /// The answer. `None` if the outcome is unknown.
    pub answer: Option<ItemAnswer>,
}

/// A request about the items of a pair of test accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemCall {
    /// A read of items: a get, a list page, a batch get or a lookup by key. The fields are the
    /// account, if the read addresses only one, and the items that the read covers.
    Read(Option<AccountIndex>, Vec<ItemAddress>),
    /// PutItem.
    Put(ConditionalWrites),
    /// DeleteItem.
    Delete(ConditionalWrites),
    /// Transact, alone or in a batch. It puts at least one item.
    Transact(ConditionalWrites),
    /// DeleteCollection.
    Clear(AccountIndex, Collection),
    /// TakeItem.
    Take(ItemAddress),
    /// An IncrementItem call, with its delta and the lifetime of a new counter in milliseconds.
    Increment(ItemAddress, i64, Option<u64>),
    /// UpdateItem, with the new value and the new lifetime in milliseconds. If both are `None`, it
    /// removes the expiry.
    Update(ItemAddress, Option<String>, Option<u64>),
    /// A take, an update or an increment that addresses its item by a unique key. The account in
    /// the inner call's [`ItemAddress`] is ignored.
    ByKey(Box<ItemCall>),
    /// A transaction on both accounts. The given account sends the given amount of credit to the
    /// other. The vector has further writes to either account. The answer lists the sender's
    /// counter first.
    Transfer(AccountIndex, i64, Vec<(ItemAddress, Option<String>)>),
    /// A `Transact` call with two parts. One part takes (reads and deletes) a realm-level item,
    /// which must have the expected value if one is given. The other part puts an item of an active
    /// account. The response has only the value that was taken.
    Redeem(ItemAddress, Option<String>, (ItemAddress, String)),
    /// Places a legal hold, or lifts it.
    Hold(AccountIndex, bool),
    /// PurgeAccount.
    Purge(AccountIndex),
    /// MergeAccounts.
    Merge,
    /// UndoMerge.
    Undo,
}

impl ItemCall {
    /// The items that the call may take (read and delete). A TakeItem by unique key has one
    /// candidate in each account.
    pub fn items_it_may_take(&self) -> Vec<ItemAddress> {
        match self {
            ItemCall::Take(place) => vec![*place],
            ItemCall::ByKey(call) => call
                .items_it_may_take()
                .into_iter()
                .flat_map(|place| [place, place.in_other_account()])
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Whether `answer` is the response to a retried `TakeItem` whose value is gone, because the
    /// account was purged after the first attempt.
    pub fn is_take_retry_after_purge(&self, answer: &ItemAnswer) -> bool {
        matches!(answer, ItemAnswer::Refused(reason) if reason == "REQUEST_ID_EXPIRED")
            && !self.items_it_may_take().is_empty()
    }
}

/// The preconditions and item writes of one request on one account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionalWrites {
    /// The preconditions. At most one of them has an etag.
    pub conditions: Vec<(ItemAddress, Precondition)>,
    /// The values to write, at least one. `None` deletes the item.
    pub values: Vec<(ItemAddress, Option<String>)>,
    /// The lifetime of the items in milliseconds, whether the request or the collection sets it.
    pub ttl_ms: Option<u64>,
}

/// What must be true of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// Whether the item exists.
    Exists(bool),
    /// The item has this etag.
    Etag(u64),
}

/// The answer to an [`ItemCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemAnswer {
    /// The items that were read or taken, or a counter after its change. Empty for other calls.
    Items(Vec<(ItemAddress, ItemView)>),
    /// The etag and the expiry of the items that were put.
    Written(u64, Option<u64>),
    /// The reason of a refusal.
    Refused(String),
}
