//! Sessions: the session data of an item, the rules of session collections, and the session stamp.
//!
//! The stamp changes whenever the sessions of an account end. It is computed from the account's
//! header and the realm's row. So one small write ends any number of sessions, of one account or of
//! all.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Account, AccountId, Collection, ItemPlace, Millis, Realm, RealmConfig, Stamp};

/// A session in continuous use has its expiry extended this many times per idle timeout.
const RENEWALS_PER_TIMEOUT: u64 = 10;
/// A session in use is extended at least this often, so that retention rules and a user's list of
/// devices show that it is in use.
const RENEWAL_INTERVAL_MS_MAX: u64 = 3_600_000;

/// The session data of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    /// The session's id. It stays the same when the session gets a new key.
    pub id: SessionId,
    /// When the session began. This is a stamp, so that a correction of the log clock applies to
    /// it.
    pub start: Stamp,
    /// How long the session lasts after a use.
    pub idle: IdleTimeout,
    /// Whether a login created the session. At the collection's item limit, only such sessions
    /// evict others or are evicted.
    pub is_login: bool,
    /// Whether the session has had another key, and so has a trail in
    /// [`ROTATIONS_COLLECTION`](crate::ROTATIONS_COLLECTION).
    pub is_rotated: bool,
    /// When the session is next checked for expiry. `None` for a session written by release 0.6.0,
    /// which the cleanup of the account's items removes instead.
    pub due: Option<Millis>,
}

/// How long a session lasts after a use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleTimeout {
    /// The collection's current idle timeout.
    OfCollection,
    /// The session's own idle timeout, in milliseconds.
    Own(u64),
    /// No idle timeout: the expiry is fixed.
    Never,
}

impl Session {
    /// The session's idle timeout in milliseconds. `None`: its expiry is fixed.
    pub fn idle_ms(&self, rules: &Collection) -> Option<u64> {
        match self.idle {
            IdleTimeout::OfCollection => rules.default_ttl_ms,
            IdleTimeout::Own(ms) => Some(ms),
            IdleTimeout::Never => None,
        }
    }

    /// The time after which a session check should also extend the session. `written` is the time
    /// of its last write, and `end` is its current expiry.
    pub fn slide_time(&self, rules: &Collection, written: Millis, end: Millis) -> Millis {
        let Some(idle_ms) = self.idle_ms(rules) else {
            return written.plus(RENEWAL_INTERVAL_MS_MAX);
        };
        // A write that changes only the value does not restart the idle timeout. So derive the last
        // restart from the expiry, and not only from `written`.
        let can_last_longer = self.end(rules, end.plus(1)) > end;
        let used = if can_last_longer {
            written.min(end.minus(idle_ms))
        } else {
            written
        };
        used.plus((idle_ms / RENEWALS_PER_TIMEOUT).min(RENEWAL_INTERVAL_MS_MAX))
    }

    /// When the session ends: at `expiry`, or earlier if the absolute timeout requires it.
    pub fn end(&self, rules: &Collection, expiry: Millis) -> Millis {
        let lifetime_ms = rules.session_rules.lifetime_max_ms;
        lifetime_ms.map_or(expiry, |ms| expiry.min(self.start.millis().plus(ms)))
    }
}

/// The public name of a session. It cannot be used to authenticate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionId(pub [u8; 12]);

impl SessionId {
    /// Derives a session's ID from its first key and the inventory revision at which it began. The
    /// derivation must never change, because sessions of release 0.6.0 store no ID and derive it
    /// with revision `0`.
    pub fn derive(realm: &Realm, account: &AccountId, place: &ItemPlace, revision: u64) -> Self {
        let named = [account.as_str(), &place.collection, &place.key].join("/");
        let mut id = [0; 12];
        blake3::Hasher::new_keyed(&realm.slot_key)
            .update(b"session-id")
            .update(&revision.to_be_bytes())
            .update(named.as_bytes())
            .finalize_xof()
            .fill(&mut id);
        SessionId(id)
    }

    /// Reads the text that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let mut id = [0; 12];
        hex::decode_to_slice(text, &mut id).ok()?;
        Some(SessionId(id))
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Additional rules for a session collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SessionRules {
    /// The absolute timeout: a session ends this many milliseconds after its start.
    pub lifetime_max_ms: Option<u64>,
    /// Whether a login at the item limit evicts the least recently used session.
    pub evicts: bool,
    /// The most recent increase or removal of the absolute timeout.
    pub raise: Option<Raise>,
    /// The newest stamp when the collection was declared. Earlier sessions belong to a dropped
    /// collection of the same name, and have ended.
    #[serde(default)]
    pub declared: Option<Stamp>,
    /// Whether only the role `login` may store sessions, while all writers may end them. This is so
    /// unless the declaration names its write roles.
    #[serde(default)]
    pub only_login_stores: bool,
}

/// Records an increase of the absolute timeout, so that sessions that had already timed out stay
/// ended. The timeout is enforced on reads, so the sessions' rows do not show that they ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Raise {
    /// The newest stamp when the timeout was increased. Sessions that began after this stamp are
    /// not affected, even if the clock was wrong.
    pub stamp: Stamp,
    /// Sessions that began at or before this time had already ended.
    pub ended_through: Millis,
    /// The previous timeout in milliseconds, until [`Self::take_effect_at`] is called. It stays in
    /// force while the increase waits for its log entry, whose time is unknown until then.
    #[serde(default)]
    pub replaced_ms: Option<u64>,
}

impl Raise {
    /// Moves the cutoff to `entry`, the stamp of the log entry that has stored this increase.
    pub fn take_effect_at(&mut self, entry: Stamp) {
        if let Some(ms) = self.replaced_ms.take() {
            self.stamp = entry;
            self.ended_through = self.ended_through.max(entry.millis().minus(ms));
        }
    }
}

impl SessionRules {
    /// The largest `items_max` for which the inventory lists a collection's login sessions as
    /// eviction candidates. It is small, because each session check that misses the cache decodes
    /// that list.
    pub const TRACKED_ITEMS_MAX: u64 = 32;

    /// Records an increase of the absolute timeout, if there is one when these rules replace `old`
    /// at `stamp`. `safe_time` is a time that has certainly passed.
    pub fn follow(&mut self, old: &SessionRules, stamp: Stamp, safe_time: Millis) {
        let is_raised = |old_ms: &u64| self.lifetime_max_ms.is_none_or(|ms| ms > *old_ms);
        self.declared = old.declared;
        self.raise = match old.lifetime_max_ms.filter(is_raised) {
            Some(old_ms) => {
                // Ignore the cutoff of the previous increase if it lies in the future, which
                // happens after the log clock was set back.
                let earlier = old.raise.map(|raise| raise.ended_through);
                let earlier = earlier.filter(|time| *time <= safe_time).unwrap_or_default();
                let ended_through = safe_time.minus(old_ms).max(earlier);
                Some(Raise {
                    stamp,
                    ended_through,
                    replaced_ms: Some(old_ms),
                })
            }
            None => old.raise,
        };
    }
}

/// The one session that stays valid when a change ends the account's other sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptSession {
    /// The session.
    pub place: ItemPlace,
    /// Whether the change is refused unless the session is valid.
    pub is_required: bool,
}

/// Which collections of a realm a new [`SessionStamp`] affects. Both lists are sorted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionStampScope {
    /// The session collections, whose items end when the session stamp changes.
    pub reached: Vec<String>,
    /// The other collections whose items may grant access. Ending sessions leaves these items
    /// valid.
    pub unreached: Vec<String>,
}

impl SessionStampScope {
    /// The collections affected by ending one account's sessions. Those that the realm owns are
    /// left out.
    pub fn of_account(config: &RealmConfig) -> Self {
        Self::for_matching_collections(config, |rules| rules.of_realm.is_none())
    }

    /// The collections affected by ending all sessions of the realm.
    pub fn of_realm(config: &RealmConfig) -> Self {
        Self::for_matching_collections(config, |_| true)
    }

    fn for_matching_collections(config: &RealmConfig, counts: impl Fn(&Collection) -> bool) -> Self {
        let mut reach = Self::default();
        for (name, rules) in config.collections.iter().filter(|(_, rules)| counts(rules)) {
            if rules.sessions {
                reach.reached.push(name.clone());
            } else if rules.has_tokens() || rules.is_undecided() {
                reach.unreached.push(name.clone());
            }
        }
        reach
    }
}

/// A value that all live sessions of an account share. Changing it ends them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionStamp(pub [u8; 16]);

impl SessionStamp {
    /// The account's current session stamp. Inventories store it, so this derivation must never
    /// change.
    pub fn of(realm: &Realm, account: &Account) -> Self {
        let mut stamp = [0; 16];
        blake3::Hasher::new_keyed(&realm.slot_key)
            .update(b"session-stamp")
            .update(&realm.session_seed)
            .update(&account.sessions_ended_ms.to_be_bytes())
            .update(account.id.as_str().as_bytes())
            .finalize_xof()
            .fill(&mut stamp);
        SessionStamp(stamp)
    }

    /// Reads the text that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let mut stamp = [0; 16];
        hex::decode_to_slice(text, &mut stamp).ok()?;
        Some(SessionStamp(stamp))
    }
}

impl fmt::Display for SessionStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Era;

    #[test]
    fn a_raise_ends_the_sessions_that_time_out_before_its_entry() {
        let at = |ms| Era::FIRST.at(Millis(ms));
        let old = SessionRules {
            lifetime_max_ms: Some(100),
            ..SessionRules::default()
        };
        let mut new = SessionRules::default();
        new.follow(&old, at(1_000), Millis(1_000));
        let mut raise = new.raise.unwrap();
        assert_eq!(raise.ended_through, Millis(900));
        // A later write of the realm's row must not move the cutoff again.
        for entry in [1_040, 5_000] {
            raise.take_effect_at(at(entry));
            assert_eq!((raise.stamp, raise.ended_through), (at(1_040), Millis(940)));
        }
    }
}
