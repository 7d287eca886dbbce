//! The alarm about the log archive depends on the age of the newest archived entry.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_node::config::BackupSection;
use holdfast_wire::v1::{self, AlarmKind};
use tokio::time::sleep;

use crate::common::Cluster;

/// Starts nodes with the default interval of a minute, and waits for the first archived file.
async fn start_archiving(count: u64, folder: &Path) -> Cluster {
    let mut cluster = Cluster::new(count);
    for id in 1..=count {
        cluster.configs.get_mut(&id).unwrap().backup = Some(BackupSection {
            place: folder.display().to_string(),
            ..BackupSection::default()
        });
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    wait_until("the log is archived", async || {
        let status = cluster.cluster(1).get_status(v1::GetStatusRequest {}).await;
        status
            .unwrap()
            .into_inner()
            .node
            .unwrap()
            .log_archive_time
            .is_some()
    })
    .await;
    cluster
}

/// Polls `check` until it is true. The timeout is in real time, because files are written in real
/// time while simulated time races ahead.
async fn wait_until(what: &str, check: impl AsyncFn() -> bool) {
    let began = std::time::Instant::now();
    while !check().await {
        assert!(
            began.elapsed() < Duration::from_secs(120),
            "it never happened: {what}"
        );
        sleep(Duration::from_secs(1)).await;
    }
}

async fn is_archive_late(cluster: &Cluster) -> bool {
    let alarm = cluster.alarm(1, AlarmKind::BackupFails).await;
    alarm.is_some_and(|text| text.contains("the log is archived only until"))
}

#[tokio::test(start_paused = true)]
async fn an_archive_that_is_a_minute_late_raises_the_alarm_until_it_has_caught_up() {
    let parent = tempfile::tempdir().unwrap();
    let [folder, moved] = ["backups", "moved"].map(|name| parent.path().join(name));
    fs::create_dir(&folder).unwrap();
    let cluster = start_archiving(1, &folder).await;
    fs::rename(&folder, &moved).unwrap();
    fs::write(&folder, "").unwrap();
    sleep(Duration::from_secs(125)).await;
    assert!(is_archive_late(&cluster).await);

    fs::remove_file(&folder).unwrap();
    fs::rename(&moved, &folder).unwrap();
    wait_until("the alarm ends", async || !is_archive_late(&cluster).await).await;
}

#[tokio::test(start_paused = true)]
async fn an_archive_without_a_full_backup_raises_the_alarm_until_it_has_one() {
    let folder = tempfile::tempdir().unwrap();
    // The node waits for this incomplete backup, as it would for a slow one.
    let place = holdfast_backup::Place::open(folder.path().to_str().unwrap()).unwrap();
    place.reserve("scheduled-1").await.unwrap();
    let cluster = start_archiving(1, folder.path()).await;
    let alarm = async || cluster.alarm(1, AlarmKind::BackupFails).await;
    wait_until("the alarm is raised", async || {
        (alarm().await).is_some_and(|text| text.contains("cannot be restored"))
    })
    .await;
    wait_until("the alarm ends", async || alarm().await.is_none()).await;
    assert!(
        place
            .list()
            .await
            .unwrap()
            .iter()
            .any(|one| one.manifest.is_some())
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_with_nothing_to_archive_raises_no_alarm() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = start_archiving(2, folder.path()).await;
    // Without a quorum, the log gets no new entries, not even ticks of the log clock.
    cluster.stop(2).await;
    sleep(Duration::from_secs(400)).await;
    wait_until("there is no alarm", async || !is_archive_late(&cluster).await).await;
}
