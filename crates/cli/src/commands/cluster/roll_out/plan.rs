//! Decides the next action of a rollout. An error means either "wait" or "refuse", depending on its
//! exit code.
//!
//! No action adds a member. New nodes join by themselves, and are promoted by the first leader that
//! has the new `automation.voters`.

#[cfg(test)]
mod tests;

use clap::Args;
use holdfast_client::v1;

use super::kubernetes::{Pod, transient_failure};
use crate::commands::cluster::membership::members;
use crate::commands::cluster::nodes::NodeReport;
use crate::commands::cluster::upgrade::floor::{self, BelowFloor, Remedy};
use crate::commands::cluster::upgrade::next::{self, NextRestart, RestartFilter, has_leader_contact};
use crate::terminal::exit::{Exit, Failure};

/// The pods that should exist, according to the Helm chart's values.
#[derive(Debug, Args)]
pub(super) struct PodLayout {
    /// The pods of the voters, in all regions.
    #[arg(long, value_name = "POD,…", value_delimiter = ',', required = true)]
    voters: Vec<String>,
    /// The pods of the standbys and read replicas, in all regions.
    #[arg(long, value_name = "POD,…", value_delimiter = ',')]
    others: Vec<String>,
}

impl PodLayout {
    fn has_pod(&self, pod: &str) -> bool {
        self.voters.iter().chain(&self.others).any(|name| name == pod)
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    /// Delete an outdated pod that is not serving the cluster anyway.
    ReplaceBroken(Pod),
    /// Drain and evict an outdated pod that is healthy.
    Restart {
        pod: Pod,
        admin: String,
        drained: bool,
    },
    /// Make this node the leader.
    HandOver(u64),
    Remove(v1::RemoveMemberRequest),
    Replace(v1::ReplaceMemberRequest),
    Done,
}

/// The status of the nodes in all regions, and the pods in this region.
pub(super) struct ClusterView {
    pub(super) found: Vec<NodeReport>,
    pub(super) pods: Vec<Pod>,
}

impl ClusterView {
    /// The next action after Helm has changed the StatefulSets.
    pub(super) fn plan_update(&self, layout: &PodLayout) -> Result<Action, Failure> {
        if self.pods.is_empty() {
            return Err(missing_stateful_set_error());
        }
        // Look for leftover pods of a failed Helm upgrade. Helm does not delete them, because it
        // compares only with the last successful upgrade.
        if let Some(pod) = self.pods.iter().find(|pod| !layout.has_pod(&pod.name)) {
            let why = format!("pod {} is not in the values, but Helm has left it", pod.name);
            return Err(Failure::new(Exit::Conflict, why).hint(
                "delete its stateful set if the values have no such group, and run the command again",
            ));
        }
        // Replace no pod below the floor. Even if no old node responds, an outdated pod may hold
        // one, and a majority of new nodes would make the upgrade final.
        if let Some(below) = BelowFloor::find(&self.found)
            && (below.remedy != Remedy::Wait || self.pods.iter().any(|pod| pod.is_outdated))
        {
            return Err(below.refusal());
        }
        let current = || self.pods.iter().filter(|pod| !pod.is_outdated);
        let unready = |pod: &Pod| transient_failure(format!("pod {} is not ready ({})", pod.name, pod.state));
        // An updated pod is not ready, so the new revision may be broken. Do not roll it out to
        // another pod.
        if let Some(pod) = current().find(|pod| !pod.is_ready && self.node_in_pod(&pod.name).is_none()) {
            return Err(unready(pod));
        }
        // Replace stuck pods before waiting for readiness, because the other pods may need them for
        // a quorum.
        if let Some(pod) = self.pods.iter().find(|pod| pod.is_outdated && self.is_stuck(pod)) {
            return Ok(Action::ReplaceBroken(pod.clone()));
        }
        if let Some(pod) = current().find(|pod| !pod.is_ready) {
            return Err(unready(pod));
        }
        // Restart unready pods first. While one exists, the PodDisruptionBudget allows no other
        // eviction.
        let step = match self.next_restart_among(|pod| pod.is_outdated && !pod.is_ready) {
            step @ NextRestart::Restart { .. } => step,
            NextRestart::Wait(_) | NextRestart::Done => self.next_restart_among(|pod| pod.is_outdated),
        };
        match step {
            // The restart may be blocked by an outdated pod that can rejoin the cluster only with
            // the new revision. Replace such a pod instead of waiting.
            NextRestart::Wait(why) => match self
                .pods
                .iter()
                .find(|pod| pod.is_outdated && self.is_partitioned_from_leader(pod))
            {
                Some(pod) => Ok(Action::ReplaceBroken(pod.clone())),
                None => Err(transient_failure(why)),
            },
            NextRestart::Restart { node_id, admin } => {
                let pod = self.pod(pod_of_address(&admin)).cloned();
                let pod = pod.ok_or_else(|| transient_failure(format!("node {node_id} has no pod")))?;
                let drained = self.node_in_pod(&pod.name).map(v1::NodeStatus::serving)
                    == Some(v1::ServingState::Draining);
                Ok(Action::Restart { pod, admin, drained })
            }
            NextRestart::Done => self.check_rollout_complete(layout),
        }
    }

    fn next_restart_among(&self, is_due: fn(&Pod) -> bool) -> NextRestart {
        let pods = self.pods.iter().filter(|pod| is_due(pod));
        let due = pods.filter_map(|pod| Some(self.node_in_pod(&pod.name)?.node_id));
        next::plan_restart(&self.found, &RestartFilter::Nodes(due.collect()))
    }

    fn check_rollout_complete(&self, layout: &PodLayout) -> Result<Action, Failure> {
        let leader = self.require_leader()?;
        let is_left = |pod: &&Pod| pod.is_outdated || !has_member_in_pod(leader, &pod.name);
        if let Some(pod) = self.pods.iter().find(is_left) {
            return Err(transient_failure(format!(
                "pod {} has not joined the cluster",
                pod.name
            )));
        }
        let (voters, wanted) = (voters(leader).count(), layout.voters.len());
        // Wait for learners to be promoted only if all voters' pods are in this region. Otherwise
        // the promotions may depend on the upgrade of another region.
        if voters < wanted && layout.voters.iter().all(|name| self.pod(name).is_some()) {
            return Err(transient_failure(format!(
                "{voters} of {wanted} voters have their votes"
            )));
        }
        Ok(Action::Done)
    }

    /// Whether this pod is down and contributes nothing to the cluster.
    fn is_stuck(&self, pod: &Pod) -> bool {
        let answers = self.node_in_pod(&pod.name).is_some();
        let Some(leader) = next::leader_shard(&self.found) else {
            return !pod.is_running && !answers;
        };
        let mut own = members(leader)
            .iter()
            .filter(|member| member_pod_name(member) == pod.name);
        !pod.is_ready && own.all(|member| !answers && !has_leader_contact(leader, member))
    }

    /// Whether the leader has a quorum without this pod, and has no contact with it. False if the
    /// pod's node cannot read its root key, because a restart would lose the keys in its memory.
    fn is_partitioned_from_leader(&self, pod: &Pod) -> bool {
        let Some(leader) = next::leader_shard(&self.found) else {
            return false;
        };
        let privacy = self.node_in_pod(&pod.name).and_then(|node| node.privacy.as_ref());
        let mut own = members(leader)
            .iter()
            .filter(|member| member_pod_name(member) == pod.name);
        !pod.is_ready
            && !privacy.is_some_and(|privacy| privacy.keys_in_memory && !privacy.key_problem.is_empty())
            && own
                .all(|member| member.node_id != leader.leader_node_id && !has_leader_contact(leader, member))
    }

    /// The next action before Helm changes the StatefulSets. `claimed`: the pods that have a
    /// PersistentVolumeClaim.
    pub(super) fn plan_removals(&self, layout: &PodLayout, claimed: &[String]) -> Result<Action, Failure> {
        next::check_feature_level(&self.found)?;
        floor::check(&self.found)?;
        // Ask to delete stale volume claims only if there is a leader. Otherwise the cluster may
        // need the data on those volumes to elect one.
        if let Some(leader) = next::leader_shard(&self.found) {
            let is_new = |name: &&String| {
                layout.has_pod(name) && self.pod(name).is_none() && !has_member_in_pod(leader, name)
            };
            let stale: Vec<_> = claimed
                .iter()
                .filter(is_new)
                .map(|name| format!("data-{name}"))
                .collect();
            if !stale.is_empty() {
                let why = "new pods would get the claims of nodes that are no longer members";
                return Err(Failure::new(Exit::Conflict, why)
                    .hint(format!("first run `kubectl delete pvc {}`", stale.join(" "))));
            }
            // StatefulSets may be missing, for example while volumes are enlarged, and Helm
            // recreates them. Fail only if a member must be removed, because its pod cannot be
            // found without them.
            let leaves = |name: &String| !layout.has_pod(name) && has_member_in_pod(leader, name);
            if self.pods.is_empty() && claimed.iter().any(leaves) {
                return Err(missing_stateful_set_error());
            }
        }
        // If no pod is to be removed, finish without requiring a leader, so that the Helm upgrade
        // also works while the cluster is down.
        if self.pods.iter().all(|pod| layout.has_pod(&pod.name)) {
            return Ok(Action::Done);
        }
        let leader = self.require_leader()?;
        if leader.membership_change.is_some() {
            return Err(transient_failure("a change of the voters is in progress"));
        }
        let leaving = members(leader).iter().filter(|member| {
            self.pod(member_pod_name(member)).is_some() && !layout.has_pod(member_pod_name(member))
        });
        // Remove learners first, or they would be promoted in place of the removed voters. Remove
        // unreachable voters before healthy ones.
        let mut leaving: Vec<_> = leaving.collect();
        leaving.sort_by_key(|member| {
            (
                is_voter(member),
                member.node_id == leader.leader_node_id,
                has_leader_contact(leader, member),
            )
        });
        let Some(first) = leaving.first() else {
            return Ok(Action::Done);
        };
        if leaving.iter().copied().any(is_voter) {
            check_remaining_voters(leader, layout)?;
            for member in members(leader)
                .iter()
                .filter(|member| layout.has_pod(member_pod_name(member)))
            {
                let node = self
                    .node_in_pod(member_pod_name(member))
                    .filter(|node| node.node_id == member.node_id);
                if let Some(why) = next::restart_blocker(member.node_id, node, leader) {
                    return Err(transient_failure(format!(
                        "{why}; fix that before you remove voters"
                    )));
                }
            }
        }
        Ok(plan_removal(first, leader, layout))
    }

    fn require_leader(&self) -> Result<&v1::ShardStatus, Failure> {
        next::leader_shard(&self.found).ok_or_else(|| transient_failure("the cluster has no leader"))
    }

    fn pod(&self, name: &str) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.name == name)
    }

    /// The status of the node in this pod, if it responds.
    fn node_in_pod(&self, pod: &str) -> Option<&v1::NodeStatus> {
        let mut there = self
            .found
            .iter()
            .filter(|found| pod_of_address(&found.address) == pod);
        there.find_map(next::node_status)
    }
}

/// The error if the Helm release has no StatefulSet. Without this error, the job would report
/// success although it updated no pod.
fn missing_stateful_set_error() -> Failure {
    Failure::new(Exit::Conflict, "found no stateful set of the release").hint(
        "the sets must exist, and have the release's name in the label app.kubernetes.io/instance; \
         with Argo CD, give the application that name, or track resources by annotation",
    )
}

/// Refuses to remove voters if too few or too many would be left.
fn check_remaining_voters(leader: &v1::ShardStatus, layout: &PodLayout) -> Result<(), Failure> {
    let (now, wanted) = (voters(leader).count(), layout.voters.len());
    let stays = |member: &&v1::Member| layout.has_pod(member_pod_name(member));
    let left = voters(leader).filter(stays).count() + learners_awaiting_promotion(leader, layout).count();
    if left < wanted.min(now) {
        return Err(Failure::new(
            Exit::Conflict,
            format!("only {left} of {now} voters would be left"),
        )
        .hint("first add the new nodes as standbys (role `spare`), in an upgrade of their own"));
    }
    // Refuse to remove voters while standbys exist. The leader still has the old
    // `automation.voters`, so it would promote the standbys, and a promotion cannot be undone.
    let may_vote = |member: &&v1::Member| !member.location.as_ref().is_some_and(|at| at.read_replica);
    if now > wanted && members(leader).iter().filter(stays).filter(may_vote).count() > wanted {
        return Err(Failure::new(
            Exit::Conflict,
            "standbys would take the votes of the removed nodes",
        )
        .hint("set the standbys' count to 0 in this upgrade, and add them again afterwards"));
    }
    Ok(())
}

fn plan_removal(old: &v1::Member, leader: &v1::ShardStatus, layout: &PodLayout) -> Action {
    let staying: Vec<_> = voters(leader)
        .filter(|member| layout.has_pod(member_pod_name(member)))
        .collect();
    if old.node_id == leader.leader_node_id {
        // Prefer a voter in the same zone, so that `automation.leader_zones` does not move the
        // leadership back.
        let next = staying
            .iter()
            .min_by_key(|member| member.location != old.location);
        return Action::HandOver(next.map_or(0, |member| member.node_id));
    }
    let membership = leader.membership.as_ref();
    let expected_membership_id = membership
        .map(|now| now.membership_id.clone())
        .unwrap_or_default();
    match learners_awaiting_promotion(leader, layout).min_by_key(|heir| heir.location != old.location) {
        Some(heir) if is_voter(old) && staying.len() < layout.voters.len() => {
            Action::Replace(v1::ReplaceMemberRequest {
                old_node_id: old.node_id,
                new_node_id: heir.node_id,
                addresses: heir.addresses.clone(),
                expected_membership_id,
                ..Default::default()
            })
        }
        _ => Action::Remove(v1::RemoveMemberRequest {
            node_id: old.node_id,
            expected_membership_id,
            ..Default::default()
        }),
    }
}

/// The learners that the Helm chart's values list as voters, and that are not promoted yet.
fn learners_awaiting_promotion<'s>(
    leader: &'s v1::ShardStatus,
    layout: &PodLayout,
) -> impl Iterator<Item = &'s v1::Member> {
    let should_vote =
        move |member: &&v1::Member| layout.voters.iter().any(|name| name == member_pod_name(member));
    members(leader)
        .iter()
        .filter(should_vote)
        .filter(|member| !is_voter(member))
}

fn voters(leader: &v1::ShardStatus) -> impl Iterator<Item = &v1::Member> {
    members(leader).iter().filter(|member| is_voter(member))
}

fn is_voter(member: &v1::Member) -> bool {
    member.role() == v1::MemberRole::Voter
}

fn has_member_in_pod(leader: &v1::ShardStatus, pod: &str) -> bool {
    members(leader)
        .iter()
        .any(|member| member_pod_name(member) == pod)
}

/// The pod of a member, from its host name. A node that is rebuilt after data loss gets a new ID,
/// but keeps its host.
fn member_pod_name(member: &v1::Member) -> &str {
    member
        .addresses
        .as_ref()
        .map_or("", |addresses| pod_of_address(&addresses.admin))
}

fn pod_of_address(address: &str) -> &str {
    address.split(['.', ':']).next().unwrap_or(address)
}
