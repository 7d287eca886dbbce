//! Rate limits for realms and callers, so that one cannot starve the others.
//!
//! Each node limits the calls that it receives, with the generic cell rate algorithm (GCRA). It
//! keeps a theoretical arrival time for each limit, and each request advances it: by 10 ms, if the
//! limit is 100 requests per second. The node refuses calls while that time is a second or more
//! ahead. So a batch is never refused for its size, but a large one delays the next calls.
//!
//! A refusal costs almost as much as a read, so refusing alone does not stop a flood. The node
//! therefore sends only a few refusals immediately, and delays the others. A caller has a limited
//! number of threads or streams, so each of them then sends its next call later. Refusals of
//! invalid tokens are delayed in the same way.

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

/// The allowed burst: a caller may send at once as many requests as its rate limit allows in this
/// time.
const BURST_WINDOW: Duration = Duration::from_secs(1);
/// How many refusals per second are sent without delay. Callers that obey the retry hint rarely get
/// more.
const UNDELAYED_REFUSALS_PER_SECOND: u32 = 200;
/// The longest delay of a refusal.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(1);
/// The most refusals that may be delayed at a time. Each takes a few KiB.
const DELAYED_REFUSALS_MAX: usize = 4_096;

/// What a rate limit applies to: a realm and a caller, or the whole realm for `None`.
type LimitKey = (RealmNumber, Option<String>);

/// The rate limits that apply to a call, in requests per second.
pub struct RateLimits(Vec<(LimitKey, u32)>);

/// The state of all recently used rate limits.
pub struct RateLimiter {
    arrivals: Mutex<TheoreticalArrivalTimes>,
    delayed: Semaphore,
}

impl Default for RateLimiter {
    fn default() -> Self {
        RateLimiter {
            arrivals: Mutex::default(),
            delayed: Semaphore::new(DELAYED_REFUSALS_MAX),
        }
    }
}

#[derive(Default)]
struct TheoreticalArrivalTimes {
    until: BTreeMap<LimitKey, Instant>,
    /// The size of `until` at which expired entries are pruned. Unauthenticated callers choose
    /// their names, so there may be any number of them.
    prune_at: usize,
    /// The theoretical arrival time (as in GCRA) that limits how many refusals are sent without
    /// delay.
    refusals_until: Option<Instant>,
}

impl RateLimiter {
    /// The limits for the realm and the caller of a call.
    pub fn limits(&self, shard: &Shard, call: &Call) -> RateLimits {
        RateLimits(
            realm_of(shard, call).map_or_else(Vec::new, |realm| limits(&realm.value, call.caller.as_str())),
        )
    }

    /// Charges a call to the rate limits as `weight` requests, or refuses it if a limit is
    /// exceeded.
    pub fn admit(&self, limits: &RateLimits, weight: usize) -> Result<(), Problem> {
        if limits.0.is_empty() {
            return Ok(());
        }
        self.try_charge(&limits.0, weight, Instant::now())
    }

    /// Charges a stream's message to the rate limits. The message is never refused. Instead, this
    /// returns when the next message may be handled, or `None` if it need not wait.
    pub fn charge(&self, shard: &Shard, call: &Call, weight: usize) -> Option<Instant> {
        let limits = limits(&realm_of(shard, call)?.value, call.caller.as_str());
        let now = Instant::now();
        // A stream gets no burst, so that it leaves room for other calls under the same limit.
        Some(self.arrivals.lock().charge(limits, weight, now)).filter(|until| *until > now)
    }

    /// Delays a refusal if too many were sent recently.
    pub async fn delay_refusal(&self, deadline: Deadline) {
        if self.arrivals.lock().may_refuse_without_delay(Instant::now()) {
            return;
        }
        if let Ok(_place) = self.delayed.try_acquire() {
            // Jitter keeps the next calls from arriving together.
            let longest = REFUSAL_DELAY_MAX.min(deadline.remaining() / 2);
            tokio::time::sleep(longest.mul_f64(rand::random())).await;
        }
    }

    fn try_charge(&self, limits: &[(LimitKey, u32)], weight: usize, now: Instant) -> Result<(), Problem> {
        let mut arrivals = self.arrivals.lock();
        // Check all limits before charging any. Otherwise one caller's refused calls could use up
        // its realm's limit.
        for (key, limit) in limits {
            let ahead = arrivals
                .until
                .get(key)
                .map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
            if ahead >= BURST_WINDOW {
                return Err(limit_exceeded(key.1.is_some(), *limit, ahead - BURST_WINDOW));
            }
        }
        arrivals.charge(limits.to_vec(), weight, now);
        Ok(())
    }
}

impl TheoreticalArrivalTimes {
    fn may_refuse_without_delay(&mut self, now: Instant) -> bool {
        let until = self.refusals_until.map_or(now, |until| until.max(now));
        let may = until < now + BURST_WINDOW;
        if may {
            self.refusals_until = Some(until + Duration::from_secs(1) / UNDELAYED_REFUSALS_PER_SECOND);
        }
        may
    }

    /// Charges `weight` requests to these limits, and returns the latest theoretical arrival time.
    fn charge(&mut self, limits: Vec<(LimitKey, u32)>, weight: usize, now: Instant) -> Instant {
        let weight = u32::try_from(weight.clamp(1, holdfast_api::BATCH_ITEMS_MAX)).unwrap_or(1);
        let mut latest = now;
        for (key, limit) in limits {
            let until = self.until.entry(key).or_insert(now);
            *until = now.max(*until) + Duration::from_secs(1) * weight / limit;
            latest = latest.max(*until);
        }
        if self.until.len() >= self.prune_at {
            self.until.retain(|_, until| *until > now);
            self.prune_at = 2 * self.until.len() + 64;
        }
        latest
    }
}

/// The call's realm. `None` if it does not exist, which the handler reports.
fn realm_of(shard: &Shard, call: &Call) -> Option<Arc<Versioned<Realm>>> {
    realms::by_name(shard, &shard.group.view(), call.realm.as_ref()?).ok()
}

/// The rate limits of a caller and of its realm, in requests per second.
fn limits(realm: &Realm, caller: &str) -> Vec<(LimitKey, u32)> {
    let config = &realm.config;
    [
        (Some(caller), config.limits_of_caller(caller)),
        (None, config.share),
    ]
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

/// The error for an exceeded rate limit. `wait` is the time until the next request is allowed.
fn limit_exceeded(is_caller: bool, limit: u32, wait: Duration) -> Problem {
    /// The minimum retry hint. With a shorter one, clients would keep the node busy with refusals.
    const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
    reached!("shares.rate-used");
    metrics::counter!(SHARE_REFUSED_TOTAL, "limit" => "rate").increment(1);
    let share = if is_caller { "caller" } else { "realm" };
    let why = format!(
        "this {share} may send {limit} requests per second to each node, and has sent more; wait, then retry"
    );
    Problem::new(Reason::RateShareUsed, why)
        .fact("share", share)
        .fact("limit", limit)
        .retry_after(wait + RETRY_AFTER_MIN)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{RealmId, Share};

    use super::*;

    fn limited_realm(whole: u32, each: u32) -> Realm {
        let share = |requests_per_second_max| Share {
            requests_per_second_max,
            stored_bytes_max: 0,
        };
        let mut realm =
            holdfast_storage::schema::bootstrap::realm_with_new_keys(RealmId::default_realm()).unwrap();
        realm.config.share = share(whole);
        realm.config.caller_shares.insert("*".into(), share(each));
        realm
    }

    #[test]
    fn a_flood_gets_its_share_and_leaves_the_rest_to_others() {
        let (rates, realm, start) = (RateLimiter::default(), limited_realm(150, 100), Instant::now());
        let (mut flood, mut calm) = (0, 0);
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            flood += u32::from(rates.try_charge(&limits(&realm, "flood"), 1, now).is_ok());
            calm += u32::from(ms % 25 == 0 && rates.try_charge(&limits(&realm, "calm"), 1, now).is_ok());
        }
        // Ten seconds at the limit, plus a burst of one second.
        assert_eq!((flood, calm), (1_100, 400));
    }

    #[test]
    fn a_batch_counts_in_full_and_the_hint_is_long_enough() {
        let (rates, realm, now) = (RateLimiter::default(), limited_realm(0, 10), Instant::now());
        rates.try_charge(&limits(&realm, "shop"), 100, now).unwrap();
        let wait = rates
            .try_charge(&limits(&realm, "shop"), 1, now)
            .unwrap_err()
            .retry_after
            .unwrap();
        assert!(
            rates
                .try_charge(&limits(&realm, "shop"), 1, now + Duration::from_secs(8))
                .is_err()
        );
        rates.try_charge(&limits(&realm, "shop"), 1, now + wait).unwrap();
    }

    /// How many refusals `threads` get in ten seconds, if each calls once per millisecond.
    async fn count_refusals(threads: usize, budget: Duration) -> usize {
        let (rates, end) = (RateLimiter::default(), Instant::now() + Duration::from_secs(10));
        let thread = async || {
            let mut refusals = 0;
            while Instant::now() < end {
                let deadline = Deadline::after(budget);
                rates.delay_refusal(deadline).await;
                assert!(!deadline.has_passed());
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
        // 2,200 refusals without delay, and two per second and thread. Without the delay, there
        // would be a million.
        let refusals = count_refusals(100, Duration::from_secs(10)).await;
        assert!((3_500..5_000).contains(&refusals), "{refusals}");
        assert!(count_refusals(100, Duration::from_millis(100)).await > 5 * refusals);
    }

    #[test]
    fn callers_of_the_past_take_no_memory() {
        let (rates, realm, start) = (RateLimiter::default(), limited_realm(0, 10), Instant::now());
        for second in 0..10_000 {
            rates
                .try_charge(
                    &limits(&realm, &second.to_string()),
                    1,
                    start + Duration::from_secs(second),
                )
                .unwrap();
        }
        assert!(rates.arrivals.lock().until.len() < 100);
    }
}
