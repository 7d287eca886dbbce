//! The judge of the leader's zone. It watches a cluster without faults, from a restart of all
//! nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, zone_of};
use crate::config::Configuration;

/// How often the judge polls for the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// During this time after the restart, a node in any zone may win an election.
const ELECTION_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The minimum time for which the leader's zone is watched. A leader moves to a preferred zone
/// after 15 seconds.
const LEADER_ZONE_WATCH_TIME_MIN: Duration = Duration::from_secs(22);
/// How long leadership may take to reach the preferred zone. This includes the pause after one
/// failed transfer.
const LEADER_ZONE_WATCH_TIME_MAX: Duration = Duration::from_secs(120);

/// Checks that leadership moves towards the preferred zones: each voter in a better zone than the
/// final leader's must have led at some point. On a network without message loss, leadership must
/// move only to better zones.
pub(super) async fn check_leader_zone(
    cluster: Arc<Cluster>,
    configuration: Configuration,
) -> Result<(), String> {
    let Some(regions) = &configuration.regions else {
        return Ok(());
    };
    let rank = |id| {
        let position = regions.leader_zones.iter().position(|zone| zone == zone_of(id));
        position.unwrap_or(usize::MAX)
    };
    let (began, mut have_led, mut last) = (Instant::now(), BTreeSet::new(), None);
    while began.elapsed() < LEADER_ZONE_WATCH_TIME_MAX {
        sleep(POLL_INTERVAL).await;
        let Some(leader) = cluster.leader() else { continue };
        have_led.insert(leader);
        if let Some(before) = last.replace(leader)
            && before != leader
            && rank(leader) >= rank(before)
            && began.elapsed() > ELECTION_GRACE_PERIOD
            && configuration.network.loss == 0.0
        {
            return Err(format!(
                "without a fault, leadership moved from node {before} to node {leader}, whose zone is no better"
            ));
        }
        let is_better = |id| rank(id) < rank(leader) && !have_led.contains(&id) && cluster.node(id).is_some();
        if began.elapsed() >= LEADER_ZONE_WATCH_TIME_MIN && !cluster.voters().into_iter().any(is_better) {
            return Ok(());
        }
    }
    Err(format!(
        "node {last:?} still leads, although the zones {:?} are preferred",
        regions.leader_zones
    ))
}
