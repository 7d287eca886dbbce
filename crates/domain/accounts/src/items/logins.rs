//! Makes room for a login's new session in a collection with a small item limit.
//!
//! Only logins evict sessions. Services also store other items there, such as one-time tokens, and
//! an attacker who can request those must not be able to log anyone out.

use holdfast_markers::{planted, reached};
use holdfast_types::{Collection, CollectionCounts, Item, ItemPlace, SessionRules};

use crate::draft::{OpResult, PlanDraft};
use crate::{ItemKey, View};

/// Maximum number of session keys in the inventory's list of eviction candidates
/// ([`CollectionCounts::logins`]). An account may have more sessions if the collection's item limit
/// was lowered. They are added when the list has room.
const EVICTION_CANDIDATES_MAX: usize = 2 * SessionRules::TRACKED_ITEMS_MAX as usize;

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
    /// Expired sessions are removed first, then the oldest live ones if eviction is enabled.
    pub(crate) fn evict_sessions_to_make_room_for(&mut self, key: &ItemKey) -> OpResult<(), V> {
        let ItemKey { account, place } = key;
        let rules = self.ctx.realm.config.collections.get(&place.collection);
        let tally = self.inventory(account).collections.get(&place.collection);
        let Some((rules, tally)) = rules.filter(|rules| rules.tracks_login_sessions()).zip(tally) else {
            return Ok(());
        };
        let evicts = rules.session_rules.evicts;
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
            // Sort order: sessions that have certainly expired (`start` is `None`), then those that
            // have expired only according to an unconfirmed log clock, then live ones.
            let stored = self.item_unless_surely_expired(&other)?;
            let start = stored.and_then(|item| item.session).map(|session| session.start);
            candidates.push((self.live_item(&other)?.is_some(), start, other));
        }
        candidates.sort_by_key(|(is_live, start, _)| (*is_live, *start));
        if planted!("eviction-takes-the-newest") {
            candidates.reverse();
        }
        for (_, start, other) in candidates.iter().take((count - rules.items_max) as usize) {
            if evicts || start.is_none() {
                reached!("sessions.evicted");
                self.set_item(other, None)?;
            }
        }
        // Write the new session again, which adds it to the list of eviction candidates. That list
        // may have been full before the evictions.
        let session = self.item_row_even_if_expired(key)?;
        self.replace_item_without_hold_copy(key, session).map(drop)
    }
}
