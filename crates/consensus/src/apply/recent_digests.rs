//! The digests of the last states, so that members can find out whether they have the same state.
//!
//! Members apply the log at different speeds. So each member remembers its digest after each recent
//! entry, and sends the others a sample: the digests after its newest entries, and after every
//! [`OLDER_DIGEST_STRIDE`]th entry before them. The newest digests reveal a difference at once
//! between members that are close. The others are at the same indexes on all members, however far
//! apart they are.

use std::collections::VecDeque;

/// Number of digests that are kept. A member that lags by more entries cannot be compared until it
/// has caught up.
const RECENT_DIGESTS_MAX: usize = 4_096;
/// Number of newest entries whose digests are sent to other members.
const NEWEST_DIGESTS_SENT: u64 = 16;
/// Of the older digests, only that of every `OLDER_DIGEST_STRIDE`th entry is sent to other members.
const OLDER_DIGEST_STRIDE: u64 = 64;
/// Number of older digests, one per `OLDER_DIGEST_STRIDE` entries, that are sent to other members.
/// At peak load they span a fraction of a second.
const OLDER_DIGESTS_SENT: u64 = 32;

/// The digest of everything that was applied up to a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateDigest {
    /// The log index of the entry.
    pub index: u64,
    /// The digest, which is equal on all replicas.
    pub digest: [u8; 16],
}

/// The digest of the state after each of the last entries.
#[derive(Debug, Default)]
pub(crate) struct RecentDigests {
    /// The log index that follows the entry of the newest digest.
    next_index: u64,
    /// The digests of consecutive entries, oldest first.
    digests: VecDeque<[u8; 16]>,
}

impl RecentDigests {
    /// Adds the digest of the state after the entry at `index`. After a gap, as when a snapshot is
    /// installed, earlier states are forgotten.
    pub(crate) fn add(&mut self, index: u64, digest: [u8; 16]) {
        if index != self.next_index {
            self.digests.clear();
        } else if self.digests.len() == RECENT_DIGESTS_MAX {
            self.digests.pop_front();
        }
        self.digests.push_back(digest);
        self.next_index = index + 1;
    }

    /// The digest of the state after the entry at `index`. `None`: the entry is not applied yet, or
    /// the digest is no longer remembered.
    pub(crate) fn digest_after(&self, index: u64) -> Option<[u8; 16]> {
        let newer = self.next_index.checked_sub(index.checked_add(1)?)?;
        let place = self.digests.len().checked_sub(usize::try_from(newer).ok()?)?;
        self.digests.get(place.checked_sub(1)?).copied()
    }

    /// The sample of digests that is sent to other members for comparison.
    pub(crate) fn digest_sample(&self) -> Vec<StateDigest> {
        let Some(last) = self.next_index.checked_sub(1) else {
            return Vec::new();
        };
        let newest = last.saturating_sub(NEWEST_DIGESTS_SENT - 1)..=last;
        let earlier =
            (0..OLDER_DIGESTS_SENT).map_while(|back| (last / OLDER_DIGEST_STRIDE).checked_sub(back));
        let earlier = earlier.map(|number| number * OLDER_DIGEST_STRIDE);
        let indexes = earlier
            .filter(|index| !newest.contains(index))
            .chain(newest.clone());
        let with_digest = |index| {
            let digest = self.digest_after(index)?;
            Some(StateDigest { index, digest })
        };
        indexes.filter_map(with_digest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_states_are_remembered_until_there_is_a_gap() {
        let mut recent = RecentDigests::default();
        assert_eq!(recent.digest_after(0), None);
        assert_eq!(recent.digest_after(u64::MAX), None);
        let digest = |index: u64| [index as u8; 16];
        let last = RECENT_DIGESTS_MAX as u64 + 6;
        for index in 5..=last {
            recent.add(index, digest(index));
        }
        assert_eq!([4, 5, 6].map(|index| recent.digest_after(index)), [None; 3]);
        assert_eq!(recent.digest_after(7), Some(digest(7)));
        assert_eq!(recent.digest_after(last), Some(digest(last)));
        assert_eq!(recent.digest_after(last + 1), None);
        recent.add(last + 10, digest(1));
        assert_eq!(
            [last, last + 9].map(|index| recent.digest_after(index)),
            [None; 2]
        );
        assert_eq!(recent.digest_after(last + 10), Some(digest(1)));
    }

    #[test]
    fn members_at_different_entries_have_digests_to_compare() {
        let told = |last: u64| {
            let mut recent = RecentDigests::default();
            for index in 0..=last {
                recent.add(index, [index as u8; 16]);
            }
            let told = recent.digest_sample().into_iter();
            told.map(|told| told.index).collect::<Vec<_>>()
        };
        assert!(RecentDigests::default().digest_sample().is_empty());
        assert_eq!(told(2), [0, 1, 2]);
        let expected = [[64, 0].to_vec(), (85..=100).collect()].concat();
        assert_eq!(told(100), expected);
        let (ahead, behind) = (told(9_000), told(7_500));
        assert_eq!(ahead.len() as u64, NEWEST_DIGESTS_SENT + OLDER_DIGESTS_SENT);
        assert!(ahead.iter().any(|index| behind.contains(index)));
    }
}
