//! Alarms about members that do not answer the leader, or that stay far behind it.
//!
//! A new member is far behind, and so is one that was down for long. Both catch up by themselves.
//! So a member raises an alarm only if it lacks an old entry and its lag has not shrunk since that
//! entry was written. The number of entries alone says little, because their size ranges from bytes
//! to megabytes. A new member, and each member of a new leader, also gets some time for its first
//! answer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_consensus::{GroupStatus, MemberStatus};
use holdfast_node_base::alarms::Condition;
use holdfast_node_shard::node::Node;
use holdfast_types::NodeId;
use holdfast_wire::v1;
use tokio::time::Instant;

use crate::observe::gauges;

/// A member counts as far behind if it lacks a log entry that is this old.
pub(super) const LAG_TIME_MAX: Duration = Duration::from_secs(30);

/// The leader's record of the members that may be lagging or unreachable.
#[derive(Debug, Default)]
pub(crate) struct Stragglers {
    /// Each member's log positions during the last [`LAG_TIME_MAX`], oldest first.
    positions: BTreeMap<NodeId, VecDeque<LagSample>>,
    /// The members that have never answered this leader, each with the time when the leader began
    /// to wait.
    unheard: BTreeMap<NodeId, Instant>,
}

#[derive(Debug, Clone, Copy)]
struct LagSample {
    at: Instant,
    /// The last log index that the member has.
    matched: u64,
    /// The number of log entries that the member lacks.
    lacks: u64,
    /// If the member needs a snapshot: how many bytes of it were sent, and which fraction that is.
    snapshot: Option<(u64, f64)>,
}

impl Stragglers {
    /// The alarm conditions about members that lag or do not answer. Only the leader has any.
    pub(crate) fn alarm_conditions(&mut self, node: &Node, status: &GroupStatus) -> Vec<Condition> {
        if status.leader != Some(status.node_id) {
            *self = Stragglers::default();
            return Vec::new();
        }
        let members = status.members.iter();
        let others: Vec<_> = members.filter(|member| member.id != status.node_id).collect();
        let now = Instant::now();
        let lags = others.iter().map(|member| (*member, status.lag_entries(member)));
        self.update(now, lags);
        let what = |member: &MemberStatus| {
            let id = member.id;
            let timeout = Duration::from_millis(gauges::member_timeout_ms(node));
            if gauges::is_unresponsive(node, member) && !self.is_awaiting_first_response(id, now, timeout) {
                return Some(format!("node {id} at {} does not answer", member.addresses.peer));
            }
            let behind = status.lag_entries(member);
            self.is_stuck(id, now).then(|| {
                format!(
                    "node {id} at {} is {behind} log entries and more than {LAG_TIME_MAX:?} behind, and does not \
                     catch up; check its disk and network",
                    member.addresses.peer
                )
            })
        };
        let condition = |member: &MemberStatus| {
            Some(Condition {
                kind: v1::AlarmKind::MemberLags,
                member: Some(member.id),
                what: what(member)?,
            })
        };
        others.into_iter().filter_map(condition).collect()
    }

    /// Records the current lag of each member, in entries.
    fn update<'a>(&mut self, now: Instant, lags: impl Iterator<Item = (&'a MemberStatus, u64)>) {
        let mut before = std::mem::take(self);
        for (member, entries) in lags {
            if member.last_heard_ms.is_none() {
                let since = before.unheard.get(&member.id).copied().unwrap_or(now);
                self.unheard.insert(member.id, since);
            }
            let mut positions = before.positions.remove(&member.id).unwrap_or_default();
            positions.push_back(LagSample {
                at: now,
                matched: member.matched.unwrap_or(0),
                lacks: entries,
                snapshot: member
                    .snapshot
                    .map(|snapshot| (snapshot.sent_bytes, snapshot.share)),
            });
            while positions.get(1).is_some_and(|next| now - next.at >= LAG_TIME_MAX) {
                positions.pop_front();
            }
            self.positions.insert(member.id, positions);
        }
    }

    /// Whether the member is far behind, and its lag has not shrunk for too long.
    fn is_stuck(&self, id: NodeId, now: Instant) -> bool {
        let ends = self
            .positions
            .get(&id)
            .and_then(|all| all.front().zip(all.back()));
        ends.is_some_and(|(then, last)| {
            let is_far_behind = now - then.at >= LAG_TIME_MAX && last.matched < then.matched + then.lacks;
            is_far_behind && last.lacks >= then.lacks && last.snapshot == then.snapshot
        })
    }

    /// Whether the member has never answered this leader, but has had less time than `timeout`.
    fn is_awaiting_first_response(&self, id: NodeId, now: Instant, timeout: Duration) -> bool {
        let since = self.unheard.get(&id);
        since.is_some_and(|since| now.duration_since(*since) < timeout)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_consensus::{MemberRole, PeerAddresses, SnapshotStatus, SnapshotStep};

    use super::*;

    /// The index of the leader's last log entry.
    const LAST_INDEX: u64 = 10_000_000;

    /// The status of node 4 if it lacks this number of entries. `None`: it has never answered.
    fn member(lag: Option<u64>, sent_bytes: Option<u64>) -> MemberStatus {
        MemberStatus {
            id: 4,
            role: MemberRole::Voter,
            location: Default::default(),
            addresses: PeerAddresses::default(),
            matched: lag.map(|lag| LAST_INDEX - lag),
            last_heard_ms: lag.map(|_| 10),
            snapshot: sent_bytes.map(|sent_bytes| SnapshotStatus {
                step: SnapshotStep::Sending,
                sent_bytes,
                share: 0.5,
                left_ms: None,
            }),
        }
    }

    /// Whether node 4 is stuck at the end, if it lacks these numbers of entries, one a second.
    /// `snapshot` returns how much of a snapshot it has received after so many seconds.
    fn is_stuck(lags: impl IntoIterator<Item = Option<u64>>, snapshot: fn(u64) -> Option<u64>) -> bool {
        let began = Instant::now();
        let mut stragglers = Stragglers::default();
        let mut now = began;
        for (second, lag) in (0..).zip(lags) {
            now = began + Duration::from_secs(second);
            let member = member(lag, snapshot(second));
            stragglers.update(now, [(&member, lag.unwrap_or(LAST_INDEX))].into_iter());
        }
        stragglers.is_stuck(4, now)
    }

    #[test]
    fn a_member_that_catches_up_raises_no_alarm() {
        let shrinking = (0..200).map(|second| Some(5_000_000 - second * 1_000));
        assert!(!is_stuck(shrinking, |_| None));
        // A new member has no position until it has received the state. When it is promoted, it has
        // caught up.
        let new = std::iter::repeat_n(None::<u64>, 200);
        assert!(!is_stuck(new.clone(), |second| Some(second * 1_000)));
        assert!(!is_stuck(new.chain([Some(7)]), |_| None));
        // A member that was down for long receives the state again.
        assert!(!is_stuck([Some(5_000_000); 200], |second| Some(second * 1_000)));
    }

    #[test]
    fn a_member_that_stays_far_behind_raises_an_alarm() {
        assert!(!is_stuck([Some(200_000); 30], |_| None));
        assert!(is_stuck([Some(200_000); 31], |_| None));
        let growing = (0..100).map(|second| Some(200_000 + second));
        assert!(is_stuck(growing, |_| None));
        assert!(is_stuck([Some(200_000); 61], |_| Some(5)));
        assert!(is_stuck([Some(50); 31], |_| None), "few entries, but old ones");
        assert!(is_stuck([None; 31], |_| None), "no transfer begins");
    }

    #[test]
    fn a_member_that_lacks_only_new_entries_raises_no_alarm() {
        assert!(!is_stuck([Some(0); 100], |_| None));
        let (began, mut stragglers) = (Instant::now(), Stragglers::default());
        for second in 0..100 {
            let (now, mut member) = (began + Duration::from_secs(second), member(Some(0), None));
            member.matched = Some(second * 1_000);
            stragglers.update(now, [(&member, 5_000)].into_iter());
            assert!(!stragglers.is_stuck(4, now));
        }
    }

    #[test]
    fn a_member_has_some_time_for_its_first_answer() {
        let timeout = Duration::from_secs(8);
        let began = Instant::now();
        let mut stragglers = Stragglers::default();
        let mut is_new = |lag: Option<u64>, second| {
            let now = began + Duration::from_secs(second);
            stragglers.update(now, [(&member(lag, None), lag.unwrap_or(LAST_INDEX))].into_iter());
            stragglers.is_awaiting_first_response(4, now, timeout)
        };
        assert!(is_new(None, 0) && is_new(None, 7));
        assert!(!is_new(None, 8));
        assert!(!is_new(Some(3), 9), "it has answered");
    }
}
