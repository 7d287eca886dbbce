//! Counts the distinct accounts that each caller has seen on this node within a day.
//!
//! An account counts once, so a program may read the same pages as often as it likes. Only a hash
//! of each name is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A caller's count of accounts resets this long after the first account was counted.
const QUOTA_PERIOD: Duration = Duration::from_secs(86_400);

/// The accounts that each caller has seen, by the caller's name.
#[derive(Debug, Default)]
pub struct DisclosureQuotas(Mutex<BTreeMap<String, AccountsSeenInPeriod>>);

/// A slot in a caller's daily limit of accounts, held by a write in progress. It counts as one
/// account until it is dropped.
pub(crate) type Reservation = Arc<()>;

#[derive(Debug)]
struct AccountsSeenInPeriod {
    until: Instant,
    accounts: BTreeSet<u64>,
    /// Each write in progress holds a clone, so the reference count is the number of reservations.
    changing: Reservation,
}

impl DisclosureQuotas {
    /// Adds these accounts to the caller's daily count, unless the count would exceed `limit`. The
    /// error is the time until the count resets.
    pub(super) fn take(
        &self,
        caller: &str,
        accounts: &[&str],
        limit: usize,
        now: Instant,
    ) -> Result<(), Duration> {
        let mut new = name_hashes(accounts);
        self.with_seen_accounts(caller, now, |seen| {
            new.retain(|account| !seen.accounts.contains(account));
            if !new.is_empty() && seen.accounts.len() + new.len() > limit {
                return Err(seen.until - now);
            }
            seen.accounts.extend(new);
            Ok(())
        })
    }

    /// Reserves one account of the caller's daily limit for a write. The error is as for
    /// [`Self::take`].
    pub(super) fn reserve(&self, caller: &str, limit: usize, now: Instant) -> Result<Reservation, Duration> {
        self.with_seen_accounts(caller, now, |seen| {
            match seen.accounts.len() + Arc::strong_count(&seen.changing) <= limit {
                true => Ok(seen.changing.clone()),
                false => Err(seen.until - now),
            }
        })
    }

    /// Adds these accounts to the caller's count, even if that exceeds the limit.
    pub(super) fn count_accounts(&self, caller: &str, accounts: &[&str], now: Instant) {
        self.with_seen_accounts(caller, now, |seen| seen.accounts.extend(name_hashes(accounts)));
    }

    fn with_seen_accounts<T>(
        &self,
        caller: &str,
        now: Instant,
        change: impl FnOnce(&mut AccountsSeenInPeriod) -> T,
    ) -> T {
        let mut callers = self.0.lock();
        callers.retain(|_, seen| seen.until > now);
        change(
            callers
                .entry(caller.to_owned())
                .or_insert_with(|| AccountsSeenInPeriod {
                    until: now + QUOTA_PERIOD,
                    accounts: BTreeSet::new(),
                    changing: Reservation::default(),
                }),
        )
    }
}

fn name_hashes(accounts: &[&str]) -> BTreeSet<u64> {
    let hash = |name: &&str| {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        hasher.finish()
    };
    accounts.iter().map(hash).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_account_counts_once_for_a_day() {
        let (allowances, first) = (DisclosureQuotas::default(), Instant::now());
        let take = |caller, accounts: &[&str], now| allowances.take(caller, accounts, 3, now);
        assert_eq!(take("crm", &["ann", "bob", "ann"], first), Ok(()));
        let later = first + QUOTA_PERIOD / 4;
        assert_eq!(take("crm", &["cleo", "dan"], later), Err(QUOTA_PERIOD / 4 * 3));
        let last = allowances.reserve("crm", 3, later);
        assert!(last.is_ok(), "a refused page does not count");
        assert!(
            allowances.reserve("crm", 3, later).is_err(),
            "a change in progress does"
        );
        drop(last);
        assert_eq!(take("crm", &["bob", "cleo"], later), Ok(()));
        assert!(allowances.reserve("crm", 3, later).is_err() && take("crm", &["dan"], later).is_err());
        assert_eq!(take("crm", &["ann"], later), Ok(()));
        assert_eq!(take("desk", &["dan"], later), Ok(()));
        assert_eq!(take("crm", &["dan", "eve", "fay"], first + QUOTA_PERIOD), Ok(()));
    }
}
