//! What clients asked and were told about items.
//!
//! These calls go to *pairs* of accounts of their own, which only the judge of items knows. Two
//! realms have pairs with the same ids and keys. A request is sent again until its outcome is
//! known, and all its attempts are one event.

use serde::{Deserialize, Serialize};

/// The ids of these accounts begin with this.
pub const ITEM_ACCOUNTS: &str = "items-";

/// No transfer may leave its sender with less. Both accounts begin with 0.
pub const CREDIT_MIN: i64 = -100;

/// One of the accounts of a pair: 0 for the survivor of merges, 1 for the other.
pub type Side = usize;

/// The side of the items that the realm has for a pair.
pub const NO_ACCOUNT: Side = 2;

/// The collections, in the order of their names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Collection {
    /// A merge sets its items aside.
    Aside,
    /// It has a default expiry, and a merge deletes its items.
    Brief,
    /// One counter, which only transfers change. A merge sets it aside.
    Credit,
    /// A merge moves its items.
    Moved,
    /// It has unique keys, and a merge sets its items aside.
    Reserved,
    /// It has unique keys, and a merge moves its items.
    Unique,
    /// The realm owns it.
    Unowned,
    /// No collection, but the account's display name. A transaction can change that, too.
    DisplayName,
}

impl Collection {
    /// Whether it has unique keys.
    pub fn is_unique(self) -> bool {
        matches!(self, Collection::Reserved | Collection::Unique)
    }
}

/// An item of a pair: its account, its collection, and the number of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place(pub Side, pub Collection, pub usize);

impl Place {
    /// The item with the same key in the other account.
    pub fn twin(self) -> Place {
        Place(self.0 ^ 1, self.1, self.2)
    }
}

/// An item as an answer shows it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ItemView {
    /// The value. Only counters can have one that another request has written.
    pub value: String,
    /// `None`: not known.
    pub etag: Option<u64>,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expire_ms: Option<u64>,
}

/// A request and its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemEvent {
    /// The realm's name.
    pub realm: String,
    /// The number of the pair.
    pub pair: u64,
    /// When it was first sent, in nanoseconds since the Unix epoch.
    pub invoked: u64,
    /// When the answer came, or the client gave up.
    pub returned: u64,
    /// The request.
    pub call: ItemCall,
    /// `None`: the outcome is not known.
    pub answer: Option<ItemAnswer>,
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemCall {
    /// A get or a page of a list of one account, a batch of any, or a lookup by key. It covers
    /// these items.
    Read(Option<Side>, Vec<Place>),
    /// PutItem.
    Put(Writes),
    /// DeleteItem.
    Delete(Writes),
    /// Transact, alone or in a batch. It puts at least one item.
    Transact(Writes),
    /// DeleteCollection.
    Clear(Side, Collection),
    /// TakeItem.
    Take(Place),
    /// IncrementItem, with its delta and the lifetime of a new counter in milliseconds.
    Increment(Place, i64, Option<u64>),
    /// UpdateItem, with the new value and the new lifetime in milliseconds. Without both, it
    /// removes the expiry.
    Update(Place, Option<String>, Option<u64>),
    /// A take, an update or an increment by a unique key. The side of its place has no meaning.
    ByKey(Box<ItemCall>),
    /// Transact with two parts. This side sends this much credit to the other. The writes are of
    /// both accounts, and the answer has the sender's counter first.
    Transfer(Side, i64, Vec<(Place, Option<String>)>),
    /// Transact with two parts. It takes the realm's item, if that has the value when one is given.
    /// It also puts an item of an active account. The answer has only the value that was taken.
    Redeem(Place, Option<String>, (Place, String)),
    /// Places a legal hold, or lifts it.
    Hold(Side, bool),
    /// PurgeAccount.
    Purge(Side),
    /// MergeAccounts.
    Merge,
    /// UndoMerge.
    Undo,
}

impl ItemCall {
    /// The items of which it takes one.
    pub fn takes(&self) -> Vec<Place> {
        match self {
            ItemCall::Take(place) => vec![*place],
            ItemCall::ByKey(call) => call
                .takes()
                .into_iter()
                .flat_map(|place| [place, place.twin()])
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Whether this is what the retry of a take gets after a purge has deleted the taken value.
    pub fn has_lost_its_value(&self, answer: &ItemAnswer) -> bool {
        matches!(answer, ItemAnswer::Refused(reason) if reason == "REQUEST_ID_EXPIRED")
            && !self.takes().is_empty()
    }
}

/// Conditions and writes of one account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes {
    /// At most one of them has an etag.
    pub conditions: Vec<(Place, Expected)>,
    /// At least one. `None` deletes the item.
    pub values: Vec<(Place, Option<String>)>,
    /// The lifetime of the items in milliseconds, whether the request or the collection sets it.
    pub ttl_ms: Option<u64>,
}

/// What must be true of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// Whether it exists.
    Exists(bool),
    /// It has this etag.
    Etag(u64),
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemAnswer {
    /// The items that were read or taken, or a counter after its change. Others have none.
    Items(Vec<(Place, ItemView)>),
    /// The etag and the expiry of the items that were put.
    Written(u64, Option<u64>),
    /// The reason of a refusal.
    Refused(String),
}
