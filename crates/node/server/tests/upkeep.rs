//! Upgrades, new addresses, damaged and rebuilt replicas, and standbys, on nodes in one process.

mod disputes;

use std::time::Duration;

use holdfast_node::DamagedData;
use holdfast_storage::engine::{Batch, Engine};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{FEATURE_LEVEL, Family, LEVEL_MIN, RowKind, ShardId};
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use serde_json::json;

use crate::common::json::Api;
use crate::common::stored::{change_state, stopped_at_level};
use crate::common::{Cluster, create, eventually, reason, request_id};

async fn finalize_upgrade(cluster: &Cluster) -> Result<u32, tonic::Status> {
    let request = v1::FinalizeUpgradeRequest::default();
    let level = cluster.cluster(1).finalize_upgrade(request).await?;
    Ok(level.into_inner().feature_level)
}

/// The shard as its leader sees it.
async fn leader_shard_status(cluster: &Cluster) -> Option<v1::ShardStatus> {
    let mut leader = cluster.cluster(cluster.leader()?);
    let status = leader.get_status(v1::GetStatusRequest {}).await;
    status.ok()?.into_inner().shards.into_iter().next()
}

async fn voters(cluster: &Cluster) -> Vec<u64> {
    let shard = leader_shard_status(cluster).await.unwrap_or_default();
    let members = shard.membership.unwrap_or_default().members;
    let voters = members
        .iter()
        .filter(|member| member.role() == v1::MemberRole::Voter);
    voters.map(|member| member.node_id).collect()
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_is_finalized_on_command_once_all_members_support_it() {
    let mut cluster = stopped_at_level(LEVEL_MIN).await;
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.wait_ready().await;
    let error = finalize_upgrade(&cluster).await.unwrap_err();
    assert_eq!(reason(&error), "UPGRADE_UNFINISHED");
    assert_eq!(ErrorView::of(&error).unwrap().metadata["node_ids"], "3");

    cluster.start(3).await;
    eventually("the upgrade can be finished", || async {
        leader_shard_status(&cluster).await.is_some_and(|shard| {
            let levels = (shard.feature_level, shard.pending_feature_level);
            levels == (LEVEL_MIN, FEATURE_LEVEL) && shard.finalize_time.is_none()
        })
    })
    .await;
    let created = cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await;
    let add = v1::AddCredentialRequest {
        kept_session: None,
        end_sessions: false,
        name: created.unwrap().into_inner().account.unwrap().name,
        credential: Some(v1::Credential {
            value: Some(v1::credential::Value::PasswordHash(v1::PasswordHash {
                hash: holdfast_accounts::testing::fake_password_hash("password"),
            })),
            ..v1::Credential::default()
        }),
        request_id: request_id(),
        context: None,
        account_etag: String::new(),
    };
    // The cluster takes writes, and they do not finalize the upgrade.
    cluster.credentials(1).add_credential(add).await.unwrap();
    let level = async || leader_shard_status(&cluster).await.unwrap().feature_level;
    assert_eq!(level().await, LEVEL_MIN);

    // A second call has no effect and does not fail.
    for _ in 0..2 {
        assert_eq!(finalize_upgrade(&cluster).await.unwrap(), FEATURE_LEVEL);
    }
    assert_eq!(level().await, FEATURE_LEVEL);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_becomes_final_by_itself() {
    let mut cluster = stopped_at_level(LEVEL_MIN).await;
    for id in 1..=3 {
        let config = cluster.configs.get_mut(&id).unwrap();
        config.automation.finalize_upgrade_after_s = 2;
        cluster.start(id).await;
    }
    eventually("the cluster has the level of this release", || async {
        leader_shard_status(&cluster)
            .await
            .is_some_and(|shard| shard.feature_level == FEATURE_LEVEL && shard.pending_feature_level == 0)
    })
    .await;
}

/// A raised level does not mean migrated data. One node of three elects no leader, so the backfills
/// cannot run until the others start.
#[tokio::test(start_paused = true)]
async fn an_unfinished_backfill_gives_no_wrong_answer() {
    const REALM: &str = "realms/default";
    const BASE_USAGE_KEY: &[u8] = b"\0\0\0\0u\0\0\0\x01b";
    let mut cluster = stopped_at_level(LEVEL_MIN).await;
    for disk in cluster.disks.values() {
        let mut batch = Batch::default();
        batch.delete(Family::Meta, RowKind::PasskeySweep.prefix(ShardId(0)).to_vec());
        batch.delete(Family::Meta, BASE_USAGE_KEY);
        disk.open().unwrap().write(batch).unwrap();
    }
    cluster.start(1).await;
    let api = Api::of(&cluster, 1);
    let stale = json!({ "stale": {} });
    let find_passkey = async || {
        let request = json!({ "parent": REALM, "passkeyRawId": "a2V5", "consistency": stale });
        api.call("GetLoginRecord", request).await.unwrap_err()
    };
    let is_counted = async || {
        let request = json!({ "name": REALM, "consistency": stale });
        api.ok("GetRealm", request).await["realm"]["usage"].is_object()
    };
    let refused = find_passkey().await;
    assert_eq!(refused.reason, "INDEX_NOT_READY", "{refused:?}");
    assert!(refused.retry_after.is_some(), "{refused:?}");
    assert!(!is_counted().await);

    cluster.start(2).await;
    cluster.start(3).await;
    eventually("the passkeys are indexed", async || {
        find_passkey().await.reason == "CREDENTIAL_NOT_FOUND"
    })
    .await;
    eventually("the accounts are counted", is_counted).await;
}

/// A member keeps its data directory on another machine. A machine with an empty directory cannot
/// take its place.
#[tokio::test(start_paused = true)]
async fn a_member_moves_to_other_addresses() {
    // Node 4 is never started, and only lends its addresses.
    let mut cluster = Cluster::new(4);
    for id in 1..=3 {
        let config = cluster.configs.get_mut(&id).unwrap();
        config.cluster.initial_members.truncate(3);
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    let moved = cluster.follower();
    let asked = moved % 3 + 1;
    cluster.stop(moved).await;
    let listen = cluster.configs[&4].listen.clone();
    cluster.configs.get_mut(&moved).unwrap().listen = listen;
    let request = v1::SetMemberAddressesRequest {
        node_id: moved,
        addresses: Some(cluster.addresses(moved)),
        ..v1::SetMemberAddressesRequest::default()
    };
    let set = async |cluster: &Cluster| cluster.cluster(asked).set_member_addresses(request.clone()).await;
    let error = set(&cluster).await.unwrap_err();
    assert_eq!(reason(&error), "NODE_NOT_SERVING");

    let founders = cluster.configs[&moved].cluster.initial_members.clone();
    let disk = cluster.disks.insert(moved, FaultyDisk::new(99)).unwrap();
    cluster
        .configs
        .get_mut(&moved)
        .unwrap()
        .cluster
        .initial_members
        .clear();
    cluster.start(moved).await;
    let error = set(&cluster).await.unwrap_err();
    assert_eq!(reason(&error), "MEMBER_EXISTS");
    assert!(error.message().contains("data directory"), "{error:?}");
    cluster.stop(moved).await;

    cluster.disks.insert(moved, disk);
    cluster.configs.get_mut(&moved).unwrap().cluster.initial_members = founders;
    cluster.start(moved).await;
    let membership = set(&cluster).await.unwrap().into_inner().membership.unwrap();
    let member = membership.members.iter().find(|member| member.node_id == moved);
    assert_eq!(member.unwrap().addresses, Some(cluster.addresses(moved)));

    // Without another follower, every write needs the member that moved.
    let leader = cluster.leader();
    let other = (1..=3).find(|id| *id != moved && Some(*id) != leader).unwrap();
    cluster.stop(other).await;
    eventually("a write is stored by the member that moved", || async {
        let mut accounts = cluster.accounts(moved);
        accounts.create_account(create("ann@example.com")).await.is_ok()
    })
    .await;
}

/// An error in memory shows only in the digest of the state. The checksums on disk are right,
/// because they were computed after it.
#[tokio::test(start_paused = true)]
async fn a_replica_that_differs_from_the_majority_stops() {
    let mut cluster = Cluster::started(3).await;
    let damaged = cluster.follower();
    cluster.stop(damaged).await;
    change_state(&cluster.disks[&damaged], |state| state.digest[0] ^= 1);
    cluster.start(damaged).await;
    let failure = cluster.nodes[&damaged].wait_fatal();
    let failure = tokio::time::timeout(Duration::from_secs(30), failure)
        .await
        .unwrap();
    assert!(failure.contains("differs from that of a majority"), "{failure}");
    cluster.stop(damaged).await;
    assert!(cluster.disks[&damaged].open().is_err(), "it must not come back");
    let mut accounts = cluster.accounts(damaged % 3 + 1);
    accounts.create_account(create("ann@example.com")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_spare_takes_the_place_of_a_voter_that_stays_away() {
    let mut cluster = Cluster::new(4);
    for (id, config) in &mut cluster.configs {
        config.automation.replace_after_s = 5;
        config
            .cluster
            .initial_members
            .truncate(if *id == 4 { 0 } else { 3 });
    }
    for id in 1..=4 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    add_learner(&cluster, 4).await;
    let dead = cluster.follower();
    cluster.stop(dead).await;
    let expected: Vec<u64> = (1..=4).filter(|id| *id != dead).collect();
    eventually("the spare votes", || async { voters(&cluster).await == expected }).await;
}

/// Starts node `new` without data at the addresses of node `old`, which is gone.
async fn start_in_place_of(cluster: &mut Cluster, old: u64, new: u64) {
    cluster.stop(old).await;
    let mut config = cluster.configs[&old].clone();
    config.node.id = new;
    config.cluster.initial_members.clear();
    cluster.configs.insert(new, config);
    cluster.disks.insert(new, FaultyDisk::new(new));
    cluster.start(new).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_may_have_the_addresses_of_the_one_that_it_replaces() {
    let mut cluster = Cluster::started(3).await;
    let old = cluster.follower();
    start_in_place_of(&mut cluster, old, 4).await;
    let replace = v1::ReplaceMemberRequest {
        old_node_id: old,
        new_node_id: 4,
        addresses: Some(cluster.addresses(4)),
        ..v1::ReplaceMemberRequest::default()
    };
    eventually("the new node votes", || async {
        let mut other = cluster.cluster(old % 3 + 1);
        drop(other.replace_member(replace.clone()).await);
        let voters = voters(&cluster).await;
        voters.contains(&4) && !voters.contains(&old)
    })
    .await;
}

/// A node whose data was damaged begins again without data and under a new id, at its old
/// addresses. It gets its vote back without an operator.
#[tokio::test(start_paused = true)]
async fn a_rebuilt_node_takes_the_place_of_the_node_that_it_was() {
    let mut cluster = Cluster::started(3).await;
    let old = cluster.follower();
    let new = old + 1_000_000;
    start_in_place_of(&mut cluster, old, new).await;
    let node = &cluster.nodes[&new];
    node.mark_as_rebuilt(vec![old]);
    node.report_damaged_data(Some(DamagedData {
        directory: "data/damaged".into(),
        bytes: 5 << 20,
    }));

    let stayed: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    let expected = [&stayed[..], &[new]].concat();
    eventually("the rebuilt node votes", || async {
        voters(&cluster).await == expected
    })
    .await;
    eventually("its alarm says what to delete", || async {
        let status = cluster.cluster(new).get_status(v1::GetStatusRequest {}).await;
        let alarms = status.unwrap().into_inner().node.unwrap().alarms;
        alarms.iter().any(|alarm| {
            alarm.kind() == v1::AlarmKind::NodeRebuilt && alarm.message.contains("data/damaged (5 MiB)")
        })
    })
    .await;

    let mut accounts = cluster.accounts(new);
    for number in 0..130 {
        let account = create(&format!("user{number}@example.com"));
        accounts.create_account(account).await.unwrap();
    }
    let digests = |id: u64| cluster.nodes[&id].group().digests();
    eventually("its state is that of another node", || async {
        let others = digests(stayed[0]);
        digests(new).iter().any(|digest| others.contains(digest))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn learners_get_votes_until_there_are_enough_voters() {
    let mut cluster = Cluster::new(3);
    for (id, config) in &mut cluster.configs {
        config.automation.voters = 3;
        config.cluster.initial_members.truncate(usize::from(*id == 1));
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    for id in 2..=3 {
        add_learner(&cluster, id).await;
    }
    eventually("all nodes vote", || async { voters(&cluster).await == [1, 2, 3] }).await;
}

async fn add_learner(cluster: &Cluster, id: u64) {
    let add = v1::AddLearnerRequest {
        node_id: id,
        addresses: Some(cluster.addresses(id)),
        ..v1::AddLearnerRequest::default()
    };
    eventually("the learner is added", || async {
        cluster.cluster(1).add_learner(add.clone()).await.is_ok()
    })
    .await;
}
