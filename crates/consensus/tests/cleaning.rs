//! A group purges its log on request, so that erasure compaction can remove the rows in it.

use std::time::Duration;

use holdfast_consensus::{Group, LogPurgeBlocker};
use holdfast_storage::rewriting::ErasureCompactionPass;
use tokio::time::Instant;

use crate::support::{Cluster, soon};

/// Asks for the purge until the answer is the expected one.
async fn purge_until(group: &Group, index: u64, expected: Result<(), LogPurgeBlocker>) {
    let until = soon();
    group.wait_applied(index, until).await.unwrap();
    loop {
        let answer = group.purge_log_through(index);
        if answer == expected {
            return;
        }
        assert!(answer.is_err() && Instant::now() < until, "{answer:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_row_leaves_the_disks_of_an_idle_cluster() {
    let mut cluster = Cluster::bootstrap(|_| {}).await;
    for node in cluster.nodes.values() {
        node.disk.retain_deleted_rows_containing(b"lovelace");
    }
    cluster.write("ada", "lovelace").await;
    let index = cluster.write("ada", "erased").await;
    for (id, node) in &cluster.nodes {
        // Readers share this view until the next entry is applied, and there is none.
        assert_eq!(cluster.read(*id, "ada").await.as_deref(), Some("erased"));
        purge_until(node.group(), index, Ok(())).await;
        assert!(node.disk.find(b"lovelace").is_some());
        let (mut pass, until) = (ErasureCompactionPass::begin(node.engine()).unwrap(), soon());
        while let Some(progress) = pass.step().await.unwrap() {
            assert!(Instant::now() < until, "{progress:?}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(node.disk.find(b"lovelace"), None);
        assert_eq!(node.group().last_compacted_erasure_number(), 0);
        node.group().set_last_compacted_erasure(7).await.unwrap();
    }

    // The nodes start and continue with their empty logs.
    for id in 1..=3 {
        cluster.crash(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
        assert_eq!(cluster.group(id).last_compacted_erasure_number(), 7);
        assert_eq!(cluster.group(id).purge_log_through(index), Ok(()));
    }
    cluster.write("bob", "marley").await;
    cluster.assert_states_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_still_kept_for_an_absent_member_and_for_the_archive() {
    let mut cluster = Cluster::bootstrap(|config| config.is_log_archived = true).await;
    cluster.write("ada", "lovelace").await;
    cluster.assert_states_equal().await;
    let (leader, _) = cluster.leader().await;
    let absent = leader % 3 + 1;
    cluster.crash(absent).await;
    let index = cluster.write("ada", "erased").await;

    let group = cluster.group(leader).clone();
    purge_until(&group, index, Err(LogPurgeBlocker::ForArchive)).await;
    group.applied_log().set_archived(index);
    purge_until(&group, index, Err(LogPurgeBlocker::ForMember(absent))).await;
    assert_eq!(group.status().purged, None);
    cluster.start(absent).await;
    purge_until(&group, index, Ok(())).await;
    cluster.assert_states_equal().await;
}
