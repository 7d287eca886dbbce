//! Limits the requests per second of realms and callers, so that one cannot crowd out the others.
//!
//! Each node counts the calls that it receives, with the generic cell rate algorithm. The node
//! keeps one point in time for each share, and each request moves it forward: by 10 ms, if the
//! share allows 100 requests per second. The node refuses calls while that time is a second or more
//! ahead. So a batch is never refused for its size, but a large one delays the next calls.
//!
//! A refusal costs almost as much as a read, so refusing alone does not stop a flood. The node
//! therefore sends only a few refusals at once, and holds the others back. A caller has a limited
//! number of threads or streams, and each of them then sends its next call later. Refusals of bad
//! tokens wait in the same way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_accounts::Versioned;
use holdfast_markers::reached;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::metric_definitions::SHARE_REFUSED_TOTAL;
use holdfast_node_shard::{Shard, realms};
use holdfast_types::{Realm, RealmNumber};
use holdfast_wire::status::{Problem, Reason};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::call::Call;

/// How far ahead a share may be used.
const BURST: Duration = Duration::from_secs(1);
/// The refusals per second that a node sends at once. Callers that wait as told rarely get more.
const PROMPT_REFUSALS: u32 = 200;
/// The longest time for which a refusal is held back.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// Maximum number of refusals that are held back. Each takes a few KiB.
const HELD_MAX: usize = 4_096;

/// A realm and a caller. `None`: the whole realm.
type Share = (RealmNumber, Option<String>);

/// The shares that a call uses, with their requests per second.
pub struct Limits(Vec<(Share, u32)>);

/// The shares that were used lately.
pub struct Rates {
    paid: Mutex<Paid>,
    held: Semaphore,
}

impl Default for Rates {
    fn default() -> Self {
        Rates {
            paid: Mutex::default(),
            held: Semaphore::new(HELD_MAX),
        }
    }
}

#[derive(Default)]
struct Paid {
    until: BTreeMap<Share, Instant>,
    /// The number of entries at which those of the past are dropped. Callers without a certificate
    /// choose their names, so there may be any number of them.
    tidy_at: usize,
    /// Like an entry of `until`, for the refusals that were sent at once.
    refusals_until: Option<Instant>,
}

impl Rates {
    /// The limits for the realm and the caller of a call.
    pub fn limits(&self, shard: &Shard, call: &Call) -> Limits {
        Limits(
            realm_of(shard, call).map_or_else(Vec::new, |realm| limits(&realm.value, call.caller.as_str())),
        )
    }

    /// Counts a call that stands for `weight` requests, or refuses it.
    pub fn admit(&self, limits: &Limits, weight: usize) -> Result<(), Problem> {
        if limits.0.is_empty() {
            return Ok(());
        }
        self.take(&limits.0, weight, Instant::now())
    }

    /// Counts a part of a stream, which cannot be refused. Returns when the next part may follow,
    /// unless that is now.
    pub fn charge(&self, shard: &Shard, call: &Call, weight: usize) -> Option<Instant> {
        let limits = limits(&realm_of(shard, call)?.value, call.caller.as_str());
        let now = Instant::now();
        // Without the burst, so that a stream leaves room for the other calls of its share.
        Some(self.paid.lock().pay(limits, weight, now)).filter(|until| *until > now)
    }

    /// Waits until a refusal may be sent.
    pub async fn hold_refusal(&self, deadline: Deadline) {
        if self.paid.lock().may_refuse_at_once(Instant::now()) {
            return;
        }
        if let Ok(_place) = self.held.try_acquire() {
            // The time is random, so that the next calls do not arrive together.
            let longest = HOLD_MAX.min(deadline.left() / 2);
            tokio::time::sleep(longest.mul_f64(rand::random())).await;
        }
    }

    fn take(&self, limits: &[(Share, u32)], weight: usize, now: Instant) -> Result<(), Problem> {
        let mut paid = self.paid.lock();
        // A refused call costs nothing. Otherwise one caller could use up the share of its realm.
        for (key, limit) in limits {
            let ahead = paid
                .until
                .get(key)
                .map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
            if ahead >= BURST {
                return Err(used_up(key.1.is_some(), *limit, ahead - BURST));
            }
        }
        paid.pay(limits.to_vec(), weight, now);
        Ok(())
    }
}

impl Paid {
    fn may_refuse_at_once(&mut self, now: Instant) -> bool {
        let until = self.refusals_until.map_or(now, |until| until.max(now));
        let may = until < now + BURST;
        if may {
            self.refusals_until = Some(until + Duration::from_secs(1) / PROMPT_REFUSALS);
        }
        may
    }

    /// Returns the instant up to which the most used of these shares is paid for.
    fn pay(&mut self, limits: Vec<(Share, u32)>, weight: usize, now: Instant) -> Instant {
        let weight = u32::try_from(weight.clamp(1, holdfast_api::BATCH_ITEMS_MAX)).unwrap_or(1);
        let mut latest = now;
        for (key, limit) in limits {
            let until = self.until.entry(key).or_insert(now);
            *until = now.max(*until) + Duration::from_secs(1) * weight / limit;
            latest = latest.max(*until);
        }
        if self.until.len() >= self.tidy_at {
            self.until.retain(|_, until| *until > now);
            self.tidy_at = 2 * self.until.len() + 64;
        }
        latest
    }
}

/// A realm that does not exist is reported by the call itself.
fn realm_of(shard: &Shard, call: &Call) -> Option<Arc<Versioned<Realm>>> {
    realms::by_name(shard, &shard.group.view(), call.realm.as_ref()?).ok()
}

/// The shares of a call that limit its rate, with their requests per second.
fn limits(realm: &Realm, caller: &str) -> Vec<(Share, u32)> {
    let config = &realm.config;
    [(Some(caller), config.share_of(caller)), (None, config.share)]
        .into_iter()
        .filter(|(_, share)| share.requests_per_second_max > 0)
        .map(|(caller, share)| {
            (
                (realm.number, caller.map(str::to_owned)),
                share.requests_per_second_max,
            )
        })
        .collect()
}

/// `wait`: the time until the next request fits.
fn used_up(is_caller: bool, limit: u32, wait: Duration) -> Problem {
    /// With a shorter hint, obedient clients would keep the node busy with refusals.
    const WAIT_MIN: Duration = Duration::from_millis(100);
    reached!("shares.rate-used");
    metrics::counter!(SHARE_REFUSED_TOTAL, "limit" => "rate").increment(1);
    let share = if is_caller { "caller" } else { "realm" };
    let why = format!(
        "this {share} may send {limit} requests per second to each node, and has sent more; wait, then retry"
    );
    Problem::new(Reason::RateShareUsed, why)
        .fact("share", share)
        .fact("limit", limit)
        .retry_after(wait + WAIT_MIN)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{RealmId, Share};

    use super::*;

    fn realm(whole: u32, each: u32) -> Realm {
        let share = |requests_per_second_max| Share {
            requests_per_second_max,
            stored_bytes_max: 0,
        };
        let mut realm = holdfast_storage::schema::founding::fresh_realm(RealmId::default_realm()).unwrap();
        realm.config.share = share(whole);
        realm.config.caller_shares.insert("*".into(), share(each));
        realm
    }

    #[test]
    fn a_flood_gets_its_share_and_leaves_the_rest_to_others() {
        let (rates, realm, start) = (Rates::default(), realm(150, 100), Instant::now());
        let (mut flood, mut calm) = (0, 0);
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            flood += u32::from(rates.take(&limits(&realm, "flood"), 1, now).is_ok());
            calm += u32::from(ms % 25 == 0 && rates.take(&limits(&realm, "calm"), 1, now).is_ok());
        }
        // Ten seconds, and one second's worth at once.
        assert_eq!((flood, calm), (1_100, 400));
    }

    #[test]
    fn a_batch_counts_in_full_and_the_hint_is_long_enough() {
        let (rates, realm, now) = (Rates::default(), realm(0, 10), Instant::now());
        rates.take(&limits(&realm, "shop"), 100, now).unwrap();
        let wait = rates
            .take(&limits(&realm, "shop"), 1, now)
            .unwrap_err()
            .retry_after
            .unwrap();
        assert!(
            rates
                .take(&limits(&realm, "shop"), 1, now + Duration::from_secs(8))
                .is_err()
        );
        rates.take(&limits(&realm, "shop"), 1, now + wait).unwrap();
    }

    /// How many refusals `threads` get in ten seconds, if each calls once per millisecond.
    async fn refusals_of(threads: usize, budget: Duration) -> usize {
        let (rates, end) = (Rates::default(), Instant::now() + Duration::from_secs(10));
        let thread = async || {
            let mut refusals = 0;
            while Instant::now() < end {
                let deadline = Deadline::after(budget);
                rates.hold_refusal(deadline).await;
                assert!(!deadline.passed());
                refusals += 1;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            refusals
        };
        let all = futures::future::join_all((0..threads).map(|_| thread()));
        all.await.into_iter().sum()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_slowed_down_and_gets_its_refusals_in_time() {
        // 2,200 at once, and two per second and thread. Without the wait, there are a million.
        let refusals = refusals_of(100, Duration::from_secs(10)).await;
        assert!((3_500..5_000).contains(&refusals), "{refusals}");
        assert!(refusals_of(100, Duration::from_millis(100)).await > 5 * refusals);
    }

    #[test]
    fn callers_of_the_past_take_no_memory() {
        let (rates, realm, start) = (Rates::default(), realm(0, 10), Instant::now());
        for second in 0..10_000 {
            rates
                .take(
                    &limits(&realm, &second.to_string()),
                    1,
                    start + Duration::from_secs(second),
                )
                .unwrap();
        }
        assert!(rates.paid.lock().until.len() < 100);
    }
}
