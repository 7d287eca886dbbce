//! Polls the other members for reports. It compares this node's clock and replica (`divergence`)
//! with theirs, and counts the members whose disks are nearly full.
//!
//! The results are about a quorum, so only voters count. The other members are asked, too, because
//! they may know that this node was removed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_consensus::{MemberRole, MemberStatus, StateDigest};
use holdfast_markers::planted;
use holdfast_types::Stamp;
use holdfast_wire::internal::ReportRequest;
use tokio::time::Instant;

use crate::members::divergence::{self, ReplicaReport};
use crate::members::fitness::TransferBackoff;
use crate::members::{Members, joining, messages, removal};

/// The pause between two rounds of polling the members.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two rounds until a quorum has first agreed with this node's clock.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between two rounds while this node waits for the others to confirm its state.
const UNCONFIRMED_STATE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take to report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The polling timeout for a member in another region. The first poll may need three round trips,
/// because it opens the connection.
const CROSS_REGION_REPORT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The result of polling each member once.
struct PollRound {
    /// The number of voters. This node is included, even if it has no vote yet.
    voters: usize,
    /// How far the clock of each voter that answered is ahead of this node's clock, milliseconds.
    ahead_ms: Vec<i64>,
    /// The number of other voters whose disks are nearly full.
    disks_nearly_full: usize,
}

/// A member's clock offset and disk state, which are judged across a quorum of voters.
struct ClockAndDiskReport {
    ahead_ms: i64,
    disk_nearly_full: bool,
}

impl PollRound {
    fn new() -> Self {
        PollRound {
            voters: 1,
            ahead_ms: Vec::new(),
            disks_nearly_full: 0,
        }
    }

    /// Adds a member to this round's totals, with its report if it answered.
    fn count_member(&mut self, role: MemberRole, answer: Option<ClockAndDiskReport>) {
        if role != MemberRole::Voter {
            return;
        }
        self.voters += 1;
        if let Some(answer) = answer {
            self.ahead_ms.push(answer.ahead_ms);
            self.disks_nearly_full += usize::from(answer.disk_nearly_full);
        }
    }
}

/// Polls the members in a loop, and transfers leadership while this node is unfit to lead.
pub async fn poll_periodically(members: Arc<Members>) {
    let mut handover = TransferBackoff::default();
    loop {
        // Poll often until a quorum has first agreed with this node's clock, because a leader may
        // have to wait for that agreement.
        let pause = if planted!("state-used-without-confirmation") && !members.shard.leadership().is_me {
            POLL_INTERVAL
        } else if !members.node.clock_guard.is_confirmed_by_quorum() {
            STARTUP_POLL_INTERVAL
        } else if !members.shard.group.trusts_state() {
            UNCONFIRMED_STATE_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep(pause) => {}
            // Poll early if a state digest is in doubt, but pause briefly so that all members can
            // apply the same entries first.
            () = members.shard.group.wait_for_comparison_request(), if !planted!("state-used-without-confirmation") => tokio::time::sleep(STARTUP_POLL_INTERVAL).await,
        }
        let status = members.shard.group.status();
        let began = (members.node.clock.now(), Instant::now());
        let peers = status
            .members
            .iter()
            .filter(|member| member.id != members.node.id());
        let asked = peers.map(|member| async { (member.role, poll_member(&members, member).await) });
        let mut round = PollRound::new();
        let mut others = Vec::new();
        for (role, answered) in join_all(asked).await {
            let (answer, replica) = answered.unzip();
            round.count_member(role, answer);
            others.extend(replica);
        }
        let answered = others.iter().map(|one: &ReplicaReport| one.node).collect();
        members.contacts.end_round(&status, &answered);
        members
            .node
            .disk
            .record_full_peers(round.disks_nearly_full, round.voters);
        members
            .node
            .clock_guard
            .record_clock_comparison(began, round.ahead_ms, round.voters);
        members.shard.advance_time();
        divergence::compare_replicas(&members, others, status.voter_sets).await;
        handover.transfer_if_unfit(&members.shard).await;
    }
}

/// Asks a member for its clock, its disk and the digests of its state. `None`: it did not answer in
/// time.
async fn poll_member(
    members: &Members,
    member: &MemberStatus,
) -> Option<(ClockAndDiskReport, ReplicaReport)> {
    let mut client = members.node.peers.client(&member.addresses.peer).ok()?;
    let (index, state) = members.shard.group.applied();
    let digest = state.digest;
    let mut request = tonic::Request::new(ReportRequest {
        header: Some(members.shard.header(member.id)),
        digest: Some(divergence::digest_to_message(StateDigest { index, digest })),
    });
    let is_far = member
        .location
        .is_in_other_region_than(&members.node.config.location());
    let limit = if is_far {
        CROSS_REGION_REPORT_TIMEOUT
    } else {
        REPORT_TIMEOUT
    };
    request.set_timeout(limit);
    let asked = members.node.clock.now();
    let reply = tokio::time::timeout(limit, client.report(request)).await.ok()?;
    members.rebuilding.record_reply(member.id, reply.as_ref().err());
    let reply = reply.inspect_err(|refusal| members.shard.note_refusal(member.id, refusal));
    let reply = reply.inspect_err(|refusal| removal::stop_if_removed(&members.shard, refusal));
    let report = reply.ok()?.into_inner();
    joining::stop_if_removed(&members.shard, &report);
    if report.steady_stamp != 0 {
        let steady_time = &members.node.steady_time;
        steady_time.record_lower_bound(
            Stamp(report.steady_stamp),
            true,
            members.shard.group.state().stamp,
        );
    }
    members.contacts.record_report(members.node.id(), &report);
    members.writer.reported_levels.record(member.id, &report);
    let location = messages::location_from_report(&report);
    members.reported_locations.lock().insert(member.id, location);
    // The member read its clock about halfway through the call.
    let middle = (asked.0 + members.node.clock.now().0) / 2;
    let answer = ClockAndDiskReport {
        ahead_ms: report.wall_ms as i64 - middle as i64,
        disk_nearly_full: report.disk_nearly_full,
    };
    let digests = report.digests.iter().filter_map(divergence::digest_from_message);
    let replica = ReplicaReport {
        node: member.id,
        applied: report.applied_index,
        digests: digests.collect(),
    };
    divergence::confirm_state_if_digests_match(&members.shard, &replica);
    Some((answer, replica))
}

#[cfg(test)]
mod tests {
    use holdfast_types::Millis;

    use super::*;
    use holdfast_node_base::clock::ClockGuard;
    use holdfast_node_base::config::DiskSection;
    use holdfast_node_base::disk::DiskGuard;

    #[test]
    fn a_quorum_consists_of_voters() {
        let mut round = PollRound::new();
        for (role, ahead_ms, disk_nearly_full) in [
            (MemberRole::Voter, 9_000, true),
            (MemberRole::Voter, -9_000, true),
            (MemberRole::Learner, 0, false),
            (MemberRole::Learner, 0, false),
        ] {
            let answer = ClockAndDiskReport {
                ahead_ms,
                disk_nearly_full,
            };
            round.count_member(role, Some(answer));
        }
        let disk = DiskGuard::new(&DiskSection {
            reserve_mib: 100,
            ballast_mib: 0,
        });
        disk.record_full_peers(round.disks_nearly_full, round.voters);
        assert!(disk.quorum_nearly_full(), "only this node would be left");
        let clock = ClockGuard::new(500);
        clock.record_clock_comparison((Millis(0), Instant::now()), round.ahead_ms, round.voters);
        assert!(!clock.is_confirmed_by_quorum(), "no other voter agrees");

        // Unreachable learners do not keep a quorum from agreeing.
        let mut round = PollRound::new();
        let agrees = ClockAndDiskReport {
            ahead_ms: 5,
            disk_nearly_full: false,
        };
        round.count_member(MemberRole::Voter, Some(agrees));
        for role in [MemberRole::Voter, MemberRole::Learner, MemberRole::Learner] {
            round.count_member(role, None);
        }
        clock.record_clock_comparison((Millis(0), Instant::now()), round.ahead_ms, round.voters);
        assert!(clock.is_confirmed_by_quorum());
    }
}
