//! Gauges and alarms about realms: their storage quotas, and the backlog of their retention.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use holdfast_node_base::alarms::Condition;
use holdfast_node_base::metric_definitions::{REALM_SHARE_BYTES, REALM_STORED_BYTES};
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, retaining, usage};
use holdfast_types::{Realm, RealmId};
use holdfast_wire::convert::realm_life::usage_to_message;
use holdfast_wire::v1::{AlarmKind, RealmOverview};

/// The alarm is raised when this percentage of a storage quota is used.
const QUOTA_ALARM_PERCENT: i128 = 80;
/// A realm without a quota gets a size gauge only if it stores at least this many bytes. A gauge
/// cannot be removed, and test suites create many small realms.
const REALM_BYTES_MIN_FOR_GAUGE: i64 = 1024 * 1024;
/// Measuring many realms is slow. So the pause between two measurements grows by one interval for
/// every this many realms.
const REALMS_PER_EXTRA_MEASURE_INTERVAL: usize = 50;
/// The most realms or callers that one alarm's text lists.
const NAMES_PER_ALARM_MAX: usize = 5;
/// The most realms in the overview.
const OVERVIEW_REALMS_MAX: usize = 50;

/// The results of the last measurement of the realms.
#[derive(Default)]
pub(super) struct RealmMeasurements {
    measured: BTreeSet<RealmId>,
    nearly_full: Vec<String>,
    behind: Vec<String>,
    skips_left: usize,
    /// The realms to show in the overview. `count` is the total number.
    pub(super) listed: Vec<RealmOverview>,
    pub(super) count: u64,
}

impl RealmMeasurements {
    /// Sets the gauges, and returns the alarm conditions of the realms.
    pub(super) fn alarm_conditions(&mut self, shard: &Shard) -> impl Iterator<Item = Condition> {
        if self.skips_left > 0 {
            self.skips_left -= 1;
        } else if let Ok(found) = shard.read_applied(RealmMeasurements::read) {
            for gone in self.measured.difference(&found.measured) {
                set_gauges(gone, f64::NAN, f64::NAN);
            }
            *self = found;
        }
        let raise_share = "a full quota refuses new data, so raise it with `holdfast realm share`";
        let raise_limit =
            "see what is due with `holdfast retention check`, then correct the rule or raise the limit";
        [
            alarm_condition(AlarmKind::ShareNearlyUsed, &self.nearly_full, raise_share),
            alarm_condition(AlarmKind::RetentionBehind, &self.behind, raise_limit),
        ]
        .into_iter()
        .flatten()
    }

    fn read(view: &dyn View) -> Result<Self, EngineError> {
        let all: Vec<_> = schema::realm::all(view).collect::<Result<_, _>>()?;
        let mut found = RealmMeasurements {
            skips_left: all.len() / REALMS_PER_EXTRA_MEASURE_INTERVAL,
            ..RealmMeasurements::default()
        };
        for realm in all.iter().filter(|realm| realm.value.deletion.is_none()) {
            found.measure_realm(view, &realm.value)?;
        }
        found.count = found.listed.len() as u64;
        found.listed.sort_by_key(|realm| {
            let percent = realm
                .stored_bytes
                .saturating_mul(100)
                .checked_div(realm.stored_bytes_max);
            Reverse((percent.unwrap_or(0), realm.stored_bytes))
        });
        found.listed.truncate(OVERVIEW_REALMS_MAX);
        Ok(found)
    }

    fn measure_realm(&mut self, view: &dyn View, realm: &Realm) -> Result<(), EngineError> {
        let Realm {
            id, number, config, ..
        } = realm;
        let usage = usage::of_realm(view, *number)?;
        let size = usage_to_message(usage.unwrap_or_default(), Default::default());
        self.listed.push(RealmOverview {
            realm_id: id.to_string(),
            counted: usage.is_some(),
            accounts: size.accounts,
            items: size.items,
            stored_bytes: size.stored_bytes,
            stored_bytes_max: config.share.stored_bytes_max,
            requests_per_second_max: config.share.requests_per_second_max,
        });
        if let Some(usage) = usage {
            let (bytes, limit) = (usage.bytes(), config.share.stored_bytes_max);
            if limit > 0 || bytes >= REALM_BYTES_MIN_FOR_GAUGE || *number == realms::DEFAULT {
                set_gauges(
                    id,
                    bytes as f64,
                    if limit > 0 { limit as f64 } else { f64::INFINITY },
                );
                self.measured.insert(id.clone());
            }
            self.check_quota(format_args!("the realm {id}"), bytes, limit);
        }
        if !config.caller_shares.is_empty() {
            for (caller, usage) in usage::usage_by_caller(view, *number)? {
                let limit = config.limits_of_caller(&caller).stored_bytes_max;
                self.check_quota(format_args!("{caller:?} in the realm {id}"), usage.bytes(), limit);
            }
        }
        if config.retention.has_rules() && retaining::read(view, *number)?.value.is_behind {
            self.behind.push(format!(
                "the realm {id} has more expired data than its daily limit lets it delete"
            ));
        }
        Ok(())
    }

    fn check_quota(&mut self, who: std::fmt::Arguments<'_>, bytes: i64, limit: u64) {
        if limit > 0 && i128::from(bytes) * 100 >= i128::from(limit) * QUOTA_ALARM_PERCENT {
            self.nearly_full
                .push(format!("{who} stores {bytes} of {limit} bytes"));
        }
    }
}

fn set_gauges(realm: &RealmId, stored: f64, share: f64) {
    metrics::gauge!(REALM_STORED_BYTES, "realm" => realm.to_string()).set(stored);
    metrics::gauge!(REALM_SHARE_BYTES, "realm" => realm.to_string()).set(share);
}

fn alarm_condition(kind: AlarmKind, findings: &[String], advice: &str) -> Option<Condition> {
    let named = match findings.len() {
        0 => return None,
        1..=NAMES_PER_ALARM_MAX => findings.join("; "),
        count => format!(
            "{}; and {} more",
            findings[..NAMES_PER_ALARM_MAX].join("; "),
            count - NAMES_PER_ALARM_MAX
        ),
    };
    Some(Condition {
        kind,
        member: None,
        what: format!("{named}; {advice}"),
    })
}
