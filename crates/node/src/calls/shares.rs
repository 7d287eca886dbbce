//! Limits the requests per second of realms and callers, so that one cannot crowd out the others.
//!
//! Each node counts the calls that it receives, with the generic cell rate algorithm. The node
//! keeps one point in time for each share, and each request moves it forward: by 10 ms, if the
//! share allows 100 requests per second. The node refuses calls while that time is a second or more
//! ahead. So a batch is never refused for its size, but a large one delays the next calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_accounts::Versioned;
use holdfast_markers::reached;
use holdfast_types::{Realm, RealmNumber};
use holdfast_wire::status::{Problem, Reason};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::calls::call::Call;
use crate::metric_definitions::SHARE_REFUSED_TOTAL;
use crate::shard::{Shard, realms};

/// How far ahead a share may be used.
const BURST: Duration = Duration::from_secs(1);

/// A realm and a caller. `None`: the whole realm.
type Share = (RealmNumber, Option<String>);

/// The shares that were used lately.
#[derive(Default)]
pub(crate) struct Rates(Mutex<Paid>);

#[derive(Default)]
struct Paid {
    until: BTreeMap<Share, Instant>,
    /// The number of entries at which those of the past are dropped. Callers without a certificate
    /// choose their names, so there may be any number of them.
    tidy_at: usize,
}

impl Rates {
    /// Counts a call that stands for `weight` requests, or refuses it.
    pub(crate) fn admit(&self, shard: &Shard, call: &Call, weight: usize) -> Result<(), Problem> {
        realm_of(shard, call).map_or(Ok(()), |realm| {
            self.take(&realm.value, call.caller.as_str(), weight, Instant::now())
        })
    }

    /// Counts a part of a stream, which cannot be refused. Returns when the next part may follow,
    /// unless that is now.
    pub(crate) fn charge(&self, shard: &Shard, call: &Call, weight: usize) -> Option<Instant> {
        let limits = limits(&realm_of(shard, call)?.value, call.caller.as_str());
        let now = Instant::now();
        // Without the burst, so that a stream leaves room for the other calls of its share.
        Some(self.0.lock().pay(limits, weight, now)).filter(|until| *until > now)
    }

    fn take(&self, realm: &Realm, caller: &str, weight: usize, now: Instant) -> Result<(), Problem> {
        let limits = limits(realm, caller);
        if limits.is_empty() {
            return Ok(());
        }
        let mut paid = self.0.lock();
        // A refused call costs nothing. Otherwise one caller could use up the share of its realm.
        for (key, limit) in &limits {
            let ahead = paid
                .until
                .get(key)
                .map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
            if ahead >= BURST {
                return Err(used_up(key.1.is_some(), *limit, ahead - BURST));
            }
        }
        paid.pay(limits, weight, now);
        Ok(())
    }
}

impl Paid {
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
        let mut realm = realms::fresh(RealmId::default_realm()).unwrap();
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
            flood += u32::from(rates.take(&realm, "flood", 1, now).is_ok());
            calm += u32::from(ms % 25 == 0 && rates.take(&realm, "calm", 1, now).is_ok());
        }
        // Ten seconds, and one second's worth at once.
        assert_eq!((flood, calm), (1_100, 400));
    }

    #[test]
    fn a_batch_counts_in_full_and_the_hint_is_long_enough() {
        let (rates, realm, now) = (Rates::default(), realm(0, 10), Instant::now());
        rates.take(&realm, "shop", 100, now).unwrap();
        let wait = rates
            .take(&realm, "shop", 1, now)
            .unwrap_err()
            .retry_after
            .unwrap();
        assert!(
            rates
                .take(&realm, "shop", 1, now + Duration::from_secs(8))
                .is_err()
        );
        rates.take(&realm, "shop", 1, now + wait).unwrap();
    }

    #[test]
    fn callers_of_the_past_take_no_memory() {
        let (rates, realm, start) = (Rates::default(), realm(0, 10), Instant::now());
        for second in 0..10_000 {
            rates
                .take(
                    &realm,
                    &second.to_string(),
                    1,
                    start + Duration::from_secs(second),
                )
                .unwrap();
        }
        assert!(rates.0.lock().until.len() < 100);
    }
}
