//! The trails of rotated sessions. They reveal the reuse of an earlier token (RFC 9700, section
//! 4.14), and lead from a session's ID to its current key.
//!
//! Every token of a session carries the key of its first token. A hash of that key names the
//! session's *family*. A rotated session has two internal items, however often it is rotated:
//!
//! | key | value |
//! |---|---|
//! | the family, with a claim that leads to the account | the session's ID |
//! | the session's ID | its [`Trail`] |
//!
//! Both are removed with the session's last row. No check reads them, and they reserve no key of a
//! declared collection.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    AccountId, Feature, Item, ItemPlace, ItemValue, Millis, ROTATIONS_COLLECTION, Session, SessionId,
};

use super::unique_key_claim;
use crate::draft::{OpResult, PlanDraft};
use crate::{ItemKey, View};

/// For how long a rotated key may come again without being taken for stolen. Two tabs may race.
const GRACE_MS: u64 = 10_000;
/// The most keys of one session that are in their grace period. Earlier ones lose it.
const RECENT_KEYS_MAX: usize = 32;

/// A keyed hash of a session's collection and key.
type KeyHash = [u8; 16];

/// Where a rotated session is, and where it has just been.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Trail {
    /// The hash of the first key.
    family: KeyHash,
    /// When the session joined a family whose first key it had left before, or else `0`. The keys
    /// that it had until then are unknown, so all of them share this time.
    joined: Millis,
    /// The keys that were in their grace period at the last rotation, and when each was rotated.
    recent: Vec<(KeyHash, Millis)>,
    /// The current key.
    key: String,
}

impl Trail {
    /// The stored form: the fields in their order, with a count before `recent`.
    fn encode(&self) -> Vec<u8> {
        let mut bytes = [
            &self.family[..],
            &self.joined.0.to_be_bytes(),
            &[self.recent.len() as u8],
        ]
        .concat();
        for (hash, time) in &self.recent {
            bytes.extend(hash);
            bytes.extend(time.0.to_be_bytes());
        }
        bytes.extend(self.key.as_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        fn hash_and_time(bytes: &mut &[u8]) -> Option<(KeyHash, Millis)> {
            let (hash, rest) = bytes.split_first_chunk::<16>()?;
            let (time, rest) = rest.split_first_chunk::<8>()?;
            *bytes = rest;
            Some((*hash, Millis(u64::from_be_bytes(*time))))
        }
        let mut rest = bytes;
        let (family, joined) = hash_and_time(&mut rest)?;
        let (count, mut rest) = rest.split_first()?;
        let recent = (0..*count)
            .map(|_| hash_and_time(&mut rest))
            .collect::<Option<_>>()?;
        let key = std::str::from_utf8(rest).ok()?.to_owned();
        Some(Trail {
            family,
            joined,
            recent,
            key,
        })
    }

    /// Whether the key with this hash was rotated so recently that it may come again.
    fn forgives(&self, hash: &KeyHash, now: Millis) -> bool {
        let is_any = planted!("any-rotation-renews-the-grace");
        let mut recent = self.recent.iter();
        is_in_grace(self.joined, now)
            || recent.any(|(one, time)| (one == hash || is_any) && is_in_grace(*time, now))
    }
}

/// A time far in the future comes from a wrong clock, and must not prolong the grace period.
fn is_in_grace(rotated: Millis, now: Millis) -> bool {
    rotated.0.abs_diff(now.0) <= GRACE_MS
}

/// The address of the item for a family, or for a session's ID. Their lengths differ.
fn place_of(name: &[u8]) -> ItemPlace {
    let hex: String = name.iter().map(|byte| format!("{byte:02x}")).collect();
    ItemPlace::new(ROTATIONS_COLLECTION, hex)
}

impl<V: View> PlanDraft<'_, V> {
    /// Records that `session` moves from the key `from` to `to`. `first_key` comes from the caller,
    /// and may be wrong.
    pub(crate) fn record_rotation(
        &mut self,
        session: &mut Session,
        (from, to): (&ItemKey, &str),
        first_key: Option<&str>,
    ) -> OpResult<(), V> {
        if !self.has_feature(Feature::TokenReuse) {
            return Ok(());
        }
        let (account, now, own) = (&from.account, self.ctx.now, self.key_hash(&from.place));
        let first = first_key.filter(|key| *key != from.place.key);
        let first = first.map(|key| ItemPlace::new(&from.place.collection, key));
        let old = match session.is_rotated {
            true => self.trail(account, session.id)?,
            false => None,
        };
        let (family, joined) = match (&old, first) {
            (Some(old), Some(_)) => (old.family, old.joined),
            (None, Some(first)) if self.is_nobodys_key(&first)? => (self.key_hash(&first), now),
            // The caller's next token carries this key, if any.
            _ => (own, Millis(0)),
        };
        if old.as_ref().is_none_or(|old| old.family != family) {
            if let Some(old) = &old {
                self.leave_family(account, &old.family, session.id)?;
            }
            // The key's true owner takes the family from any session that has only named the key.
            let key = ItemKey::new(account, &place_of(&family));
            self.replace_item_without_hold_copy(&key, None)?;
            self.put_rotation_item(&key, session.id.0.to_vec(), true)?;
        }
        let mut recent = old.map(|old| old.recent).unwrap_or_default();
        recent.retain(|(_, time)| is_in_grace(*time, now));
        recent.push((own, now));
        recent.drain(..recent.len().saturating_sub(RECENT_KEYS_MAX));
        let trail = Trail {
            family,
            joined,
            recent,
            key: to.to_owned(),
        };
        session.is_rotated = true;
        self.put_rotation_item(
            &ItemKey::new(account, &place_of(&session.id.0)),
            trail.encode(),
            false,
        )
    }

    /// The account that has the family of a key at `place`, which is not live.
    pub(crate) fn owner_of_family(
        &mut self,
        place: &ItemPlace,
        first_key: Option<&str>,
    ) -> OpResult<Option<AccountId>, V> {
        self.unique_key_owner(&place_of(&self.family_of(place, first_key)))
    }

    /// The current key of the session that had the key `used`, if that is past its grace period.
    pub(crate) fn session_of_reused_key(
        &mut self,
        used: &ItemKey,
        first_key: Option<&str>,
    ) -> OpResult<Option<ItemKey>, V> {
        let ItemKey { account, place } = used;
        let Some(id) = self.session_of_family(account, &self.family_of(place, first_key))? else {
            return Ok(None);
        };
        let Some(trail) = self.trail(account, id)?.filter(|trail| trail.key != place.key) else {
            return Ok(None);
        };
        if trail.forgives(&self.key_hash(place), self.ctx.now) || planted!("reused-token-ends-nothing") {
            reached!("sessions.rotations-raced");
            return Ok(None);
        }
        let key = ItemKey::new(account, &ItemPlace::new(&place.collection, trail.key));
        let session = self
            .item_unless_surely_expired(&key)?
            .and_then(|item| item.session);
        Ok(session.is_some_and(|session| session.id == id).then_some(key))
    }

    /// The key that the session `id` has got in its last rotation. `collection` has its account and
    /// its collection.
    pub(crate) fn key_after_rotations(
        &mut self,
        collection: &ItemKey,
        id: SessionId,
    ) -> OpResult<Option<ItemKey>, V> {
        let ItemKey { account, place } = collection;
        let trail = self.trail(account, id)?;
        Ok(trail.map(|trail| ItemKey::new(account, &ItemPlace::new(&place.collection, trail.key))))
    }

    /// Whether the row at `key` is that of the session `id`, even if it has ended.
    pub(crate) fn is_row_of_session(&mut self, key: &ItemKey, id: SessionId) -> OpResult<bool, V> {
        let session = self.item_row_even_if_expired(key)?.and_then(|item| item.session);
        Ok(session.is_some_and(|session| session.id == id))
    }

    /// Remembers a rotated session whose row is about to go. It may get another key later in the
    /// plan, so its trail stays until the plan is complete.
    pub(super) fn note_removal_of_rotated_session(
        &mut self,
        key: &ItemKey,
        old: Option<&Item>,
        new: Option<&Item>,
    ) {
        let id_of = |item: &Item| {
            item.session
                .filter(|session| session.is_rotated)
                .map(|session| session.id)
        };
        if let Some(id) = old.and_then(id_of).filter(|id| new.and_then(id_of) != Some(*id)) {
            self.working_set.removed_rotated.push((key.clone(), id));
        }
    }

    /// Removes the trail and the family of each rotated session that the plan leaves without a row.
    pub(crate) fn remove_trails_of_ended_sessions(&mut self) -> OpResult<(), V> {
        for (ItemKey { account, place }, id) in std::mem::take(&mut self.working_set.removed_rotated) {
            let Some(trail) = self.trail(&account, id)? else {
                continue;
            };
            let current = ItemKey::new(&account, &ItemPlace::new(place.collection, trail.key));
            if !self.is_row_of_session(&current, id)? && !planted!("trail-outlives-its-session") {
                reached!("sessions.trail-removed");
                self.leave_family(&account, &trail.family, id)?;
                self.replace_item_without_hold_copy(&ItemKey::new(&account, &place_of(&id.0)), None)?;
            }
        }
        Ok(())
    }

    fn key_hash(&self, place: &ItemPlace) -> KeyHash {
        let mut hash = [0; 16];
        blake3::Hasher::new_keyed(&self.ctx.realm.slot_key)
            .update(b"rotated-key")
            .update(&unique_key_claim(place).claim_bytes())
            .finalize_xof()
            .fill(&mut hash);
        hash
    }

    fn family_of(&self, place: &ItemPlace, first_key: Option<&str>) -> KeyHash {
        self.key_hash(&ItemPlace::new(
            &place.collection,
            first_key.unwrap_or(&place.key),
        ))
    }

    /// Whether no session has this key, either as its current key or as its first.
    fn is_nobodys_key(&mut self, place: &ItemPlace) -> OpResult<bool, V> {
        Ok(self.unique_key_owner(place)?.is_none() && self.owner_of_family(place, None)?.is_none())
    }

    fn trail(&mut self, account: &AccountId, id: SessionId) -> OpResult<Option<Trail>, V> {
        let item = self.live_item(&ItemKey::new(account, &place_of(&id.0)))?;
        Ok(item.and_then(|item| Trail::decode(item.value.as_bytes())))
    }

    fn session_of_family(&mut self, account: &AccountId, family: &KeyHash) -> OpResult<Option<SessionId>, V> {
        let item = self.live_item(&ItemKey::new(account, &place_of(family)))?;
        Ok(item
            .and_then(|item| item.value.as_bytes().try_into().ok())
            .map(SessionId))
    }

    /// Removes a family, unless another session than `id` has taken it.
    fn leave_family(&mut self, account: &AccountId, family: &KeyHash, id: SessionId) -> OpResult<(), V> {
        if self.session_of_family(account, family)? == Some(id) {
            self.replace_item_without_hold_copy(&ItemKey::new(account, &place_of(family)), None)?;
        }
        Ok(())
    }

    fn put_rotation_item(&mut self, key: &ItemKey, value: Vec<u8>, is_claimed: bool) -> OpResult<(), V> {
        let item = Item {
            value: ItemValue::Data(value.into()),
            revision: 0,
            update_time: self.ctx.now,
            expire_time: None,
            counted_from: None,
            origin: None,
            payer: None,
            is_claimed,
            session: None,
        };
        self.replace_item_without_hold_copy(key, Some(item)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_of_a_trail_stay_the_same() {
        let trail = Trail {
            family: [1; 16],
            joined: Millis(2),
            recent: vec![([3; 16], Millis(4))],
            key: "k".into(),
        };
        let bytes = [&[1; 16][..], &[0; 7], &[2, 1], &[3; 16], &[0; 7], &[4], b"k"].concat();
        assert_eq!(trail.encode(), bytes);
        assert_eq!(Trail::decode(&bytes), Some(trail));
        assert_eq!(Trail::decode(&bytes[..40]), None);
    }
}
