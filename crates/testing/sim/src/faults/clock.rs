//! Clock faults: clocks that jump, and clocks that run too fast or too slow.

use std::time::Duration;

use holdfast_types::NodeId;
use tokio::time::sleep;

use super::FaultContext;
use crate::cluster::Cluster;
use crate::config::Target;

/// The clock jumps by `offset_ms`, and back when the fault ends.
pub(super) async fn offset_clock(
    run: &FaultContext,
    target: Target,
    offset_ms: i64,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let clock = run.cluster.clock(id);
    clock.set_offset_ms(clock.offset_ms() + offset_ms);
    sleep(duration).await;
    clock.set_offset_ms(clock.offset_ms() - offset_ms);
    true
}

/// The clock runs too fast or too slow, and is corrected when the fault ends.
pub(super) async fn drift_clock(run: &FaultContext, target: Target, ppm: i64, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let clock = run.cluster.clock(id);
    clock.set_drift_ppm(ppm);
    sleep(duration).await;
    clock.set_drift_ppm(0);
    clock.set_offset_ms(0);
    true
}

/// Corrects a node's clock.
pub(super) fn reset_clock(cluster: &Cluster, id: NodeId) {
    let clock = cluster.clock(id);
    clock.set_drift_ppm(0);
    clock.set_offset_ms(0);
}
