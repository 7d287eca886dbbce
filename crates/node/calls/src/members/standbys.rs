//! Promotes standbys automatically, if the settings in `[automation]` allow it.
//!
//! - While there are fewer than `voters` voters, a learner that has caught up gets a vote.
//! - A voter that has not responded for `replace_after_s` is replaced by a learner that has caught
//!   up. That includes a damaged node, because it stops by itself.
//!
//! Every other learner is a standby, unless it is a read replica. A voter is replaced from its own
//! zone if possible. Otherwise the zone with the fewest voters comes first. The leader executes the
//! same requests that an operator would send, with the same checks: the voters change only while a
//! majority of them, before and after the change, stores new entries.

use std::sync::Arc;
use std::time::Duration;

use crate::Calls;
use crate::call::{Call, internal_context};
use crate::router::ExecuteOnLeader;
use holdfast_consensus::{GroupStatus, MemberRole, MemberStatus};
use holdfast_markers::reached;
use holdfast_node_base::config::AutomationSection;
use holdfast_node_base::failure::Failure;
use holdfast_types::NodeId;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::Members;
use super::messages::to_message;
use super::zones::{voters, voters_in_zone_of};

/// How often the leader checks the members.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a change was refused, unless a concurrent change was the reason.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(30);
/// The timeout of a membership change.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many log entries a standby may lag and still be promoted.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// A standby is promoted only if it has responded within this time.
const STANDBY_SILENCE_MAX: Duration = Duration::from_secs(2);

/// A change of the voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MembershipStep {
    Promote(NodeId),
    Replace { old: NodeId, new: NodeId },
}

/// Maintains the number of responsive voters while this node leads.
pub async fn maintain_voter_count(calls: Arc<Calls>) {
    let automation = &calls.node.config.automation;
    if automation.voters == 0 && automation.replace_after_s == 0 {
        return;
    }
    let mut leadership = calls.shard.group.leadership();
    let mut leads_since: Option<(u64, Instant)> = None;
    loop {
        let Ok(term) = leadership
            .wait_for(|now| now.is_me && now.ready)
            .await
            .map(|now| now.term)
        else {
            return;
        };
        // A new leader does not know how long members were unreachable before its term.
        let since = match leads_since {
            Some((known, since)) if known == term => since,
            _ => Instant::now(),
        };
        leads_since = Some((term, since));
        let mut pause = CHECK_INTERVAL;
        let step = next_step(&calls.shard.group.status(), automation, since.elapsed());
        if let Some(step) = step
            && let Err(failure) = execute_step(&calls, step).await
        {
            tracing::warn!(?step, reason = ?failure.reason(), "the voters could not be changed automatically yet");
            pause = backoff_after_failure(failure.reason());
        }
        tokio::time::sleep(pause).await;
    }
}

/// How long to wait after a membership change has failed for this reason.
fn backoff_after_failure(reason: Reason) -> Duration {
    match reason {
        Reason::MembershipChanged | Reason::MembershipChangeInProgress => CHECK_INTERVAL,
        _ => REFUSAL_BACKOFF,
    }
}

/// Whether a learner has caught up and responds, so that it can get a vote.
pub(crate) fn is_promotable(status: &GroupStatus, member: &MemberStatus) -> bool {
    member.role == MemberRole::Learner && !member.location.read_replica && has_caught_up(status, member)
}

/// Whether a member responds, and is close to the end of the log.
pub(super) fn has_caught_up(status: &GroupStatus, member: &MemberStatus) -> bool {
    let responds = |silence_ms| Duration::from_millis(silence_ms) <= STANDBY_SILENCE_MAX;
    member.matched.is_some()
        && member.snapshot.is_none()
        && status.lag_entries(member) <= LAG_ENTRIES_MAX
        && member.last_heard_ms.is_some_and(responds)
}

/// Whether this node is about to be promoted: to replace a voter whose address it has taken over,
/// or to reach `automation.voters`. This uses the leader's value of that setting. Otherwise a node
/// restarted with a new value could stay unready, and block the rolling restart before the leader
/// gets that value.
pub fn awaits_promotion(members: &Members) -> bool {
    let status = members.shard.group.status();
    let wanted = status
        .leader
        .and_then(|leader| members.contacts.configured_voter_count_of(leader));
    is_promotion_due(&status, wanted.unwrap_or(members.node.config.automation.voters))
}

fn is_promotion_due(status: &GroupStatus, voters_wanted: u64) -> bool {
    let address = |id: &NodeId| {
        let member = status.members.iter().find(|member| member.id == *id);
        member.map(|member| &member.addresses.peer)
    };
    let me = &status.node_id;
    let mut without_me = status.voter_sets.iter().filter(|set| !set.contains(me));
    without_me
        .any(|set| (set.len() as u64) < voters_wanted || set.iter().any(|id| address(id) == address(me)))
}

/// The best standby that is ready, to replace `old` or to be an additional voter.
fn best_standby(status: &GroupStatus, old: Option<&MemberStatus>) -> Option<NodeId> {
    let ready = status.members.iter().filter(|one| is_promotable(status, one));
    let best = ready.min_by_key(|spare| {
        let is_beside = old.is_some_and(|old| old.location.shares_zone(&spare.location));
        let is_far = voters(status).all(|voter| voter.location.is_in_other_region_than(&spare.location));
        (!is_beside, is_far, voters_in_zone_of(status, spare))
    });
    best.map(|spare| spare.id)
}

/// The next change, if any is due. `leading` is how long this node has led.
fn next_step(status: &GroupStatus, config: &AutomationSection, leading: Duration) -> Option<MembershipStep> {
    if status.membership_changing() || !status.membership_committed {
        return None;
    }
    let silence = |member: &MemberStatus| member.last_heard_ms.map_or(leading, Duration::from_millis);
    let timeout = Duration::from_secs(config.replace_after_s);
    // A member that is installing a snapshot does not answer heartbeats.
    let is_dead = |voter: &&MemberStatus| {
        voter.id != status.node_id && voter.snapshot.is_none() && silence(voter) >= timeout
    };
    if !timeout.is_zero()
        && let Some(dead) = voters(status).find(is_dead)
    {
        return Some(MembershipStep::Replace {
            old: dead.id,
            new: best_standby(status, Some(dead))?,
        });
    }
    let is_short = (voters(status).count() as u64) < config.voters;
    best_standby(status, None)
        .filter(|_| is_short)
        .map(MembershipStep::Promote)
}

/// Executes a change as if an operator had requested it.
async fn execute_step(calls: &Calls, step: MembershipStep) -> Result<(), Failure> {
    let call = Call::internal(MEMBERSHIP_CHANGE_TIMEOUT);
    let status = calls.shard.group.status();
    match step {
        MembershipStep::Promote(node_id) => {
            let why = "there were fewer voters than automation.voters";
            let request = v1::PromoteMemberRequest {
                node_id,
                expected_membership_id: status.membership_id,
                context: Some(internal_context(why)),
                ..v1::PromoteMemberRequest::default()
            };
            Box::pin(request.run(calls, &call, None)).await?;
            reached!("spares.promoted");
        }
        MembershipStep::Replace { old, new } => {
            let why = "it had not responded for automation.replace_after_s";
            replace_voter(calls, &call, &status, (old, new), why).await?;
            reached!("spares.took-over");
        }
    }
    Ok(())
}

/// Gives the vote of `old` to the member `new` and removes `old`, as if an operator had requested
/// it. Refused if the membership is no longer the one in `status`. `why` is logged.
pub(crate) async fn replace_voter(
    calls: &Calls,
    call: &Call,
    status: &GroupStatus,
    (old, new): (NodeId, NodeId),
    why: &str,
) -> Result<(), Failure> {
    let member = status.members.iter().find(|member| member.id == new);
    let request = v1::ReplaceMemberRequest {
        old_node_id: old,
        new_node_id: new,
        addresses: member.map(|member| to_message(&member.addresses)),
        expected_membership_id: status.membership_id.clone(),
        context: Some(internal_context(why)),
        ..v1::ReplaceMemberRequest::default()
    };
    Box::pin(request.run(calls, call, None)).await.map(drop)
}

#[cfg(test)]
pub(crate) mod testing {
    use holdfast_consensus::{LogPosition, PeerAddresses, Role};

    use super::*;

    /// Builds the status of a member that has the whole log, and last responded `silence_s` seconds
    /// ago.
    pub(crate) fn member(id: NodeId, role: MemberRole, silence_s: Option<u64>) -> MemberStatus {
        MemberStatus {
            id,
            role,
            addresses: PeerAddresses::default(),
            location: Default::default(),
            matched: Some(5_000),
            last_heard_ms: silence_s.map(|seconds| seconds * 1_000),
            snapshot: None,
        }
    }

    pub(crate) fn in_zone(mut member: MemberStatus, zone: &str) -> MemberStatus {
        member.location.zone = zone.to_owned();
        member
    }

    /// Builds a group status in which node 1 is the leader.
    pub(crate) fn status(members: Vec<MemberStatus>) -> GroupStatus {
        let end = Some(LogPosition {
            term: 2,
            index: 5_000,
        });
        GroupStatus {
            node_id: 1,
            role: Role::Leader,
            term: 2,
            vote: String::new(),
            leader: Some(1),
            last_log: end,
            committed: end,
            applied: end,
            snapshot: None,
            purged: None,
            quorum_age_ms: Some(0),
            members,
            membership_id: "2-7".to_owned(),
            membership_committed: true,
            voter_sets: vec![vec![1, 2, 3]],
            sync_age_ms: None,
            log_requests: 0,
            readers: 0,
            recovered: true,
            fatal: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{in_zone, member, status};
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn settings(voters: u64, replace_after_s: u64) -> AutomationSection {
        AutomationSection {
            voters,
            replace_after_s,
            ..AutomationSection::default()
        }
    }

    #[test]
    fn a_voter_that_stays_silent_is_replaced_by_a_spare() {
        use MemberRole::{Learner, Voter};
        let silent_for = |silence_s, leading| {
            let members = vec![
                member(1, Voter, None),
                member(2, Voter, Some(0)),
                member(3, Voter, silence_s),
                member(4, Learner, Some(0)),
            ];
            next_step(&status(members), &settings(3, 600), leading)
        };
        let replaced = Some(MembershipStep::Replace { old: 3, new: 4 });
        assert_eq!(silent_for(Some(600), HOUR), replaced);
        assert_eq!(silent_for(Some(599), HOUR), None);
        // The voter has not responded since this node became the leader.
        assert_eq!(silent_for(None, HOUR), replaced);
        assert_eq!(silent_for(None, Duration::from_secs(599)), None);
    }

    #[test]
    fn a_spare_of_the_same_zone_comes_first_and_a_read_replica_never() {
        use MemberRole::{Learner, Voter};
        let mut members = vec![
            in_zone(member(1, Voter, None), "a"),
            in_zone(member(2, Voter, Some(0)), "b"),
            in_zone(member(3, Voter, Some(600)), "c"),
            in_zone(member(4, Learner, Some(0)), "a"),
            in_zone(member(5, Learner, Some(0)), "d"),
            in_zone(member(6, Learner, Some(0)), "c"),
        ];
        for new in [Some(6), Some(5), Some(4), None] {
            let step = next_step(&status(members.clone()), &settings(3, 600), HOUR);
            assert_eq!(step, new.map(|new| MembershipStep::Replace { old: 3, new }));
            members[new.unwrap_or(4) as usize - 1].location.read_replica = true;
        }
    }

    #[test]
    fn learners_get_votes_until_there_are_enough_voters() {
        use MemberRole::{Learner, Voter};
        let members = vec![
            member(1, Voter, None),
            member(2, Voter, Some(9)),
            member(3, Learner, Some(9)),
            member(4, Learner, Some(1)),
        ];
        let next = |voters, replace_after_s| {
            next_step(&status(members.clone()), &settings(voters, replace_after_s), HOUR)
        };
        assert_eq!(
            next(3, 0),
            Some(MembershipStep::Promote(4)),
            "node 3 does not respond"
        );
        assert_eq!(next(0, 600), None, "only operators give votes");
        assert_eq!(next(1, 0), None, "there are enough");
    }

    #[test]
    fn a_change_by_an_operator_delays_the_next_one_only_briefly() {
        assert_eq!(backoff_after_failure(Reason::MembershipChanged), CHECK_INTERVAL);
        assert_eq!(
            backoff_after_failure(Reason::MembershipChangeInProgress),
            CHECK_INTERVAL
        );
        assert_eq!(backoff_after_failure(Reason::QuorumAtRisk), REFUSAL_BACKOFF);
    }

    #[test]
    fn nothing_happens_without_a_spare_or_during_a_change() {
        use MemberRole::{Learner, Voter};
        let voters = [1, 2, 3].map(|id| member(id, Voter, None));
        assert_eq!(next_step(&status(voters.to_vec()), &settings(5, 600), HOUR), None);

        let mut behind = member(4, Learner, Some(0));
        behind.matched = Some(10);
        let mut members = voters.to_vec();
        members.push(behind);
        assert_eq!(next_step(&status(members), &settings(5, 600), HOUR), None);

        let mut members = voters.to_vec();
        members.push(member(4, Learner, Some(0)));
        let mut changing = status(members);
        changing.voter_sets.push(vec![1, 2, 3, 4]);
        assert_eq!(next_step(&changing, &settings(5, 600), HOUR), None);
    }

    #[test]
    fn a_vote_is_due_until_the_change_is_complete() {
        let is_due = |sets: &[&[NodeId]], wanted, own_address: &str| {
            let mut status = status((1..=4).map(|id| member(id, MemberRole::Voter, Some(0))).collect());
            for (member, address) in status.members.iter_mut().zip(["a", "b", "c", own_address]) {
                member.addresses.peer = address.into();
            }
            status.node_id = 4;
            status.voter_sets = sets.iter().map(|set| set.to_vec()).collect();
            is_promotion_due(&status, wanted)
        };
        assert!(!is_due(&[&[1, 2, 3]], 3, "d"), "a spare");
        assert!(is_due(&[&[1, 2, 3]], 5, "d"));
        assert!(!is_due(&[&[1, 2, 3, 4]], 5, "d"));
        assert!(is_due(&[&[1, 2, 3]], 0, "c"));
        assert!(is_due(&[&[1, 2, 3], &[1, 2, 4]], 0, "c"));
        assert!(!is_due(&[&[1, 2, 4]], 0, "c"));
    }
}
