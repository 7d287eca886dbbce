//! Makes room for a new session in a full collection.
//!
//! If the limit is small, the inventory lists the sessions of logins, and a login evicts from that
//! list. Any other session can be found only by a scan. So a request that such sessions may block
//! is rejected. The leader then makes a [`SessionSurvey`], trims the collection, and repeats it.
//!
//! Only logins evict sessions. Services also store other items there, such as one-time tokens, and
//! an attacker who can request those must not be able to log anyone out.

use std::mem::take;

use holdfast_markers::sizes::ITEMS_PER_BACKGROUND_STEP_MAX;
use holdfast_markers::{planted, reached};
use holdfast_types::{
    Collection, CollectionCounts, Inventory, Item, ItemPlace, Millis, Rejection, SessionRules, Stamp,
};

use crate::draft::{OpResult, PlanDraft};
use crate::{ItemKey, SessionAction, SessionEndCause, View, item_bytes};

/// Maximum number of session keys in the inventory's list of eviction candidates
/// ([`CollectionCounts::logins`]). An account may have more sessions if the collection's item limit
/// was lowered. They are added when the list has room.
const EVICTION_CANDIDATES_MAX: usize = 2 * SessionRules::TRACKED_ITEMS_MAX as usize;
/// A trim takes no further session once its sessions have this many bytes.
const TRIM_BYTES_MAX: u64 = 256 * 1024;

/// A session's place in the order of eviction: the least recently used comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionRank {
    last_use: Millis,
    start: Option<Stamp>,
    key: String,
}

impl EvictionRank {
    fn of(key: String, item: &Item) -> Self {
        let start = item.session.map(|session| session.start);
        let last_use = if planted!("eviction-ignores-use") {
            Millis(0)
        } else {
            item.update_time
        };
        EvictionRank { last_use, start, key }
    }
}

/// What a scan has found in one account's collection of sessions.
#[derive(Debug, Default)]
pub struct SessionSurvey {
    /// The keys and sizes of the sessions that have ended, but still count.
    ended: Vec<(String, u64)>,
    /// The ranks and sizes of the live sessions that a login may evict.
    evictable: Vec<(EvictionRank, u64)>,
}

impl SessionSurvey {
    /// Adds a stored session. `safe_time` is a time that has certainly passed.
    pub fn add(
        &mut self,
        (inventory, rules): (&Inventory, &Collection),
        safe_time: Millis,
        place: ItemPlace,
        item: &Item,
    ) {
        if inventory.has_deleted(&place.collection, item) {
            return;
        }
        let bytes = item_bytes(&place, item);
        if item.has_expired(safe_time) {
            self.ended.push((place.key, bytes));
        } else if rules.session_rules.evicts && is_login_session(rules, item) {
            self.evictable.push((EvictionRank::of(place.key, item), bytes));
        }
    }

    /// The steps that remove the ended sessions, and evict all but `items_max` of the others.
    pub fn into_trims(mut self, items_max: u64) -> Vec<SessionAction> {
        self.evictable.sort();
        let last = (self.evictable.len() as u64).checked_sub(items_max.saturating_add(1));
        let evict_through = last.map(|at| self.evictable[at as usize].0.clone());
        // The sessions that stay come last, when the inventory's list has room for them.
        let evictable = self.evictable.into_iter().map(|(rank, bytes)| (rank.key, bytes));
        let mut all = self.ended.into_iter().chain(evictable).peekable();
        let (mut trims, mut keys, mut sum) = (Vec::new(), Vec::new(), 0);
        while let Some((key, bytes)) = all.next() {
            keys.push(key);
            sum += bytes;
            if keys.len() >= ITEMS_PER_BACKGROUND_STEP_MAX || sum >= TRIM_BYTES_MAX || all.peek().is_none() {
                sum = 0;
                trims.push(SessionAction::Trim {
                    keys: take(&mut keys),
                    evict_through: evict_through.clone(),
                });
            }
        }
        trims
    }
}

/// Whether the item is a session that no login has created.
pub(super) fn is_non_login(item: &Item) -> bool {
    item.session.is_some_and(|session| !session.is_login)
}

/// Whether this login session is missing from [`CollectionCounts::logins`], and that list has room
/// for it.
pub(super) fn is_untracked_login_session(
    tally: &CollectionCounts,
    rules: &Collection,
    key: &String,
    item: &Item,
) -> bool {
    is_login_session(rules, item)
        && tally.logins.len() < EVICTION_CANDIDATES_MAX
        && !tally.logins.contains(key)
}

fn is_login_session(rules: &Collection, item: &Item) -> bool {
    rules.tracks_login_sessions() && item.session.is_some_and(|session| session.is_login)
}

/// Updates the list of login sessions for an item that is written or removed.
pub(super) fn update_login_session_list(
    tally: &mut CollectionCounts,
    rules: Option<&Collection>,
    key: &String,
    new: Option<&Item>,
) {
    match rules.zip(new).filter(|(rules, new)| is_login_session(rules, new)) {
        Some((rules, new)) if is_untracked_login_session(tally, rules, key, new) => {
            tally.logins.push(key.clone())
        }
        Some(_) => {}
        None => tally.logins.retain(|listed| listed != key),
    }
}

impl<V: View> PlanDraft<'_, V> {
    /// Removes other sessions if the new session at `key` exceeds the collection's item limit.
    /// Expired sessions are removed first, then the least recently used if eviction is enabled.
    pub(crate) fn evict_sessions_to_make_room_for(&mut self, key: &ItemKey) -> OpResult<(), V> {
        let ItemKey { account, place } = key;
        let rules = self.ctx.realm.config.collections.get(&place.collection);
        let tally = self.inventory(account).collections.get(&place.collection);
        let Some((rules, tally)) = rules.filter(|rules| rules.tracks_login_sessions()).zip(tally) else {
            return Ok(());
        };
        let evicts = rules.session_rules.evicts;
        let has_unknown = tally.items > tally.logins.len() as u64 + tally.non_logins;
        if evicts && has_unknown && tally.items > rules.items_max {
            self.require_trimmed_sessions()?;
        }
        let others = tally.logins.iter().filter(|listed| **listed != place.key);
        let count = if evicts {
            others.clone().count() as u64 + 1
        } else {
            tally.items
        };
        if count <= rules.items_max {
            return Ok(());
        }
        let others = others.map(|listed| ItemKey::new(account, &ItemPlace::new(&place.collection, listed)));
        let mut candidates = Vec::new();
        for other in others.collect::<Vec<_>>() {
            // Sort order: sessions that have certainly expired (`rank` is `None`), then those that
            // have expired only according to an unconfirmed log clock, then live ones.
            let stored = self.item_unless_surely_expired(&other)?;
            let rank = stored.map(|item| EvictionRank::of(other.place.key.clone(), &item));
            candidates.push((self.live_item(&other)?.is_some(), rank, other));
        }
        candidates.sort();
        if planted!("eviction-takes-the-newest") {
            candidates.reverse();
        }
        for (_, rank, other) in candidates.iter().take((count - rules.items_max) as usize) {
            if evicts || rank.is_none() {
                reached!("sessions.evicted");
                self.end_session(other, SessionEndCause::Eviction)?;
            }
        }
        // Write the new session again, which adds it to the list of eviction candidates. That list
        // may have been full before the evictions.
        let session = self.item_row_even_if_expired(key)?;
        self.replace_item_without_hold_copy(key, session).map(drop)
    }

    /// Rejects a request for a new session, unless the leader has trimmed its collection.
    pub(crate) fn require_trimmed_sessions(&self) -> Result<(), Rejection> {
        let is_trimmed = self
            .request
            .operation
            .transaction()
            .is_some_and(|all| all.is_trimmed);
        if is_trimmed {
            return Ok(());
        }
        reached!("sessions.untrimmed");
        Err(Rejection::SessionsUntrimmed)
    }

    /// Runs [`SessionAction::Trim`] for one session. The scan is older than this plan, so the
    /// session is checked again.
    pub(crate) fn trim_session(
        &mut self,
        key: &ItemKey,
        evict_through: Option<&EvictionRank>,
    ) -> OpResult<(), V> {
        let ItemKey { account, place } = key;
        let Some(item) = self.item_unless_surely_expired(key)? else {
            return self.set_item(key, None);
        };
        let rules = &self.ctx.realm.config.collections[&place.collection];
        let is_surplus =
            evict_through.is_some_and(|last| EvictionRank::of(place.key.clone(), &item) <= *last);
        if is_surplus && rules.session_rules.evicts && is_login_session(rules, &item) {
            reached!("sessions.evicted-by-a-trim");
            return self.end_session(key, SessionEndCause::Eviction);
        }
        let tallies = &mut self.inventory_mut(account).collections;
        let tally = tallies.entry(place.collection.clone()).or_default();
        update_login_session_list(tally, Some(rules), &place.key, Some(&item));
        Ok(())
    }
}
