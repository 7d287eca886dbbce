//! Mistakes of operators. They must do no harm: a node with a wrong identity must be rejected.

use std::sync::Arc;
use std::time::Duration;

use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_wire::v1;
use tokio::time::{Instant, sleep, sleep_until};

use super::{FaultContext, network, operators};
use crate::cluster::{SkewedClock, member_addresses};
use crate::config::{IdentityPart, Target};
use crate::trace;

/// How long the node of another cluster receives no messages after its start. Without this
/// isolation, it would learn at once that it does not belong to this cluster, and would not start.
/// With it, the node campaigns for election among this cluster's members before they reject it.
const FOREIGN_NODE_ISOLATION_DURATION: Duration = Duration::from_millis(1_700);

/// The node restarts with a wrong cluster id or node id in its configuration, and with the right
/// one when the fault ends.
pub(super) async fn restart_with_wrong_id(
    run: &FaultContext,
    target: Target,
    what: IdentityPart,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let cluster = &run.cluster;
    cluster.set_wrong_identity(id, Some(what));
    cluster.kill(id);
    cluster.restart(id);
    sleep(duration).await;
    cluster.set_wrong_identity(id, None);
    cluster.kill(id);
    cluster.force_restart(id);
    true
}

/// Starts a node of another cluster that lists members of this cluster as its initial members, and
/// switches it off when the fault ends. An operator of this cluster tries to add it, and also tries
/// to add an existing member under another id.
pub(super) async fn start_foreign_node(run: &FaultContext, duration: Duration) -> bool {
    let until = Instant::now() + duration;
    let (machine, config) = run.cluster.add_foreign_machine();
    let id = config.node.id;
    let itself = &config.cluster.initial_members[0];
    let at = v1::MemberAddresses {
        peer: itself.peer.clone(),
        client: itself.client.clone(),
        admin: itself.admin.clone(),
    };
    let seed = run.seed ^ id;
    let process = machine.spawn(async move {
        let disk = FaultyDisk::new(seed);
        let started = match disk.open() {
            Ok(engine) => {
                holdfast_node::start(config, Arc::new(engine), Arc::new(SkewedClock::default())).await
            }
            Err(error) => return trace::event("stranger", &format!("cannot open its disk: {error}")),
        };
        match started {
            Ok(node) => {
                let reason = node.wait_fatal().await;
                trace::event("stranger", &format!("stopped: {reason}"));
            }
            Err(error) => trace::event("stranger", &format!("refused: {error}")),
        }
    });
    network::isolate_machine(run, machine.id(), FOREIGN_NODE_ISOLATION_DURATION).await;
    let taken_in = operators::try_add_invalid_learner(run, id, at).await;
    assert!(!taken_in, "a node of another cluster became a member");
    let renamed = operators::try_add_invalid_learner(run, id, member_addresses(1)).await;
    assert!(!renamed, "node 1 became a member again under the id {id}");
    sleep_until(until).await;
    process.abort();
    run.cluster.switch_off_non_node_machine(&machine);
    true
}
