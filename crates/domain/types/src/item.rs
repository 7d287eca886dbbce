//! Items: values that services keep under an account, in collections that the realm declares.
//!
//! Each item is a separate row. One more row, the account's [`Inventory`], determines which of them
//! are live. So one small write deletes a million items, and their rows are removed later.
//!
//! The realm owns items in the same way, under [`AccountId::realm`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Account, AccountId, Millis, Realm, Role, Session, SessionRules, SessionStamp, Stamp};

/// The collection with the items that were replaced or removed under a legal hold.
pub const HELD_ITEMS_COLLECTION: &str = "_held";
/// The collection with copies of taken (read and deleted) items, for retries of the requests that
/// took them.
pub const TAKEN_ITEMS_COLLECTION: &str = "_taken";
/// The collection with the trails of rotated sessions, which lead to their current keys.
pub const ROTATIONS_COLLECTION: &str = "_rotations";

/// The rules of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    /// The roles that may read the collection.
    pub read_roles: BTreeSet<Role>,
    /// The roles that may write the collection.
    pub write_roles: BTreeSet<Role>,
    /// If not empty, only these callers may use the collection.
    pub callers: BTreeSet<String>,
    /// The maximum size of a value, in bytes.
    pub value_bytes_max: u32,
    /// The maximum number of items per account.
    pub items_max: u64,
    /// The lifetime of an item without an expiry of its own, milliseconds. `None`: unlimited.
    pub default_ttl_ms: Option<u64>,
    /// Whether changes of the collection's items are recorded in the change log.
    pub feed: bool,
    /// What a merge of accounts does with the collection's items.
    pub on_merge: OnMerge,
    /// An operator's override of [`Self::is_secret`]. `None`: the default applies.
    pub secret: Option<bool>,
    /// Whether a key belongs to at most one account of the realm.
    pub unique_keys: bool,
    /// Set if the items belong to the realm instead of an account.
    #[serde(default)]
    pub of_realm: Option<OfRealm>,
    /// Whether the items are sessions, which end when their account's [`SessionStamp`] changes.
    #[serde(default)]
    pub sessions: bool,
    /// Additional rules for sessions.
    #[serde(default)]
    pub session_rules: SessionRules,
    /// Whether the items let someone into their account, as API tokens do. `None`: not declared.
    #[serde(default)]
    pub tokens: Option<bool>,
    /// Whether the end of a session is recorded as a login event.
    #[serde(default)]
    pub session_events: bool,
}

/// Additional rules for a collection that the realm owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfRealm {
    /// The operator's explicit setting for [`Collection::ttl_max_ms`].
    pub ttl_max_ms: Option<u64>,
    /// Whether an operator has declared that the collection contains no personal data.
    pub no_personal_data: bool,
}

impl Collection {
    /// Whether the collection may hold authentication secrets. Unless an operator overrides it,
    /// this is true if it has unique keys, if only the login and operator roles can read it, or if
    /// it is limited to named callers.
    pub fn is_secret(&self) -> bool {
        let is_for_logins = self
            .read_roles
            .iter()
            .all(|role| matches!(role, Role::Login | Role::Operator));
        self.secret
            .unwrap_or(self.unique_keys || self.has_tokens() || is_for_logins || !self.callers.is_empty())
    }

    /// Whether the items' keys may be bearer tokens: knowing a key may be enough to gain access.
    pub fn may_have_tokens(&self) -> bool {
        self.has_tokens() || ((self.unique_keys || self.of_realm.is_some()) && self.secret != Some(false))
    }

    /// Whether the collection is declared to hold tokens that are not sessions.
    pub fn has_tokens(&self) -> bool {
        self.tokens == Some(true) && !self.sessions
    }

    /// Whether the items may be tokens, and the rule `tokens` is not declared.
    pub fn is_undecided(&self) -> bool {
        self.tokens.is_none()
            && !self.sessions
            && (self.unique_keys || self.may_have_tokens() || self.is_secret())
    }

    /// The lifetime of an item that is written without an expiry, in milliseconds. `None`: it does
    /// not expire.
    pub fn effective_default_ttl_ms(&self) -> Option<u64> {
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

    /// Whether inventories list this collection's login sessions in [`CollectionCounts::logins`].
    pub fn tracks_login_sessions(&self) -> bool {
        self.sessions && self.items_max <= SessionRules::TRACKED_ITEMS_MAX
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
            tokens: None,
            session_events: false,
        }
    }
}

/// What a merge does with the items of the merged account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnMerge {
    /// The surviving account gets the items whose keys it lacks. The other items are hidden, as
    /// with `SetAside`.
    Move,
    /// The items are hidden until the merge is undone, and deleted when it is final.
    SetAside,
    /// The items are deleted at once.
    Delete,
}

/// The address of an item within its account.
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

    /// The address of the copy that is kept for retries when a request takes (reads and deletes) an
    /// item. `revision` is that of the inventory, and `write` is the step's position in the
    /// transaction.
    pub fn for_taken_copy(revision: u64, write: Option<usize>) -> Self {
        let key = write.map_or_else(|| revision.to_string(), |at| format!("{revision}/{at}"));
        ItemPlace::new(TAKEN_ITEMS_COLLECTION, key)
    }

    /// Whether the item is internal to Holdfast. No declared collection has such a name.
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
    /// The bytes of the value.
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
    /// The revision of the inventory at which the item was written. The etag is this number in
    /// decimal.
    pub revision: u64,
    /// When the item was written.
    pub update_time: Millis,
    /// The item expires when the log clock reaches this time.
    pub expire_time: Option<Millis>,
    /// The start of the item's lifetime, set only if the log clock may have been ahead then. It
    /// lets a later clock correction adjust the expiry.
    pub counted_from: Option<Stamp>,
    /// The merged account that the item came from. The item goes back there if the merge is undone.
    pub origin: Option<AccountId>,
    /// The caller whose quota the item counts against.
    pub payer: Option<String>,
    /// Whether the item was written together with a claim, the row that reserves its unique key.
    pub is_claimed: bool,
    /// Set if the item is a session. For sessions of release 0.6.0, it is derived when the item is
    /// read.
    pub session: Option<Session>,
}

impl Item {
    /// Whether the item has expired when the log clock shows this time.
    pub fn has_expired(&self, log_clock: Millis) -> bool {
        self.expire_time.is_some_and(|time| time <= log_clock)
    }

    /// When the item is next checked for expiry, if it is a session with its own deadline.
    pub fn due(&self) -> Option<Millis> {
        self.session?.due
    }

    /// When the background cleanup of the account's items must remove this item. `None`: it never
    /// expires, or is a session with its own deadline.
    pub fn cleanup_time(&self) -> Option<Millis> {
        self.expire_time.filter(|_| self.due().is_none())
    }
}

/// The metadata of an account's items.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inventory {
    /// Grows by one with each change of the items.
    pub revision: u64,
    /// The item counts of each collection that has stored rows.
    pub collections: BTreeMap<String, CollectionCounts>,
    /// Whether the items are hidden because the account is merged into another one.
    pub is_set_aside: bool,
    /// Set while a merge or its undo moves the items to another account. Requests for the items
    /// have to wait until then.
    pub moving: Option<ItemTransfer>,
    /// When the next cleanup of the items is due. It stays set until that cleanup has finished.
    pub due: Option<Millis>,
    /// When the following cleanup is needed: the earliest such time among the items that were
    /// scanned or written since the last cleanup began.
    pub soonest: Option<Millis>,
    /// The last item that the current cleanup has scanned.
    pub visited: Option<ItemPlace>,
    /// The stamp of the last change event for these items. Ignored if [`Self::has_event`] is set.
    pub last_event: Option<Stamp>,
    /// Whether a change event was written together with this inventory row. If so, the event has
    /// the same stamp as the row.
    pub has_event: bool,
    /// When a caller last changed the items. Set only if Holdfast itself has rewritten the
    /// inventory since.
    pub idle_since: Option<Millis>,
    /// The state of the expiry index. Only the realm's inventory uses it. An account's expired
    /// items are found by scanning all its items.
    pub expiries: ExpiryIndex,
}

/// The state of the index that sorts the realm's items by expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExpiryIndex {
    /// A lower bound for the expiry times in the index. Scans begin here, to skip the tombstones of
    /// deleted entries. `None`: the index is empty.
    pub first: Option<Stamp>,
    /// The earliest index entry that was written after [`Self::revision`]. A scan may have missed
    /// such entries.
    pub first_new: Option<Stamp>,
    /// The revision of the inventory at which a scan last set [`Self::first`].
    pub revision: u64,
    /// When the next scan of the index for expired items is due.
    pub due: Option<Millis>,
}

impl Inventory {
    /// Whether the inventory has sessions, so that [`Self::end_sessions`] may change it.
    pub fn has_sessions(&self) -> bool {
        self.collections.values().any(|tally| tally.stamp.is_some())
    }

    /// Marks sessions as deleted if their session stamp is outdated, or if their collection is no
    /// longer declared for sessions. Returns whether there were any.
    pub fn end_sessions(&mut self, realm: &Realm, account: Option<&Account>) -> bool {
        let mut has_ended = false;
        for (name, tally) in &mut self.collections {
            let current = || account.map(|account| SessionStamp::of(realm, account));
            if tally.stamp.is_some()
                && (tally.stamp != current() || !realm.config.is_session_collection(name))
            {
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

    /// Whether a stored item is live at `log_clock`: neither expired nor deleted with its
    /// collection.
    pub fn has(&self, collection: &str, item: &Item, log_clock: Millis) -> bool {
        !self.has_deleted(collection, item) && !item.has_expired(log_clock)
    }

    /// When a caller last changed the items. `stamp` is the stamp of the inventory's row.
    pub fn last_use(&self, stamp: Stamp) -> Millis {
        self.idle_since.unwrap_or(stamp.millis())
    }

    /// The stamp of the last change event for the items. `stamp` is the stamp of the inventory's
    /// row.
    pub fn newest_event_stamp(&self, stamp: Stamp) -> Option<Stamp> {
        if self.has_event {
            Some(stamp)
        } else {
            self.last_event
        }
    }
}

/// The item counts of one collection of an account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CollectionCounts {
    /// The number of stored items that were not deleted with the collection (revision above
    /// `floor`). Some may have expired.
    pub items: u64,
    /// How many of [`Self::items`] were written with a claim that reserves their unique key.
    pub claimed: u64,
    /// The number of deleted items, with revisions up to `floor`, whose rows await cleanup.
    pub deleted: u64,
    /// The revision of the inventory at which the collection was last deleted.
    pub floor: u64,
    /// The session stamp under which the current items were written, if they are sessions.
    pub stamp: Option<SessionStamp>,
    /// The keys of the sessions that logins have created, if [`Collection::tracks_login_sessions`].
    /// Evaluating a request cannot scan rows, so a login picks sessions to evict from this list. A
    /// session that is missing here is added at its next write, or by a login at the limit.
    pub logins: Vec<String>,
    /// A lower bound for how many of [`Self::items`] are sessions that no login has created. A
    /// login needs no scan if these and [`Self::logins`] are all.
    pub non_logins: u64,
}

impl CollectionCounts {
    /// Marks the items written up to the inventory revision `floor` as deleted.
    pub fn clear(&mut self, floor: u64) {
        *self = CollectionCounts {
            deleted: self.deleted + self.items,
            floor,
            ..CollectionCounts::default()
        };
    }
}

/// How items move between two accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemTransfer {
    /// This account was merged, and its items go to the survivor.
    ToSurvivor(AccountId),
    /// The merge of the named account into this one was undone, and its items go back.
    BackTo(AccountId),
    /// Items arrive from the named account.
    ArrivingFrom(AccountId),
}

impl ItemTransfer {
    /// The account that the items move to. `None` if they move to this account.
    pub fn destination(&self) -> Option<&AccountId> {
        match self {
            ItemTransfer::ToSurvivor(account) | ItemTransfer::BackTo(account) => Some(account),
            ItemTransfer::ArrivingFrom(_) => None,
        }
    }
}
