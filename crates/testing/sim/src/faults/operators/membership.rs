//! Membership changes. Each is retried until it is done or its deadline has passed.

use holdfast_client::CallOptions;
use holdfast_types::NodeId;
use holdfast_wire::v1;
use tokio::time::{Instant, sleep};

use super::{OPERATOR_REQUEST_TIMEOUT, RETRY_DELAY, trace_result};
use crate::cluster::{Cluster, member_addresses};

/// Replaces `old` by `new`, with as many attempts as necessary.
pub(super) async fn replace_member(cluster: &Cluster, old: NodeId, new: NodeId, until: Instant) {
    while Instant::now() < until {
        let request = v1::ReplaceMemberRequest {
            old_node_id: old,
            new_node_id: new,
            addresses: Some(member_addresses(new)),
            ..v1::ReplaceMemberRequest::default()
        };
        let deadline = OPERATOR_REQUEST_TIMEOUT.min(until.saturating_duration_since(Instant::now()));
        let client = cluster.operators_client();
        let result = client
            .replace_member(request, &CallOptions::deadline(deadline))
            .await;
        trace_result("replace", old, &result);
        if let Some(members) = fetch_members(cluster, until).await {
            let voter = members
                .iter()
                .any(|member| member.node_id == new && member.role() == v1::MemberRole::Voter);
            if voter && !members.iter().any(|member| member.node_id == old) {
                let mut change = cluster.membership_changes();
                change.replacing.remove(&old);
                change.lost.remove(&old);
                drop(change);
                cluster.retire_machine(old);
                return;
            }
            // Another operator has already replaced the old node by a different one, so `new` is
            // not needed.
            if !members.iter().any(|member| [old, new].contains(&member.node_id)) {
                cluster.membership_changes().replacing.remove(&old);
                return;
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Tells the cluster the new addresses of a member, with as many attempts as necessary.
pub(super) async fn update_addresses(cluster: &Cluster, id: NodeId, until: Instant) {
    let addresses = cluster.membership_changes().moving.get(&id).cloned();
    while Instant::now() < until {
        let request = v1::SetMemberAddressesRequest {
            node_id: id,
            addresses: addresses.clone(),
            ..v1::SetMemberAddressesRequest::default()
        };
        let deadline = OPERATOR_REQUEST_TIMEOUT.min(until.saturating_duration_since(Instant::now()));
        let client = cluster.operators_client();
        let result = client
            .set_member_addresses(request, &CallOptions::deadline(deadline))
            .await;
        trace_result("move", id, &result);
        if let Some(members) = fetch_members(cluster, until).await {
            let member = members.iter().find(|member| member.node_id == id);
            // Another operator may have replaced the member during this call.
            if member.is_none_or(|member| member.addresses == addresses) {
                let mut change = cluster.membership_changes();
                change.moving.remove(&id);
                change.lost.remove(&id);
                return;
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Makes a new node a learner, with as many attempts as necessary.
pub(super) async fn ensure_learner(cluster: &Cluster, id: NodeId, until: Instant) {
    while Instant::now() < until {
        let request = v1::AddLearnerRequest {
            node_id: id,
            addresses: Some(member_addresses(id)),
            ..v1::AddLearnerRequest::default()
        };
        let deadline = OPERATOR_REQUEST_TIMEOUT.min(until.saturating_duration_since(Instant::now()));
        let client = cluster.operators_client();
        let result = client
            .add_learner(request, &CallOptions::deadline(deadline))
            .await;
        trace_result("add_spare", id, &result);
        if result.is_ok() {
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Makes a new node a learner and then a voter, with as many attempts as necessary.
pub(super) async fn add_and_promote_node(cluster: &Cluster, id: NodeId, until: Instant) {
    while Instant::now() < until {
        let role = fetch_members(cluster, until)
            .await
            .and_then(|members| members.into_iter().find(|member| member.node_id == id))
            .map(|member| member.role());
        let deadline = OPERATOR_REQUEST_TIMEOUT.min(until.saturating_duration_since(Instant::now()));
        let options = CallOptions::deadline(deadline);
        let client = cluster.operators_client();
        let result = match role {
            Some(v1::MemberRole::Voter) => {
                cluster.membership_changes().joining.remove(&id);
                return;
            }
            Some(_) => {
                let request = v1::PromoteMemberRequest {
                    node_id: id,
                    ..v1::PromoteMemberRequest::default()
                };
                client.promote_member(request, &options).await.map(|_| ())
            }
            None => {
                let request = v1::AddLearnerRequest {
                    node_id: id,
                    addresses: Some(member_addresses(id)),
                    ..v1::AddLearnerRequest::default()
                };
                client.add_learner(request, &options).await.map(|_| ())
            }
        };
        trace_result("admit", id, &result);
        sleep(RETRY_DELAY).await;
    }
}

/// The members, according to the leader.
pub(super) async fn fetch_members(cluster: &Cluster, until: Instant) -> Option<Vec<v1::Member>> {
    while Instant::now() < until {
        let status = cluster
            .operators_client()
            .get_status(&CallOptions::deadline(RETRY_DELAY * 4))
            .await;
        let leads = |shard: &v1::ShardStatus| shard.role() == v1::ReplicaRole::Leader;
        if let Ok(status) = status
            && let Some(shard) = status.shards.into_iter().find(leads)
            && let Some(membership) = shard.membership
        {
            return Some(membership.members);
        }
        sleep(RETRY_DELAY).await;
    }
    None
}
