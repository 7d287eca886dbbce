//! Alarms: conditions that an operator should look at, and since when each is active. An alarm is
//! logged when it is raised, and again every hour while it is active.

use holdfast_types::{Millis, NodeId};
use holdfast_wire::convert::time;
use holdfast_wire::v1;
use parking_lot::Mutex;

/// How often an active alarm is logged again, in milliseconds.
const LOG_INTERVAL_MS: u64 = 3_600_000;

/// A condition that an operator should look at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// The kind of alarm that the condition raises.
    pub kind: v1::AlarmKind,
    /// The other member that the condition concerns. `None`: it concerns this node.
    pub member: Option<NodeId>,
    /// A human-readable description. It may change while the condition lasts.
    pub what: String,
}

/// The alarms of a node.
#[derive(Debug, Default)]
pub struct Alarms(Mutex<Vec<ActiveAlarm>>);

#[derive(Debug)]
struct ActiveAlarm {
    condition: Condition,
    since: Millis,
    logged: Millis,
}

impl ActiveAlarm {
    fn is_same_alarm(&self, other: &Condition) -> bool {
        (self.condition.kind, self.condition.member) == (other.kind, other.member)
    }
}

impl Alarms {
    /// Replaces the active conditions with those found now. A condition that was already active
    /// keeps its start time. New conditions are logged, and those that last are logged again.
    pub fn update(&self, now: Millis, conditions: Vec<Condition>) {
        let mut active = self.0.lock();
        let before = std::mem::take(&mut *active);
        for ended in before
            .iter()
            .filter(|known| !conditions.iter().any(|found| known.is_same_alarm(found)))
        {
            let Condition { kind, member, .. } = &ended.condition;
            tracing::info!(alarm = kind.as_str_name(), member, "an alarm has cleared");
        }
        for condition in conditions {
            let known = before.iter().find(|known| known.is_same_alarm(&condition));
            let since = known.map_or(now, |known| known.since);
            let mut logged = known.map_or(now, |known| known.logged);
            let Condition { kind, member, what } = &condition;
            if known.is_none() {
                tracing::warn!(
                    alarm = kind.as_str_name(),
                    member,
                    why = what,
                    "an alarm was raised"
                );
            } else if now.0.saturating_sub(logged.0) >= LOG_INTERVAL_MS {
                logged = now;
                tracing::warn!(
                    alarm = kind.as_str_name(),
                    member,
                    why = what,
                    "an alarm is still active"
                );
            }
            active.push(ActiveAlarm {
                condition,
                since,
                logged,
            });
        }
    }

    /// The active alarms.
    pub fn active(&self) -> Vec<v1::Alarm> {
        let active = self.0.lock();
        active
            .iter()
            .map(|active| v1::Alarm {
                kind: active.condition.kind.into(),
                message: active.condition.what.clone(),
                raise_time: Some(time::timestamp(active.since)),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(member: Option<NodeId>, what: &str) -> Condition {
        Condition {
            kind: v1::AlarmKind::MemberLags,
            member,
            what: what.to_owned(),
        }
    }

    #[test]
    fn an_active_alarm_keeps_its_start_time() {
        let alarms = Alarms::default();
        alarms.update(Millis(1_000), vec![condition(None, "9 MiB free")]);
        alarms.update(Millis(2_000), vec![condition(None, "8 MiB free")]);
        let active = alarms.active();
        assert_eq!(active[0].message, "8 MiB free");
        assert_eq!(active[0].raise_time, Some(time::timestamp(Millis(1_000))));
        alarms.update(Millis(3_000), Vec::new());
        assert!(alarms.active().is_empty());
    }

    #[test]
    fn each_member_has_its_own_alarm() {
        let alarms = Alarms::default();
        let of = |node| condition(Some(node), "it does not answer");
        alarms.update(Millis(1_000), vec![of(2)]);
        alarms.update(Millis(2_000), vec![of(2), of(3)]);
        let raised: Vec<_> = alarms.active().iter().map(|alarm| alarm.raise_time).collect();
        assert_eq!(raised, [1_000, 2_000].map(|at| Some(time::timestamp(Millis(at)))));
    }

    #[test]
    fn an_active_alarm_is_logged_every_hour() {
        let alarms = Alarms::default();
        let mut logged = Vec::new();
        for minute in 0..=150 {
            let now = Millis(minute * 60_000);
            alarms.update(now, vec![condition(Some(2), "it does not answer")]);
            if alarms.0.lock()[0].logged == now {
                logged.push(minute);
            }
        }
        assert_eq!(logged, [0, 60, 120]);
    }
}
