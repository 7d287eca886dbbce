//! Whether clients should use a node, as load balancers and gRPC clients see it.

use holdfast_wire::v1;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus::{self, NotServing, Serving};
use tonic_health::pb::health_client::HealthClient;

use crate::common::{Cluster, eventually};

/// What a node reports on its client port.
async fn health(cluster: &Cluster, id: u64) -> ServingStatus {
    let address = cluster.configs[&id].listen_client();
    let channel = Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_lazy();
    let request = HealthCheckRequest {
        service: "holdfast.v1.AccountService".into(),
    };
    let answer = HealthClient::new(channel).check(request).await.unwrap();
    answer.into_inner().status()
}

async fn drain(cluster: &Cluster, id: u64, undo: bool) {
    let request = v1::DrainRequest { undo, context: None };
    cluster.cluster(id).drain(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_nodes_that_can_answer_report_themselves_healthy() {
    let mut cluster = Cluster::new(3);
    cluster.start(1).await;
    // There can be no leader yet.
    assert_eq!(health(&cluster, 1).await, NotServing);
    cluster.start(2).await;
    cluster.start(3).await;
    for id in 1..=3 {
        eventually("the node accepts clients", || async {
            health(&cluster, id).await == Serving
        })
        .await;
    }

    drain(&cluster, 2, false).await;
    eventually("the drain is reported", || async {
        health(&cluster, 2).await == NotServing
    })
    .await;
    drain(&cluster, 2, true).await;
    eventually("the drain is undone", || async {
        health(&cluster, 2).await == Serving
    })
    .await;

    // A leader without followers still believes that it leads. The drain may have moved the
    // leadership.
    eventually("there is a leader", || async { cluster.leader().is_some() }).await;
    let leader = cluster.leader().unwrap();
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    eventually("the loss of the quorum is reported", || async {
        health(&cluster, leader).await == NotServing
    })
    .await;
}

/// A change of leader is no reason for clients to leave: the node keeps their calls until there is
/// a new leader.
#[tokio::test(start_paused = true)]
async fn a_node_stays_healthy_during_an_election() {
    let cluster = Cluster::started(3).await;
    let follower = cluster.follower();
    eventually("the node accepts clients", || async {
        health(&cluster, follower).await == Serving
    })
    .await;
    let leader = cluster.leader().unwrap();
    // Stop the leader's Raft group as if it were killed, without a leadership transfer.
    cluster.nodes[&leader].group().shutdown().await;
    eventually("there is another leader", || async {
        assert_eq!(health(&cluster, follower).await, Serving);
        let known = cluster.nodes[&follower].group().leadership().borrow().leader;
        known.is_some_and(|now| now != leader)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_is_ready_only_once_it_has_its_features() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.start(id).await;
    }
    for _ in 0..60_000 {
        if let Some(node) = cluster.nodes.values().find(|node| node.is_ready()) {
            let level = holdfast_storage::schema::bootstrap::read(&*node.group().view());
            return assert_eq!(level.unwrap(), holdfast_types::FEATURE_LEVEL);
        }
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    panic!("no node is ready");
}
