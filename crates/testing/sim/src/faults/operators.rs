//! Operators' changes to a running cluster, and the replacement of lost nodes as described in the
//! runbook.
//!
//! All requests go through the production client on the operators' machine. If the answer is
//! unclear, the operator checks the status and tries again. [`finish_pending_changes`] completes
//! what could not be finished in time.

mod membership;

use std::time::Duration;

use holdfast_client::{CallOptions, Client};
use holdfast_types::NodeId;
use holdfast_wire::v1;
use tokio::time::{Instant, sleep, sleep_until};

use self::membership::{
    add_and_promote_node, ensure_learner, fetch_members, replace_member, update_addresses,
};
use super::FaultContext;
use crate::cluster::{Cluster, admin_address, machine_id_of_member, member_addresses};
use crate::config::Target;
use crate::trace;
use crate::workload::REALM;

/// The simulated operators add no more voters once the cluster has this many.
const VOTERS_MAX: usize = 7;
/// The simulated operators never reduce the cluster to fewer voters than this.
const VOTERS_MIN: usize = 3;
/// The timeout of one attempt at an operator's request.
const OPERATOR_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long [`finish_pending_changes`] keeps retrying the operators' unfinished changes.
const FINISH_PENDING_CHANGES_TIMEOUT: Duration = Duration::from_secs(120);

/// A new node joins as a learner and becomes a voter.
pub(super) async fn add_node(run: &FaultContext, duration: Duration) -> bool {
    if run.cluster.voters().len() >= VOTERS_MAX {
        return false;
    }
    let until = Instant::now() + duration;
    let id = run.cluster.add_machine_for_new_node();
    run.cluster.membership_changes().joining.insert(id);
    let cluster = run.cluster.clone();
    on_operators_machine(
        run,
        async move { add_and_promote_node(&cluster, id, until).await },
    )
    .await;
    sleep_until(until).await;
    !run.cluster.membership_changes().joining.contains(&id)
}

/// Like [`add_node`], but returns as soon as the node votes.
pub(crate) async fn add_voter(cluster: &Cluster) -> bool {
    let id = cluster.add_machine_for_new_node();
    Box::pin(add_and_promote_node(
        cluster,
        id,
        Instant::now() + FINISH_PENDING_CHANGES_TIMEOUT,
    ))
    .await;
    cluster.voters().contains(&id)
}

/// A new node joins as a learner. [`finish_pending_changes`] makes it a voter.
pub(super) async fn add_learner(run: &FaultContext, id: NodeId, duration: Duration) {
    let until = Instant::now() + duration;
    run.cluster.membership_changes().joining.insert(id);
    let cluster = run.cluster.clone();
    on_operators_machine(run, async move { ensure_learner(&cluster, id, until).await }).await;
    sleep_until(until).await;
}

/// Removes a voter permanently and later switches its machine off. Two operators request the
/// removal at the same time, based on the same status. Afterwards, an operator tries to add the
/// node again.
pub(super) async fn remove_node(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_leaving(id, VOTERS_MIN) {
        return false;
    }
    let until = Instant::now() + duration;
    let expected = run.cluster.membership_id();
    let remove = |client: Client| {
        let request = v1::RemoveMemberRequest {
            node_id: id,
            expected_membership_id: expected.clone(),
            ..v1::RemoveMemberRequest::default()
        };
        on_operators_machine(run, async move {
            client
                .remove_member(request, &CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT))
                .await
        })
    };
    let (one, other) = futures::join!(
        remove(run.cluster.operators_client()),
        remove(run.cluster.operators_client())
    );
    let removed = one.is_ok() || other.is_ok();
    for result in [one, other] {
        trace_result("remove", id, &result);
    }
    if removed {
        let back = try_add_invalid_learner(run, id, member_addresses(id)).await;
        assert!(
            !back,
            "the removed node {id} became a member again under its old id"
        );
    }
    sleep_until(until).await;
    if removed {
        run.cluster.retire_machine(id);
    }
    removed
}

/// Asks once to add a node that the cluster must reject. Returns whether it was added.
pub(super) async fn try_add_invalid_learner(
    run: &FaultContext,
    id: NodeId,
    addresses: v1::MemberAddresses,
) -> bool {
    let client = run.cluster.operators_client();
    let request = v1::AddLearnerRequest {
        node_id: id,
        addresses: Some(addresses),
        ..v1::AddLearnerRequest::default()
    };
    let taken = on_operators_machine(run, async move {
        client
            .add_learner(request, &CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT))
            .await
    })
    .await;
    trace_result("take_in", id, &taken);
    taken.is_ok()
}

/// Makes one attempt to promote a read replica to a voter. The cluster must refuse, or the monitor
/// reports a violation.
pub(super) async fn promote_replica(run: &FaultContext) -> bool {
    let Some(id) = run.resolve_target(Target::Replica) else {
        return false;
    };
    let client = run.cluster.operators_client();
    let request = v1::PromoteMemberRequest {
        node_id: id,
        ..v1::PromoteMemberRequest::default()
    };
    let promoted = on_operators_machine(run, async move {
        client
            .promote_member(request, &CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT))
            .await
    })
    .await;
    trace_result("promote", id, &promoted);
    true
}

/// Replaces a healthy voter by a new node.
pub(super) async fn replace_node(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_data_lost(id) {
        return false;
    }
    replace_by_new_node(run, id, duration).await;
    !run.cluster.membership_changes().replacing.contains_key(&id)
}

/// Adds a new machine and replaces a member by it.
pub(super) async fn replace_by_new_node(run: &FaultContext, old: NodeId, duration: Duration) {
    let until = Instant::now() + duration;
    let new = run.cluster.add_machine_for_new_node();
    run.cluster.membership_changes().replacing.insert(old, new);
    let cluster = run.cluster.clone();
    on_operators_machine(
        run,
        async move { replace_member(&cluster, old, new, until).await },
    )
    .await;
    sleep_until(until).await;
}

/// The node restarts at another peer address, and an operator tells the cluster. Until then, the
/// others cannot reach the node, so it counts as lost.
pub(super) async fn change_node_address(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_data_lost(id) {
        return false;
    }
    let until = Instant::now() + duration;
    let addresses = run.cluster.change_peer_address(id);
    run.cluster.membership_changes().moving.insert(id, addresses);
    run.cluster.kill(id);
    run.cluster.restart(id);
    let cluster = run.cluster.clone();
    on_operators_machine(run, async move { update_addresses(&cluster, id, until).await }).await;
    sleep_until(until).await;
    !run.cluster.membership_changes().moving.contains_key(&id)
}

/// Keeps a voter down while the cluster has a standby. Returns whether the standby has replaced it
/// as a voter.
pub(super) async fn fail_over_to_standby(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_data_lost(id) {
        return false;
    }
    let until = Instant::now() + duration;
    let spare = run.cluster.add_machine_for_new_node();
    let cluster = run.cluster.clone();
    on_operators_machine(run, async move { ensure_learner(&cluster, spare, until).await }).await;
    run.cluster.block_restart(id);
    run.cluster.kill(id);
    sleep_until(until).await;
    let cluster = run.cluster.clone();
    let members = on_operators_machine(run, async move {
        fetch_members(&cluster, until + OPERATOR_REQUEST_TIMEOUT).await
    })
    .await;
    let is_replaced = members.is_some_and(|members| members.iter().all(|member| member.node_id != id));
    run.cluster.membership_changes().lost.remove(&id);
    if is_replaced {
        run.cluster.retire_machine(id);
    } else {
        // After all faults, `finish_pending_changes` makes the standby a voter.
        run.cluster.membership_changes().joining.insert(spare);
        run.cluster.unblock_restart(id);
    }
    is_replaced
}

/// Transfers leadership to the most up-to-date voter.
pub(super) async fn transfer_leadership(run: &FaultContext, duration: Duration) -> bool {
    let until = Instant::now() + duration;
    let client = run.cluster.operators_client();
    let result = on_operators_machine(run, async move {
        let request = v1::TransferLeadershipRequest::default();
        client
            .transfer_leadership(request, &CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT))
            .await
    })
    .await;
    trace_result("transfer", 0, &result);
    sleep_until(until).await;
    result.is_ok()
}

/// The node gives up leadership and accepts none until the fault ends.
pub(super) async fn drain(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let until = Instant::now() + duration;
    let drained = set_drained(run, id, false).await;
    sleep_until(until).await;
    set_drained(run, id, true).await;
    drained
}

/// Drains a node, or ends the draining if `undo` is set. Returns whether it succeeded.
async fn set_drained(run: &FaultContext, id: NodeId, undo: bool) -> bool {
    let client = run.cluster.operators_client();
    let result = on_operators_machine(run, async move {
        let node = client
            .node(&admin_address(id))
            .map_err(|error| error.to_string())?;
        let request = v1::DrainRequest {
            undo,
            ..v1::DrainRequest::default()
        };
        let drained = node
            .drain(request, &CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT))
            .await;
        drained.map(|_| ()).map_err(|error| error.to_string())
    })
    .await;
    trace_result(if undo { "undrain" } else { "drain" }, id, &result);
    result.is_ok()
}

/// The node takes a snapshot and purges its log up to it.
pub(super) async fn trigger_snapshot(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let until = Instant::now() + duration;
    let client = run.cluster.operators_client();
    let result = on_operators_machine(run, async move {
        let node = client
            .node(&admin_address(id))
            .map_err(|error| error.to_string())?;
        let request = v1::TriggerSnapshotRequest::default();
        let taken = node
            .trigger_snapshot(request, &CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT))
            .await;
        taken.map(|_| ()).map_err(|error| error.to_string())
    })
    .await;
    trace_result("snapshot", id, &result);
    sleep_until(until).await;
    result.is_ok()
}

/// Drops the search indexes, and declares them again when the fault ends. If that fails,
/// `faults::heal` declares them.
pub(super) async fn reindex(run: &FaultContext, duration: Duration) -> bool {
    let until = Instant::now() + duration;
    let client = run.cluster.operators_client();
    let before = on_operators_machine(
        run,
        async move { replace_indexed_fields(&client, Vec::new()).await },
    )
    .await;
    trace_result("drop indexes", 0, &before);
    sleep_until(until).await;
    let Ok(fields) = before else { return false };
    if fields.is_empty() {
        return false;
    }
    let client = run.cluster.operators_client();
    let again = on_operators_machine(run, async move { replace_indexed_fields(&client, fields).await }).await;
    trace_result("declare indexes", 0, &again);
    true
}

/// Declares the fields of the search indexes. Returns the fields that were declared before.
async fn replace_indexed_fields(client: &Client, fields: Vec<String>) -> Result<Vec<String>, String> {
    let options = CallOptions::deadline(OPERATOR_REQUEST_TIMEOUT);
    let request = v1::GetRealmRequest {
        name: REALM.into(),
        consistency: None,
    };
    let found = client.get_realm(request, &options).await;
    let realm = found
        .map_err(|error| error.to_string())?
        .realm
        .unwrap_or_default();
    let before = realm.config.unwrap_or_default().search_indexes;
    if before.is_empty() && fields.is_empty() {
        return Ok(before);
    }
    let request = v1::UpdateRealmRequest {
        realm: Some(v1::Realm {
            name: REALM.into(),
            config: Some(v1::RealmConfig {
                search_indexes: fields,
                ..v1::RealmConfig::default()
            }),
            ..v1::Realm::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["config.search_indexes".into()],
        }),
        etag: realm.etag,
        ..v1::UpdateRealmRequest::default()
    };
    let updated = client.update_realm(request, &options).await;
    updated.map(|_| before).map_err(|error| error.to_string())
}

/// The node restarts with different timings and limits, and with its old ones when the fault ends.
pub(super) async fn restart_with_other_settings(
    run: &FaultContext,
    target: Target,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let cluster = &run.cluster;
    let mut before = None;
    cluster.reconfigure(id, |config| {
        before = Some(config.clone());
        config.raft.heartbeat_ms = 60;
        config.raft.election_timeout_ms_min = 250;
        config.raft.election_timeout_ms_max = 480;
        config.limits.max_in_flight_writes = 16;
        config.limits.max_in_flight_reads = 32;
        config.limits.import_window = 8;
        config.history.change_entries = 1_000;
    });
    cluster.kill(id);
    cluster.restart(id);
    sleep(duration).await;
    if let Some(before) = before {
        cluster.reconfigure(id, |config| {
            // Keep the current listen addresses, because another fault may have changed them.
            let listen = config.listen.clone();
            *config = before;
            config.listen = listen;
        });
    }
    cluster.kill(id);
    cluster.restart(id);
    true
}

/// Completes the operators' unfinished changes, and switches off nodes that are not members.
pub(super) async fn finish_pending_changes(cluster: &std::sync::Arc<Cluster>) {
    let until = Instant::now() + FINISH_PENDING_CHANGES_TIMEOUT;
    let cluster = cluster.clone();
    let operators_machine = cluster.operators_machine().clone();
    let work = operators_machine.spawn(async move {
        for id in cluster.all_node_ids() {
            if cluster.is_retired(id) {
                continue;
            }
            if let Ok(node) = cluster.operators_client().node(&admin_address(id)) {
                let undo = v1::DrainRequest {
                    undo: true,
                    ..v1::DrainRequest::default()
                };
                // Ignore errors: a node that is down or has failed permanently is not draining.
                let _ = node.drain(undo, &CallOptions::deadline(RETRY_DELAY * 4)).await;
            }
        }
        let moving = cluster.membership_changes().moving.clone();
        for id in moving.into_keys() {
            update_addresses(&cluster, id, until).await;
        }
        let replacing = cluster.membership_changes().replacing.clone();
        for (old, new) in replacing {
            replace_member(&cluster, old, new, until).await;
        }
        let joining = cluster.membership_changes().joining.clone();
        for id in joining {
            add_and_promote_node(&cluster, id, until).await;
        }
        // The leader completes an unfinished membership change by itself.
        while !cluster.is_membership_stable() && Instant::now() < until {
            sleep(RETRY_DELAY).await;
        }
        // Switch off the nodes that are not members by now. They were removed, or were meant for a
        // replacement that is no longer needed, so they will never join. Read replicas are exempt,
        // because they join by themselves.
        if let Some(members) = fetch_members(&cluster, until).await {
            for id in cluster.all_node_ids() {
                let is_member = members
                    .iter()
                    .any(|member| machine_id_of_member(member.node_id) == id);
                if !is_member && !cluster.is_retired(id) && !cluster.is_read_replica(id) {
                    cluster.retire_machine(id);
                }
            }
        }
    });
    // Ignore the join error: after a panic, the panic hook has already ended the process.
    let _ = work.await;
}

/// Runs `work` on the operators' machine.
async fn on_operators_machine<T: Send + 'static>(
    run: &FaultContext,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    run.cluster
        .operators_machine()
        .spawn(work)
        .await
        .expect("the operators' machine is never switched off")
}

fn trace_result<T, E: std::fmt::Display>(what: &str, id: NodeId, result: &Result<T, E>) {
    let outcome = match result {
        Ok(_) => "done".to_owned(),
        Err(error) => error.to_string(),
    };
    trace::event("operator", &format!("{what} node={id} {outcome}"));
}
