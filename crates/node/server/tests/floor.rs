//! A cluster of an old release comes up after a full stop, and not beside an older member.

use std::time::Duration;

use holdfast_types::LEVEL_MIN;
use holdfast_wire::internal::forward_service_server::{ForwardService, ForwardServiceServer};
use holdfast_wire::internal::{self as peer, ReportReply};
use holdfast_wire::v1::AlarmKind;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::common::json::Api;
use crate::common::stored::stopped_at_level;
use crate::common::{Cluster, create, eventually, lookup, reason};

const OLD_LEVEL: u32 = 5;
const REALM: &str = "realms/default";

fn level(cluster: &Cluster, id: u64) -> u32 {
    cluster.nodes[&id].group().state().feature_level
}

async fn wait_until_all_are_ready(cluster: &Cluster) {
    eventually("all nodes are ready", || async {
        cluster.nodes.values().all(|node| node.is_ready())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_does_not_block_the_raise_and_catches_up_later() {
    let mut cluster = stopped_at_level(OLD_LEVEL).await;
    cluster.start(1).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(level(&cluster, 1), OLD_LEVEL, "one of three is no majority");

    cluster.start(2).await;
    wait_until_all_are_ready(&cluster).await;
    let ann = create("ann@example.com");
    cluster.accounts(1).create_account(ann).await.unwrap();

    cluster.start(3).await;
    wait_until_all_are_ready(&cluster).await;
    let ann = lookup("ann@example.com");
    cluster.accounts(3).lookup_account(ann).await.unwrap();
    for id in 1..=3 {
        assert_eq!(level(&cluster, id), LEVEL_MIN, "the upgrade is not final");
        assert_eq!(cluster.alarm(id, AlarmKind::UpgradeNeedsFullStop).await, None);
    }
}

/// A raise that moved the log clock would hide the jump, so that purges could follow a wrong clock.
#[tokio::test(start_paused = true)]
async fn the_raise_does_not_confirm_a_jump_of_the_clocks() {
    let mut cluster = stopped_at_level(OLD_LEVEL).await;
    for id in 1..=3 {
        cluster.clocks[&id].set_error_ms(40 * 86_400_000);
        cluster.start(id).await;
    }
    wait_until_all_are_ready(&cluster).await;
    eventually("the jump is recorded as unconfirmed", || async {
        let Some(leader) = cluster.leader() else {
            return false;
        };
        let alarm = cluster.alarm(leader, AlarmKind::ClockLeapt).await;
        alarm.is_some_and(|text| text.contains("no node has seen that time pass"))
    })
    .await;
}

/// No member could take over from a leader with a wrong clock, because all are below the floor.
#[tokio::test(start_paused = true)]
async fn wrong_clocks_do_not_block_the_raise() {
    let mut cluster = stopped_at_level(OLD_LEVEL).await;
    for id in 1..=3 {
        cluster.clocks[&id].set_error_ms(id as i64 * 20_000);
        cluster.start(id).await;
    }
    eventually("all nodes are at the floor", || async {
        (1..=3).all(|id| level(&cluster, id) == LEVEL_MIN)
    })
    .await;
}

/// Answers as a member of an old release does. It takes no part in Raft, so it says that it drains.
struct OlderMember;

#[tonic::async_trait]
impl ForwardService for OlderMember {
    async fn report(&self, _: Request<peer::ReportRequest>) -> Result<Response<ReportReply>, Status> {
        Ok(Response::new(ReportReply {
            node_id: 3,
            feature_level_max: OLD_LEVEL,
            draining: true,
            ..ReportReply::default()
        }))
    }

    async fn forward(
        &self,
        _: Request<peer::ForwardRequest>,
    ) -> Result<Response<peer::ForwardReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn observe(
        &self,
        _: Request<peer::ObserveRequest>,
    ) -> Result<Response<peer::ObserveReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn check_id(
        &self,
        _: Request<peer::CheckIdRequest>,
    ) -> Result<Response<peer::CheckIdReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn join(&self, _: Request<peer::JoinRequest>) -> Result<Response<peer::JoinReply>, Status> {
        Err(Status::unimplemented(""))
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_served_or_written_while_an_older_member_answers() {
    let mut cluster = stopped_at_level(OLD_LEVEL).await;
    let incoming = TcpIncoming::bind(cluster.configs[&3].listen_peer()).unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let server = Server::builder().add_service(ForwardServiceServer::new(OlderMember));
    tokio::spawn(server.serve_with_incoming_shutdown(incoming, async { drop(stopped.await) }));
    cluster.start(1).await;
    cluster.start(2).await;

    for id in 1..=2 {
        eventually("the alarm names the older member", || async {
            let alarm = cluster.alarm(id, AlarmKind::UpgradeNeedsFullStop).await;
            alarm.is_some_and(|text| text.contains("Members 3 run") && text.contains("Stop all nodes"))
        })
        .await;
    }
    let before = cluster.nodes[&1].group().state();
    for id in 1..=2 {
        assert!(!cluster.nodes[&id].is_ready());
        let refused = cluster
            .accounts(id)
            .create_account(create("ann@example.com"))
            .await;
        assert_eq!(reason(&refused.unwrap_err()), "NODE_NOT_SERVING");
        let stale = json!({ "name": REALM, "consistency": { "stale": {} } });
        assert_eq!(
            Api::of(&cluster, id).fails("GetRealm", stale).await,
            "NODE_NOT_SERVING"
        );
        assert_eq!(
            Api::of(&cluster, id).fails("FinalizeUpgrade", json!({})).await,
            "NODE_NOT_SERVING"
        );
    }
    sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.nodes[&1].group().state(), before, "no task has written");

    stop.send(()).unwrap();
    wait_until_all_are_ready(&cluster).await;
    assert_eq!(level(&cluster, 1), LEVEL_MIN);
}
