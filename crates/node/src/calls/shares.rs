//! Limits the requests per second of realms and callers, so that one cannot crowd out the others.
//!
//! Each node counts the calls that it receives, by the generic cell rate algorithm: a share has one
//! instant, up to which its requests are paid for. A call is refused if that is more than a second
//! ahead. So a batch of any size passes when its turn has come, and later calls wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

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

/// The shares that were used lately.
#[derive(Default)]
pub(crate) struct Rates(Mutex<Paid>);

#[derive(Default)]
struct Paid {
    /// By realm and caller. `None`: the whole realm.
    until: BTreeMap<(RealmNumber, Option<String>), Instant>,
    /// The number of entries at which those of the past are dropped. Callers without a certificate
    /// choose their names, so there may be any number of them.
    tidy_at: usize,
}

impl Rates {
    /// Counts a call that stands for `weight` requests, or refuses it.
    pub(crate) fn admit(&self, shard: &Shard, call: &Call, weight: usize) -> Result<(), Problem> {
        // A realm that does not exist is reported by the call itself.
        let realm = call
            .realm
            .as_ref()
            .and_then(|name| realms::by_name(shard, &shard.group.view(), name).ok());
        realm.map_or(Ok(()), |realm| {
            self.take(&realm.value, call.caller.as_str(), weight, Instant::now())
        })
    }

    fn take(&self, realm: &Realm, caller: &str, weight: usize, now: Instant) -> Result<(), Problem> {
        let config = &realm.config;
        let shares = [(Some(caller), config.share_of(caller)), (None, config.share)];
        let limits = shares
            .into_iter()
            .filter(|(_, share)| share.requests_per_second_max > 0);
        let limits: Vec<_> = limits
            .map(|(caller, share)| {
                (
                    (realm.number, caller.map(str::to_owned)),
                    share.requests_per_second_max,
                )
            })
            .collect();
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
        for (key, limit) in limits {
            let until = paid.until.entry(key).or_insert(now);
            let weight = u32::try_from(weight.clamp(1, holdfast_api::BATCH_ITEMS_MAX)).unwrap_or(1);
            *until = now.max(*until) + Duration::from_secs(1) * weight / limit;
        }
        if paid.until.len() >= paid.tidy_at {
            paid.until.retain(|_, until| *until > now);
            paid.tidy_at = 2 * paid.until.len() + 64;
        }
        Ok(())
    }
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
