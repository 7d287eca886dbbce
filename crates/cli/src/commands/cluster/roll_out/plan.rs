//! Decides the next step of a rollout. An error is a reason to wait, or a refusal.
//!
//! No step adds a member. New nodes join by themselves, and get their votes from the first leader
//! that has the new `automation.voters`.

#[cfg(test)]
mod tests;

use clap::Args;
use holdfast_client::v1;

use super::kubernetes::{Pod, wait};
use crate::commands::cluster::membership::members;
use crate::commands::cluster::nodes::Found;
use crate::commands::cluster::upgrade::next::{self, Due, Step, is_heard};
use crate::terminal::exit::{Exit, Failure};

/// The pods that the chart's values ask for.
#[derive(Debug, Args)]
pub(super) struct Layout {
    /// The pods of the voters, in all regions.
    #[arg(long, value_name = "POD,…", value_delimiter = ',', required = true)]
    voters: Vec<String>,
    /// The pods of the standbys and read replicas, in all regions.
    #[arg(long, value_name = "POD,…", value_delimiter = ',')]
    others: Vec<String>,
}

impl Layout {
    fn has(&self, pod: &str) -> bool {
        self.voters.iter().chain(&self.others).any(|name| name == pod)
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    /// Delete an outdated pod that the cluster does without already.
    ReplaceBroken(Pod),
    /// Replace an outdated pod that works.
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

/// The nodes of all regions, and the pods of this one.
pub(super) struct View {
    pub(super) found: Vec<Found>,
    pub(super) pods: Vec<Pod>,
}

impl View {
    /// The next step after Helm has changed the stateful sets.
    pub(super) fn update(&self, layout: &Layout) -> Result<Action, Failure> {
        if self.pods.is_empty() {
            return Err(no_stateful_set());
        }
        // Helm compares with the last upgrade that succeeded, and misses what a failed one added.
        if let Some(pod) = self.pods.iter().find(|pod| !layout.has(&pod.name)) {
            let why = format!("pod {} is not in the values, but Helm has left it", pod.name);
            return Err(Failure::new(Exit::Conflict, why)
                .hint("delete its stateful set if the values have no such group, and repeat the command"));
        }
        let current = || self.pods.iter().filter(|pod| !pod.is_outdated);
        let unready = |pod: &Pod| wait(format!("pod {} is not ready ({})", pod.name, pod.state));
        // The new revision may be at fault, so no further pod gets it.
        if let Some(pod) = current().find(|pod| !pod.is_ready && self.node(&pod.name).is_none()) {
            return Err(unready(pod));
        }
        // This comes before readiness, because the others may need this pod for a majority.
        if let Some(pod) = self.pods.iter().find(|pod| pod.is_outdated && self.is_stuck(pod)) {
            return Ok(Action::ReplaceBroken(pod.clone()));
        }
        if let Some(pod) = current().find(|pod| !pod.is_ready) {
            return Err(unready(pod));
        }
        // While a pod is not ready, the disruption budget lets no other one go.
        let step = match self.step_among(|pod| pod.is_outdated && !pod.is_ready) {
            step @ Step::Restart { .. } => step,
            Step::Wait(_) | Step::Done => self.step_among(|pod| pod.is_outdated),
        };
        match step {
            // The wait may be for an outdated pod that only the new revision lets rejoin.
            Step::Wait(why) => match self
                .pods
                .iter()
                .find(|pod| pod.is_outdated && self.is_cut_off(pod))
            {
                Some(pod) => Ok(Action::ReplaceBroken(pod.clone())),
                None => Err(wait(why)),
            },
            Step::Restart { node_id, admin } => {
                let pod = self.pod(pod_at(&admin)).cloned();
                let pod = pod.ok_or_else(|| wait(format!("node {node_id} has no pod")))?;
                let drained =
                    self.node(&pod.name).map(v1::NodeStatus::serving) == Some(v1::ServingState::Draining);
                Ok(Action::Restart { pod, admin, drained })
            }
            Step::Done => self.finish(layout),
        }
    }

    fn step_among(&self, is_due: fn(&Pod) -> bool) -> Step {
        let pods = self.pods.iter().filter(|pod| is_due(pod));
        let due = pods.filter_map(|pod| Some(self.node(&pod.name)?.node_id));
        next::step(&self.found, &Due::Nodes(due.collect()))
    }

    fn finish(&self, layout: &Layout) -> Result<Action, Failure> {
        let leader = self.leader()?;
        let is_left = |pod: &&Pod| pod.is_outdated || !has_member(leader, &pod.name);
        if let Some(pod) = self.pods.iter().find(is_left) {
            return Err(wait(format!("pod {} has not joined the cluster", pod.name)));
        }
        let (voters, wanted) = (voters(leader).count(), layout.voters.len());
        // Otherwise the votes may have to wait for the upgrade of another region.
        if voters < wanted && layout.voters.iter().all(|name| self.pod(name).is_some()) {
            return Err(wait(format!("{voters} of {wanted} voters have their votes")));
        }
        Ok(Action::Done)
    }

    /// Whether the cluster gets nothing from this pod.
    fn is_stuck(&self, pod: &Pod) -> bool {
        let answers = self.node(&pod.name).is_some();
        let Some(leader) = next::leader(&self.found) else {
            return !pod.is_running && !answers;
        };
        let mut own = members(leader).iter().filter(|member| pod_of(member) == pod.name);
        !pod.is_ready && own.all(|member| !answers && !is_heard(leader, member))
    }

    /// Whether a leader has a quorum without this pod, and has no contact with it. A node that
    /// cannot read its root key is excluded, because a restart would lose the keys in its memory.
    fn is_cut_off(&self, pod: &Pod) -> bool {
        let Some(leader) = next::leader(&self.found) else {
            return false;
        };
        let privacy = self.node(&pod.name).and_then(|node| node.privacy.as_ref());
        let mut own = members(leader).iter().filter(|member| pod_of(member) == pod.name);
        !pod.is_ready
            && !privacy.is_some_and(|privacy| privacy.keys_in_memory && !privacy.key_problem.is_empty())
            && own.all(|member| member.node_id != leader.leader_node_id && !is_heard(leader, member))
    }

    /// The next step before Helm changes the stateful sets. `claimed`: the pods that have a claim.
    pub(super) fn prepare(&self, layout: &Layout, claimed: &[String]) -> Result<Action, Failure> {
        next::require_own_level(&self.found)?;
        // Without a leader, such a claim may be what the cluster needs to get one.
        if let Some(leader) = next::leader(&self.found) {
            let is_new =
                |name: &&String| layout.has(name) && self.pod(name).is_none() && !has_member(leader, name);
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
            // Helm makes missing sets again, as when volumes are enlarged. So their absence matters
            // only if it hides a member that must be removed.
            let leaves = |name: &String| !layout.has(name) && has_member(leader, name);
            if self.pods.is_empty() && claimed.iter().any(leaves) {
                return Err(no_stateful_set());
            }
        }
        // An upgrade that keeps all pods must also work while the cluster is down.
        if self.pods.iter().all(|pod| layout.has(&pod.name)) {
            return Ok(Action::Done);
        }
        let leader = self.leader()?;
        if leader.membership_change.is_some() {
            return Err(wait("a change of the voters is in progress"));
        }
        let leaving = members(leader)
            .iter()
            .filter(|member| self.pod(pod_of(member)).is_some() && !layout.has(pod_of(member)));
        // Learners go first, or they would get the free votes. Silent voters go before sound ones.
        let mut leaving: Vec<_> = leaving.collect();
        leaving.sort_by_key(|member| {
            (
                votes(member),
                member.node_id == leader.leader_node_id,
                is_heard(leader, member),
            )
        });
        let Some(first) = leaving.first() else {
            return Ok(Action::Done);
        };
        if leaving.iter().copied().any(votes) {
            check_votes(leader, layout)?;
            for member in members(leader).iter().filter(|member| layout.has(pod_of(member))) {
                let node = self
                    .node(pod_of(member))
                    .filter(|node| node.node_id == member.node_id);
                if let Some(why) = next::trouble(member.node_id, node, leader) {
                    return Err(wait(format!("{why}; mend that before you remove voters")));
                }
            }
        }
        Ok(removal(first, leader, layout))
    }

    fn leader(&self) -> Result<&v1::ShardStatus, Failure> {
        next::leader(&self.found).ok_or_else(|| wait("the cluster has no leader"))
    }

    fn pod(&self, name: &str) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.name == name)
    }

    /// The node that answers in this pod.
    fn node(&self, pod: &str) -> Option<&v1::NodeStatus> {
        let mut there = self.found.iter().filter(|found| pod_at(&found.address) == pod);
        there.find_map(next::node_of)
    }
}

/// Without this refusal, the job would succeed and leave every pod as it is.
fn no_stateful_set() -> Failure {
    Failure::new(Exit::Conflict, "found no stateful set of the release").hint(
        "the sets must exist, and have the release's name in the label app.kubernetes.io/instance; \
         with Argo CD, give the application that name, or track resources by annotation",
    )
}

/// Refuses to remove voters if too few or too many would be left.
fn check_votes(leader: &v1::ShardStatus, layout: &Layout) -> Result<(), Failure> {
    let (now, wanted) = (voters(leader).count(), layout.voters.len());
    let stays = |member: &&v1::Member| layout.has(pod_of(member));
    let left = voters(leader).filter(stays).count() + heirs(leader, layout).count();
    if left < wanted.min(now) {
        return Err(Failure::new(
            Exit::Conflict,
            format!("only {left} of {now} voters would be left"),
        )
        .hint("first add the new nodes as spares, in an upgrade of their own"));
    }
    // The leader still has the old `automation.voters`, and no vote can be taken back.
    let may_vote = |member: &&v1::Member| !member.location.as_ref().is_some_and(|at| at.read_replica);
    if now > wanted && members(leader).iter().filter(stays).filter(may_vote).count() > wanted {
        return Err(
            Failure::new(Exit::Conflict, "spares would take the votes of the removed nodes")
                .hint("set the spares' count to 0 in this upgrade, and add them again afterwards"),
        );
    }
    Ok(())
}

fn removal(old: &v1::Member, leader: &v1::ShardStatus, layout: &Layout) -> Action {
    let staying: Vec<_> = voters(leader)
        .filter(|member| layout.has(pod_of(member)))
        .collect();
    if old.node_id == leader.leader_node_id {
        // `automation.leader_zones` leaves the leadership with a node of the same zone.
        let next = staying
            .iter()
            .min_by_key(|member| member.location != old.location);
        return Action::HandOver(next.map_or(0, |member| member.node_id));
    }
    let membership = leader.membership.as_ref();
    let expected_membership_id = membership
        .map(|now| now.membership_id.clone())
        .unwrap_or_default();
    match heirs(leader, layout).min_by_key(|heir| heir.location != old.location) {
        Some(heir) if votes(old) && staying.len() < layout.voters.len() => {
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

/// The members that should vote, and do not.
fn heirs<'s>(leader: &'s v1::ShardStatus, layout: &Layout) -> impl Iterator<Item = &'s v1::Member> {
    let should_vote = move |member: &&v1::Member| layout.voters.iter().any(|name| name == pod_of(member));
    members(leader)
        .iter()
        .filter(should_vote)
        .filter(|member| !votes(member))
}

fn voters(leader: &v1::ShardStatus) -> impl Iterator<Item = &v1::Member> {
    members(leader).iter().filter(|member| votes(member))
}

fn votes(member: &v1::Member) -> bool {
    member.role() == v1::MemberRole::Voter
}

fn has_member(leader: &v1::ShardStatus, pod: &str) -> bool {
    members(leader).iter().any(|member| pod_of(member) == pod)
}

/// A member's ID changes when it is rebuilt, but its host does not.
fn pod_of(member: &v1::Member) -> &str {
    member
        .addresses
        .as_ref()
        .map_or("", |addresses| pod_at(&addresses.admin))
}

fn pod_at(address: &str) -> &str {
    address.split(['.', ':']).next().unwrap_or(address)
}
