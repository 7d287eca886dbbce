//! The login sessions of the workload `Day`: which exist, and which one each request presents.
//!
//! Each account has a *dormant* session that outlasts the run. All others are made by the run's
//! logins, and end one lifetime after their last extension.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The fraction of session checks that use a dormant session: one that was created before the run,
/// and whose rows are rarely in a cache.
const DORMANT_SESSION_CHECK_RATIO: f64 = 0.1;
/// The benchmark uses a session only during this fraction of its initial lifetime, so that no
/// session expires during a request.
const USABLE_SESSION_LIFETIME_RATIO: f64 = 0.75;

/// The login session that was chosen for one request.
pub(crate) struct PickedSession {
    /// The number of the session's account.
    pub(crate) account: u64,
    pub(crate) key: String,
    /// The version that the session's login returned. 0 for a session from before the run.
    pub(crate) version: u64,
    /// The position of the session's login among all logins of the run. `None` for a session from
    /// before the run.
    login: Option<usize>,
}

struct CreatedSession {
    account: u64,
    key: u128,
    version: u64,
    began: Instant,
    ends: Instant,
}

#[derive(Default)]
struct RecentSessions {
    /// The number of expired sessions that were removed from the front of `made`.
    forgotten: usize,
    /// The sessions that the run's logins have created, oldest first.
    made: VecDeque<CreatedSession>,
}

/// The sessions that all clients of a run share.
pub(crate) struct SessionPool {
    lifetime: Duration,
    accounts: u64,
    recent: Mutex<RecentSessions>,
}

impl SessionPool {
    pub(crate) fn new(lifetime: Duration, accounts: u64) -> Self {
        SessionPool {
            lifetime,
            accounts,
            recent: Mutex::default(),
        }
    }

    /// Records the session of a login that began at this time.
    pub(crate) fn add(&self, account: u64, (key, version): (u128, u64), began: Instant) {
        let mut recent = self.lock();
        while recent.made.front().is_some_and(|first| first.ends < began) {
            recent.made.pop_front();
            recent.forgotten += 1;
        }
        recent.made.push_back(CreatedSession {
            account,
            key,
            version,
            began,
            ends: began + self.lifetime,
        });
    }

    /// Picks the session to check: one from before the run (dormant), or one from a recent login.
    pub(crate) fn pick_session(&self, random: &mut StdRng, now: Instant) -> PickedSession {
        let is_dormant = random.random_bool(DORMANT_SESSION_CHECK_RATIO);
        let recent = (!is_dormant).then(|| self.pick_recent(random, now)).flatten();
        recent.unwrap_or_else(|| {
            let account = random.random_range(0..self.accounts);
            PickedSession {
                account,
                key: session_key_text(dormant_session_key(account)),
                version: 0,
                login: None,
            }
        })
    }

    /// Picks a session that the run has created, if one is young enough. Younger sessions are
    /// picked more often.
    pub(crate) fn pick_recent(&self, random: &mut StdRng, now: Instant) -> Option<PickedSession> {
        let recent = self.lock();
        let age_max = self.lifetime.mul_f64(USABLE_SESSION_LIFETIME_RATIO);
        let too_old = recent.made.partition_point(|made| made.began + age_max < now);
        let young = recent.made.len() - too_old;
        let back = (young as f64 * random.random::<f64>().powi(2)) as usize;
        let at = too_old + young.checked_sub(back + 1)?;
        Some(PickedSession {
            account: recent.made[at].account,
            key: session_key_text(recent.made[at].key),
            version: recent.made[at].version,
            login: Some(recent.forgotten + at),
        })
    }

    /// Records that a session was extended by a call that began at this time.
    pub(crate) fn record_extension(&self, visit: &PickedSession, began: Instant) {
        let mut recent = self.lock();
        let at = visit.login.and_then(|login| login.checked_sub(recent.forgotten));
        if let Some(made) = at.and_then(|at| recent.made.get_mut(at)) {
            made.ends = began + self.lifetime;
        }
    }

    /// The number of the run's sessions that exist at this time.
    pub(crate) fn live_count(&self, now: Instant) -> u64 {
        self.lock().made.iter().filter(|made| made.ends > now).count() as u64
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, RecentSessions> {
        self.recent
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// The key of an account's dormant session, which is created before the run and outlasts it.
pub(crate) fn dormant_session_key(account: u64) -> u128 {
    StdRng::seed_from_u64(account).random()
}

/// A session key as long as the hash of a token, and just as incompressible.
pub(crate) fn session_key_text(key: u128) -> String {
    const ODD_MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let bytes = [key, key.wrapping_mul(ODD_MULTIPLIER).rotate_left(61)].map(u128::to_be_bytes);
    let digits = bytes
        .as_flattened()
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_young_sessions_are_used_and_an_extension_keeps_one_alive() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let (visits, mut random) = (SessionPool::new(100 * second, 7), StdRng::seed_from_u64(1));
        assert!(visits.pick_recent(&mut random, start).is_none());
        assert!(visits.pick_session(&mut random, start).account < 7);
        visits.add(10, (1, 0), start);
        visits.add(11, (2, 0), start + 50 * second);
        let now = start + 80 * second;
        for _ in 0..20 {
            let visit = visits.pick_recent(&mut random, now).expect("one is young");
            assert_eq!((visit.account, visit.key.len()), (11, 64));
            visits.record_extension(&visit, now);
        }
        assert_eq!(
            [99, 101, 179, 181].map(|at| visits.live_count(start + at * second)),
            [2, 1, 1, 0]
        );
        assert!(visits.pick_recent(&mut random, start + 126 * second).is_none());
    }
}
