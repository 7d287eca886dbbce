//! Items: values that services keep under an account, in collections that the realm declares.
//!
//! Each item is a row of its own. The account's [`Inventory`] is one more row, which says which of
//! them count. So a million items are deleted by one small write, and removed later.
//!
//! The realm owns items in the same way, under [`AccountId::realm`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Account, AccountId, Millis, Realm, Role, Session, SessionRules, SessionStamp, Stamp};

/// The collection with the items that were replaced or removed under a legal hold.
pub const HELD_ITEMS: &str = "_held";
/// The collection with taken items, for the retries of the requests that took them.
pub const TAKEN_ITEMS: &str = "_taken";

/// The rules of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    /// The roles that may read it.
    pub read_roles: BTreeSet<Role>,
    /// The roles that may write it.
    pub write_roles: BTreeSet<Role>,
    /// If there are any, only these callers may use it.
    pub callers: BTreeSet<String>,
    /// The largest value, bytes.
    pub value_bytes_max: u32,
    /// The most items of one account.
    pub items_max: u64,
    /// The lifetime of an item without an expiry of its own, milliseconds. `None`: unlimited.
    pub default_ttl_ms: Option<u64>,
    /// Whether its changes enter the change log.
    pub feed: bool,
    /// What a merge does with it.
    pub on_merge: OnMerge,
    /// What an operator has said about [`Self::is_secret`].
    pub secret: Option<bool>,
    /// Whether a key belongs to at most one account of the realm.
    pub unique_keys: bool,
    /// Set if its items have no account.
    #[serde(default)]
    pub of_realm: Option<OfRealm>,
    /// Whether its items end with the [`SessionStamp`] of their account.
    #[serde(default)]
    pub sessions: bool,
    /// The further rules of its sessions.
    #[serde(default)]
    pub session_rules: SessionRules,
}

/// The further rules of a collection of the realm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfRealm {
    /// What an operator has said about [`Collection::ttl_max_ms`].
    pub ttl_max_ms: Option<u64>,
    /// Whether an operator has declared that nothing in it is about a person.
    pub no_personal_data: bool,
}

impl Collection {
    /// Whether it may hold what lets a person in. Unless an operator has said, every collection
    /// with few readers may.
    pub fn is_secret(&self) -> bool {
        let is_for_logins = self
            .read_roles
            .iter()
            .all(|role| matches!(role, Role::Login | Role::Operator));
        self.secret.unwrap_or(is_for_logins || !self.callers.is_empty())
    }

    /// Whether a key alone may let a person in, as that of a session does.
    pub fn may_have_tokens(&self) -> bool {
        (self.unique_keys || self.of_realm.is_some()) && self.secret != Some(false)
    }

    /// The lifetime of an item whose write names none, milliseconds. `None`: it does not expire.
    pub fn usual_ttl_ms(&self) -> Option<u64> {
        self.default_ttl_ms.or(self.ttl_max_ms())
    }

    /// The longest lifetime that a write may give an item, milliseconds. `None`: any.
    pub fn ttl_max_ms(&self) -> Option<u64> {
        let Some(rules) = self.of_realm else {
            return self.session_rules.lifetime_max_ms;
        };
        rules
            .ttl_max_ms
            .or(self.default_ttl_ms.filter(|_| !rules.no_personal_data))
    }

    /// Whether inventories have [`Tally::logins`] for it.
    pub fn lists_logins(&self) -> bool {
        self.sessions && self.items_max <= SessionRules::LISTED_MAX
    }
}

impl Default for Collection {
    fn default() -> Self {
        let roles = BTreeSet::from([Role::Application, Role::Login]);
        Collection {
            read_roles: roles.clone(),
            write_roles: roles,
            callers: BTreeSet::new(),
            value_bytes_max: 64 * 1024,
            items_max: 10_000,
            default_ttl_ms: None,
            feed: false,
            on_merge: OnMerge::Move,
            secret: None,
            unique_keys: false,
            of_realm: None,
            sessions: false,
            session_rules: SessionRules::default(),
        }
    }
}

/// What a merge does with the items of the merged account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnMerge {
    /// The survivor gets those whose keys it lacks. The others are set aside.
    Move,
    /// They are hidden until the merge is undone, and deleted when it is final.
    SetAside,
    /// They are deleted at once.
    Delete,
}

/// An item within its account.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemPlace {
    /// The collection.
    pub collection: String,
    /// The key, which may be personal or secret.
    pub key: String,
}

impl ItemPlace {
    /// The item with this key in this collection.
    pub fn new(collection: impl Into<String>, key: impl Into<String>) -> Self {
        ItemPlace {
            collection: collection.into(),
            key: key.into(),
        }
    }

    /// Where the item is kept that was taken at this revision of the inventory. `write` is the
    /// position of the take in a transaction.
    pub fn of_taken(revision: u64, write: Option<usize>) -> Self {
        let key = write.map_or_else(|| revision.to_string(), |at| format!("{revision}/{at}"));
        ItemPlace::new(TAKEN_ITEMS, key)
    }

    /// Whether Holdfast itself keeps the item. No declared collection has such a name.
    pub fn is_internal(&self) -> bool {
        self.collection.starts_with('_')
    }
}

impl fmt::Debug for ItemPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/[key]", self.collection)
    }
}

/// The value of an item.
#[derive(Clone, PartialEq, Eq)]
pub enum ItemValue {
    /// Any bytes.
    Data(Bytes),
    /// A JSON text, as the caller wrote it.
    Json(String),
}

impl ItemValue {
    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            ItemValue::Data(bytes) => bytes,
            ItemValue::Json(text) => text.as_bytes(),
        }
    }
}

impl fmt::Debug for ItemValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} bytes]", self.as_bytes().len())
    }
}

/// One item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The value.
    pub value: ItemValue,
    /// The revision of the inventory that wrote it. The etag is this number in decimal.
    pub revision: u64,
    /// When it was written.
    pub update_time: Millis,
    /// It is absent once the log clock has reached this time.
    pub expire_time: Option<Millis>,
    /// When its lifetime began, if the log clock was in doubt then. If that time turns out wrong,
    /// the expiry is corrected with it.
    pub counted_from: Option<Stamp>,
    /// The merged account that it came from. It goes back there if the merge is undone.
    pub origin: Option<AccountId>,
    /// The caller whose share it counts against.
    pub payer: Option<String>,
    /// Whether it was written with a claim on its key, as in a collection with unique keys.
    pub is_claimed: bool,
    /// Set if it is a session. A read also sets it for those of release 0.6.0.
    pub session: Option<Session>,
}

impl Item {
    /// Whether it has expired when the log clock shows this time.
    pub fn has_expired(&self, log_clock: Millis) -> bool {
        self.expire_time.is_some_and(|time| time <= log_clock)
    }

    /// The time of its own deadline, if it is a session that has one.
    pub fn due(&self) -> Option<Millis> {
        self.session?.due
    }

    /// When a pass over its account's items has to remove it.
    pub fn pass_time(&self) -> Option<Millis> {
        self.expire_time.filter(|_| self.due().is_none())
    }
}

/// What an account knows of its items.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inventory {
    /// Grows by one with each change of the items.
    pub revision: u64,
    /// The collections that have rows.
    pub collections: BTreeMap<String, Tally>,
    /// The account is merged into another one, so its items are hidden.
    pub is_set_aside: bool,
    /// While this is set, requests about the items have to wait.
    pub moving: Option<Moving>,
    /// When the next pass over the items is due. It stays until the pass has ended.
    pub due: Option<Millis>,
    /// When the first of the items that were visited or written since the last pass began needs
    /// another one.
    pub soonest: Option<Millis>,
    /// The last item that the current pass has visited.
    pub visited: Option<ItemPlace>,
    /// The stamp of the last event about these items, unless [`Self::has_event`] is set.
    pub last_event: Option<Stamp>,
    /// Whether an event was written with this row, and so has its stamp.
    pub has_event: bool,
    /// When a caller last changed the items, if Holdfast has written the row by itself since.
    pub idle_since: Option<Millis>,
    /// Only the realm has such an index. An account's pass finds its expired items.
    pub expiries: ExpiryIndex,
}

/// What the realm's inventory knows of the index that sorts its items by their expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExpiryIndex {
    /// No entry is before this one. A scan begins here, so it does not pass all deleted entries
    /// again. `None`: there is none.
    pub first: Option<Stamp>,
    /// The first of the entries that were written after [`Self::revision`]. A scan may have missed
    /// those.
    pub first_new: Option<Stamp>,
    /// The revision of the inventory at which a scan last set [`Self::first`].
    pub revision: u64,
    /// When the next scan is due.
    pub due: Option<Millis>,
}

impl Inventory {
    /// Whether [`Self::end_sessions`] may change it.
    pub fn has_sessions(&self) -> bool {
        self.collections.values().any(|tally| tally.stamp.is_some())
    }

    /// Deletes the sessions that have ended, which are those of this revision or an earlier one.
    /// Those of a collection that is no longer one of sessions have ended, too. Returns whether
    /// there were any.
    pub fn end_sessions(&mut self, realm: &Realm, account: Option<&Account>) -> bool {
        let mut has_ended = false;
        for (name, tally) in &mut self.collections {
            let current = || account.map(|account| SessionStamp::of(realm, account));
            if tally.stamp.is_some() && (tally.stamp != current() || !realm.config.has_sessions_in(name)) {
                has_ended |= tally.items > 0;
                tally.clear(self.revision);
            }
        }
        has_ended
    }

    /// Whether the item's collection was deleted after the item was written.
    pub fn has_deleted(&self, collection: &str, item: &Item) -> bool {
        let tally = self.collections.get(collection);
        tally.is_none_or(|tally| item.revision <= tally.floor)
    }

    /// Whether a stored item exists when the log clock shows this time.
    pub fn has(&self, collection: &str, item: &Item, log_clock: Millis) -> bool {
        !self.has_deleted(collection, item) && !item.has_expired(log_clock)
    }

    /// When a caller last changed the items. `stamp` is that of the inventory's row.
    pub fn last_use(&self, stamp: Stamp) -> Millis {
        self.idle_since.unwrap_or(stamp.millis())
    }

    /// The stamp of the last event about the items. `stamp` is that of the inventory's row.
    pub fn newest_event(&self, stamp: Stamp) -> Option<Stamp> {
        if self.has_event {
            Some(stamp)
        } else {
            self.last_event
        }
    }
}

/// The rows of one collection of an account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tally {
    /// Those above the floor. Some may have expired.
    pub items: u64,
    /// Those of [`Self::items`] that were written with a claim.
    pub claimed: u64,
    /// Those up to the floor, which wait to be removed.
    pub deleted: u64,
    /// The revision of the inventory at which the collection was last deleted.
    pub floor: u64,
    /// Set if those above the floor are sessions.
    pub stamp: Option<SessionStamp>,
    /// The keys of those that logins have made, if [`Collection::lists_logins`]. A plan cannot
    /// scan, so a login finds here what to evict. An older session is added at its next write.
    pub logins: Vec<String>,
}

impl Tally {
    /// Deletes the items that were written up to this revision of the inventory.
    pub fn clear(&mut self, floor: u64) {
        *self = Tally {
            deleted: self.deleted + self.items,
            floor,
            ..Tally::default()
        };
    }
}

/// How items move between two accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moving {
    /// This account was merged, and its items go to the survivor.
    ToSurvivor(AccountId),
    /// The merge of that account into this one was undone, and its items go back.
    BackTo(AccountId),
    /// Items come from that account.
    ArrivingFrom(AccountId),
}

impl Moving {
    /// The account to which the items go, unless they arrive here.
    pub fn destination(&self) -> Option<&AccountId> {
        match self {
            Moving::ToSurvivor(account) | Moving::BackTo(account) => Some(account),
            Moving::ArrivingFrom(_) => None,
        }
    }
}
