//! Zone awareness: the leader transfers leadership to a preferred zone, and warns if the voters are
//! badly spread.
//!
//! Leadership must not flap. So it moves only to a better zone and to a voter with the same
//! preferences. It does not move to a recent leader, which lost leadership for a reason.

use std::time::Duration;

use holdfast_consensus::{GroupStatus, MemberRole, MemberStatus};
use holdfast_markers::{planted, reached};
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_storage::engine::WriteStallState;
use holdfast_types::NodeId;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Members, fitness, leadership, standbys};

/// How long a node leads before it transfers leadership to a better zone. This doubles with each
/// such transfer within [`TRANSFER_BACKOFF_WINDOW`], because the preferred node may fail only while
/// it leads.
const LEADER_TENURE_MIN: Duration = Duration::from_secs(10);
const TRANSFER_BACKOFF_WINDOW: Duration = Duration::from_secs(3_600);
/// The uptime that a node in a preferred zone needs before leadership moves to it. This excludes a
/// node in a crash loop.
const TRANSFER_TARGET_UPTIME_MIN: Duration = Duration::from_secs(15);
/// A former leader does not get leadership back for this long, even if it is in a preferred zone.
const FORMER_LEADER_COOLDOWN: Duration = Duration::from_secs(300);
/// The timeout of a leadership transfer.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a transfer has failed, because each attempt may interrupt writes.
const FAILURE_BACKOFF: Duration = Duration::from_secs(60);

/// This node's recent history as the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderHistory {
    last: Mutex<Option<LastLeadership>>,
    /// The times at which this node transferred leadership to a more preferred zone.
    handovers: Mutex<Vec<Instant>>,
}

#[derive(Debug, Clone, Copy)]
struct LastLeadership {
    term: u64,
    since: Instant,
    until: Instant,
}

impl LeaderHistory {
    /// Records that this node leads now. Returns how long it has led in this term.
    fn update_leader_tenure(&self, term: u64) -> Duration {
        let (mut last, until) = (self.last.lock(), Instant::now());
        let since = last.filter(|led| led.term == term).map_or(until, |led| led.since);
        *last = Some(LastLeadership { term, since, until });
        until - since
    }

    /// How long this node must lead before it transfers leadership.
    fn leader_tenure_min(&self) -> Duration {
        let mut handovers = self.handovers.lock();
        handovers.retain(|at| at.elapsed() < TRANSFER_BACKOFF_WINDOW);
        LEADER_TENURE_MIN * 2_u32.saturating_pow(handovers.len() as u32)
    }
}

/// Whether the leader may transfer leadership to this node because of its zone.
pub fn is_fit_to_lead(members: &Members) -> bool {
    let (node, shard) = (&members.node, &members.shard);
    let has_rested = members
        .tenure
        .last
        .lock()
        .is_none_or(|led| led.until.elapsed() >= FORMER_LEADER_COOLDOWN);
    let is_well = fitness::write_blocker(shard).is_none() && shard.engine.stall() == WriteStallState::None;
    let is_serving = node.lifecycle.phase() == Phase::Serving && shard.group.trusts_state();
    has_rested && is_well && is_serving && node.started.elapsed() >= TRANSFER_TARGET_UPTIME_MIN
}

/// Transfers leadership to a fit voter in a better zone, if any. The leader calls this
/// periodically.
pub async fn transfer_to_preferred_zone(members: &Members) -> Result<(), Failure> {
    let (shard, preferred) = (&members.shard, &members.node.config.automation.leader_zones);
    if planted!("preferred-zone-ignored") {
        return Ok(());
    }
    if preferred.is_empty()
        || members.tenure.update_leader_tenure(shard.leadership().term) < members.tenure.leader_tenure_min()
    {
        return Ok(());
    }
    let status = shard.group.status();
    let own_zone = members.node.config.location().zone;
    for to in voters_in_better_zones(&status, &own_zone, preferred) {
        let deadline = Instant::now() + LEADER_TRANSFER_TIMEOUT;
        let report = leadership::fetch_report(shard, &status, to, deadline).await;
        if !report.is_some_and(|report| report.fit_to_lead && report.leader_zones == *preferred) {
            continue;
        }
        match shard.group.transfer_leadership(Some(to), &[], deadline).await {
            Ok(leader) => {
                members.tenure.handovers.lock().push(Instant::now());
                reached!("leadership.moved-to-a-preferred-zone");
                tracing::info!(leader, "leadership was handed over to a preferred zone");
            }
            Err(error) => {
                tracing::warn!(to, %error, "leadership could not be handed over to a preferred zone");
                tokio::time::sleep(FAILURE_BACKOFF).await;
                return Err(Failure::new(
                    Reason::NoLeader,
                    format!("node {to} did not take over: {error}"),
                ));
            }
        }
        return Ok(());
    }
    Ok(())
}

/// The voters that have caught up and are in a better zone than `own_zone`, best first.
fn voters_in_better_zones(status: &GroupStatus, own_zone: &str, preferred: &[String]) -> Vec<NodeId> {
    let rank = |zone: &str| preferred.iter().position(|one| one == zone).unwrap_or(usize::MAX);
    let ready = voters(status).filter(|voter| standbys::has_caught_up(status, voter));
    let mut better: Vec<_> = ready
        .map(|voter| (rank(&voter.location.zone), voter.id))
        .collect();
    better.retain(|(theirs, id)| {
        *theirs < rank(own_zone) && *id != status.node_id && !status.membership_changing()
    });
    better.sort_unstable();
    better.into_iter().map(|(_, id)| id).collect()
}

/// The members that have a vote.
pub fn voters(status: &GroupStatus) -> impl Iterator<Item = &MemberStatus> {
    status
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Voter)
}

/// The number of voters in the zone of a member.
pub(super) fn voters_in_zone_of(status: &GroupStatus, member: &MemberStatus) -> usize {
    voters(status)
        .filter(|voter| voter.location.shares_zone(&member.location))
        .count()
}

/// The leader's alarm about the zones of the voters.
pub fn alarm_condition(status: &GroupStatus, preferred: &[String]) -> Option<Condition> {
    if status.leader != Some(status.node_id) || status.membership_changing() {
        return None;
    }
    let (all, mut found) = (voters(status).count(), Vec::new());
    if let Some(voter) = voters(status).max_by_key(|voter| voters_in_zone_of(status, voter))
        && let (zone, beside) = (&voter.location.zone, voters_in_zone_of(status, voter))
        && all > 1
        && 2 * beside >= all
    {
        found.push(format!(
            "zone {zone} has {beside} of the {all} voters, so its loss would stop all writes; spread the voters over \
             three zones"
        ));
    }
    // A voter's zone is recorded only shortly after the bootstrap. Until then it is empty, and the
    // voter may be in any zone.
    let may_be_in = |zone: &str| voters(status).any(|voter| ["", zone].contains(&&*voter.location.zone));
    for zone in preferred.iter().filter(|zone| !may_be_in(zone)) {
        found.push(format!(
            "automation.leader_zones names zone {zone}, which has no voter and so never gets the leader"
        ));
    }
    for MemberStatus { id, .. } in voters(status).filter(|voter| voter.location.read_replica) {
        found.push(format!(
            "node {id} has a vote although it has node.read_replica; remove the setting or the node"
        ));
    }
    (!found.is_empty()).then(|| Condition {
        kind: v1::AlarmKind::ZonesAtRisk,
        member: None,
        what: found.join("; "),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::standbys::testing::{in_zone, member, status};

    fn voters_in(zones: &[&str]) -> GroupStatus {
        let voter = |(zone, id): (&&str, u64)| in_zone(member(id, MemberRole::Voter, Some(0)), zone);
        status(zones.iter().zip(1..).map(voter).collect())
    }

    #[test]
    fn leadership_moves_only_to_a_better_zone_that_has_caught_up() {
        let (mut status, preferred) = (voters_in(&["c", "b", "a"]), ["a", "b"].map(str::to_owned));
        assert_eq!(voters_in_better_zones(&status, "c", &preferred), [3, 2]);
        assert_eq!(voters_in_better_zones(&status, "b", &preferred), [3]);
        assert_eq!(voters_in_better_zones(&status, "a", &preferred), [0; 0]);
        status.members[2].matched = Some(10);
        assert_eq!(voters_in_better_zones(&status, "c", &preferred), [2]);
    }

    #[test]
    fn the_alarm_names_the_zone() {
        let alarm = |zones: &[&str], preferred: &[String]| {
            alarm_condition(&voters_in(zones), preferred).map_or_else(String::new, |found| found.what)
        };
        for fine in [
            &["a", "b", "c"][..],
            &["a", "a", "b", "b", "c"],
            &["", "", ""],
            &["a"],
        ] {
            assert_eq!(alarm(fine, &[]), "");
        }
        assert_eq!(alarm(&["a", "", ""], &["b".into()]), "", "not recorded yet");
        assert!(alarm(&["a", "b", "b"], &[]).starts_with("zone b has 2 of the 3 voters"));
        assert!(alarm(&["a", "a", "b", "c"], &[]).starts_with("zone a has 2 of the 4 voters"));
        assert!(alarm(&["a", "b", "c"], &["d".into()]).contains("names zone d, which has no voter"));
    }
}
