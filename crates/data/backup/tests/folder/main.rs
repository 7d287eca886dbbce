//! Backups in a folder: complete, interrupted, damaged and encrypted ones, and the archived log
//! after them.
#![cfg(not(madsim))]
#![allow(clippy::unwrap_used, reason = "helpers of tests panic, too")]

mod continued;
mod formats;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use holdfast_backup::{
    BackupError, Key, Keys, LogArchive, LogContent, LogFile, Manifest, OldestBackupData, Place, Progress,
    Reservation, Source, Writer, delete_expired, scheduled_backup_name, time_text,
};
use holdfast_consensus::{
    ConsensusConfig, EncodedCommand, FatalSink, Group, LogWriter, PeerAddresses, PointInTime, ReplayOutcome,
    StateExport,
};
use holdfast_machine::{Body, Command, Mutation, Write};
use holdfast_restore::{RestoreStep, restore};
use holdfast_storage::command;
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Family, Millis, ShardEpoch};
use tokio::time::Instant;
use uuid::Uuid;

/// A group of one node with a few large rows.
async fn small_group() -> Group {
    let group = empty_group().await;
    for n in 0..10 {
        put_row(&group, n, 1, 2 << 20).await;
    }
    group
}

async fn empty_group() -> Group {
    let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(1).open().unwrap());
    let fatal = FatalSink::new();
    let writer = LogWriter::start(engine.clone(), fatal.clone());
    let config = ConsensusConfig::new(ClusterId(Uuid::from_u128(1)), 1);
    let group = Group::start(config, engine, writer, fatal).await.unwrap();
    let addresses = PeerAddresses {
        peer: "127.0.0.1:1".into(),
        ..PeerAddresses::default()
    };
    group.initialize(BTreeMap::from([(1, addresses)])).await.unwrap();
    group
}

/// Writes a row of this size that cannot be compressed, with `wall_ms` as the leader's time.
/// Returns the log index.
async fn put_row(group: &Group, n: u8, wall_ms: u64, bytes: usize) -> u64 {
    let mut value = vec![0; bytes];
    blake3::Hasher::new().update(&[n]).finalize_xof().fill(&mut value);
    put_value(group, n, wall_ms, value).await
}

async fn put_value(group: &Group, n: u8, wall_ms: u64, value: Vec<u8>) -> u64 {
    let mut leadership = group.leadership();
    let term = leadership.wait_for(|now| now.ready).await.unwrap().term;
    let write = Write::Put {
        family: Family::Account,
        key: vec![n].into(),
        key_id: 0,
        body: value.into(),
    };
    let mutation = Mutation {
        writes: vec![write],
        ..Mutation::default()
    };
    let encoded = command::encode(&Command {
        epoch: ShardEpoch(1),
        wall: Millis(wall_ms),
        era: holdfast_types::Era::FIRST,
        body: Body::Mutate(mutation),
    });
    let deadline = Instant::now() + Duration::from_secs(20);
    let proposed = group.propose(EncodedCommand(encoded), term, deadline).await;
    proposed.unwrap().index
}

fn source(export: &StateExport) -> Source {
    Source {
        create_time: "2026-03-02T01:00:00Z".into(),
        cluster_id: "1".into(),
        node_id: 1,
        release: "0.1.0".into(),
        shard: 0,
        log_index: export.position().index,
        log_term: export.position().term,
        log_time: time_text(export.state().stamp.millis()),
        feature_level: holdfast_machine::FEATURE_LEVEL,
        state_digest: export.state().digest,
        disk_bytes: 2 << 20,
        root_key: None,
        kept_state: Some("kept".into()),
    }
}

fn chunks(mut export: StateExport) -> impl Stream<Item = Result<Bytes, BackupError>> {
    stream::iter(std::iter::from_fn(move || export.next_chunk().unwrap())).map(Ok)
}

/// Writes the first `chunks` chunks of the state. The backup is completed only with `usize::MAX`.
async fn back_up<'p>(
    group: &Group,
    place: &'p Place,
    name: &str,
    key: Option<&Key>,
    chunks: usize,
) -> Reservation<'p> {
    let reserved = place.reserve(name).await.unwrap();
    write_backup(group, &reserved, key, chunks).await;
    reserved
}

async fn write_backup(group: &Group, reserved: &Reservation<'_>, key: Option<&Key>, count: usize) {
    let export = group.export_state(group.view()).unwrap().unwrap();
    let mut writer = Writer::begin(reserved, source(&export), key);
    let written = writer.write(chunks(export).take(count)).await;
    if count == usize::MAX {
        written.unwrap();
    } else {
        assert!(matches!(written, Err(BackupError::Chunk(_))));
    }
}

async fn restore_bytes(place: &Place, manifest: &Manifest, key: Option<&Key>) -> Result<u64, BackupError> {
    let engine = Arc::new(FaultyDisk::new(2).open().unwrap());
    let mut bytes = 0;
    let count = |step| {
        if let RestoreStep::Loaded(more) = step {
            bytes += more;
        }
    };
    restore(place, manifest, None, &keys(key), engine, count).await?;
    Ok(bytes)
}

fn keys(key: Option<&Key>) -> Keys {
    key.cloned().map(Keys::from).unwrap_or_default()
}

fn flip_bit(path: &Path) {
    let mut content = fs::read(path).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    fs::write(path, content).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_if_it_is_complete_and_undamaged() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::create(directory.path().join("backups").to_str().unwrap()).unwrap();
    assert!(place.list().await.unwrap().is_empty());
    assert!(matches!(
        place.newest(PointInTime::Newest, None).await,
        Err(BackupError::Invalid(_))
    ));
    back_up(&group, &place, "monday", None, usize::MAX).await;
    let interrupted = back_up(&group, &place, "interrupted", None, 9).await;

    let listed: Vec<_> = place.list().await.unwrap();
    let names: Vec<&str> = listed.iter().map(|backup| backup.name.as_str()).collect();
    assert_eq!(names, ["interrupted", "monday"]);
    assert_eq!(listed[0].manifest, None);
    let unfinished = place.manifest("interrupted").await;
    assert!(matches!(unfinished, Err(BackupError::Unfinished { .. })));
    assert!(matches!(
        place.manifest("tuesday").await,
        Err(BackupError::NotFound { .. })
    ));
    assert!(matches!(
        place.manifest("../x").await,
        Err(BackupError::Invalid(_))
    ));

    let manifest = place.newest(PointInTime::Newest, None).await.unwrap();
    assert_eq!(manifest.name, "monday");
    assert!(manifest.shards[0].files.len() > 1);
    assert!(restore_bytes(&place, &manifest, None).await.unwrap() > 20 << 20);

    let nightly = place.reserve("nightly").await.unwrap();
    for name in ["monday", "interrupted", "nightly"] {
        let taken = place.reserve(name).await;
        assert!(matches!(taken, Err(BackupError::Exists { .. })), "{name}");
    }
    nightly.discard().await;
    interrupted.discard().await;
    assert_eq!(place.list().await.unwrap().len(), 1);

    let file = directory.path().join("backups/monday/rows-00001");
    flip_bit(&file);
    let damaged = restore_bytes(&place, &manifest, None).await.unwrap_err();
    assert!(damaged.to_string().contains("rows-00001"), "{damaged}");
    fs::remove_file(file).unwrap();
    let missing = restore_bytes(&place, &manifest, None).await.unwrap_err();
    assert!(missing.to_string().contains("missing"), "{missing}");

    // A manifest that cannot be read does not hide the other backups.
    back_up(&group, &place, "friday", None, usize::MAX).await;
    fs::write(directory.path().join("backups/monday/manifest.json"), "{").unwrap();
    let listed = place.list().await.unwrap();
    assert!(listed[0].problem.clone().unwrap().contains("monday"));
    assert_eq!((listed[1].name.as_str(), &listed[1].problem), ("friday", &None));
    let newest = place.newest(PointInTime::Newest, None).await.unwrap_err();
    assert!(newest.to_string().contains("name the one to use"), "{newest}");
    group.shutdown().await;
}

/// A cluster may be restored only to inspect its data. If it then makes backups in the same backup
/// location, the next restore must not choose one of them by mistake.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_backup_of_a_place_that_clusters_share_is_of_the_named_one() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    back_up(&group, &place, "monday", None, usize::MAX).await;
    let mut copy = place.manifest("monday").await.unwrap();
    (copy.name, copy.cluster_id) = ("tuesday".into(), "2".into());
    fs::create_dir(directory.path().join("tuesday")).unwrap();
    let manifest = directory.path().join("tuesday/manifest.json");
    fs::write(manifest, serde_json::to_vec(&copy).unwrap()).unwrap();

    for (cluster, name) in [("1", "monday"), ("2", "tuesday")] {
        let newest = place.newest(PointInTime::Newest, Some(cluster)).await.unwrap();
        assert_eq!(newest.name, name);
    }
    for (cluster, why) in [(None, "--cluster: 1, 2"), (Some("3"), "of cluster 3")] {
        let refused = place.newest(PointInTime::Newest, cluster).await.unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
    }
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_needs_its_key() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let key = |digit: &str| Key::parse(&digit.repeat(64)).unwrap();
    back_up(&group, &place, "secret", Some(&key("1")), usize::MAX).await;
    let manifest = place.manifest("secret").await.unwrap();
    assert!(restore_bytes(&place, &manifest, Some(&key("1"))).await.is_ok());
    for wrong in [None, Some(&key("2"))] {
        let refused = restore_bytes(&place, &manifest, wrong).await;
        assert!(matches!(refused, Err(BackupError::Key(_))));
    }
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_root_makes_belongs_to_the_owner_of_the_folder() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let owner = |path: &Path| fs::metadata(path).unwrap().uid();
    // Only root can change the folder's owner to the nodes' user.
    let own = owner(directory.path());
    let nodes = chown(directory.path(), Some(4711), None).map_or(own, |()| 4711);
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let backup = directory.path().join("manual");

    let reserved = back_up(&group, &place, "manual", None, 9).await;
    assert_eq!(owner(&backup), nodes, "the directory of an interrupted backup");
    write_backup(&group, &reserved, None, usize::MAX).await;
    assert_eq!(owner(&backup.join("manifest.json")), nodes);
    for file in fs::read_dir(&backup).unwrap() {
        assert_eq!(owner(&file.unwrap().path()), nodes);
    }
    group.shutdown().await;
}

/// The files of an interrupted attempt may still exist, because credentials may not allow deleting.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_attempt_replaces_the_files_of_an_interrupted_one() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let reserved = back_up(&group, &place, "nightly", None, 9).await;
    for clears in [false, true] {
        if clears {
            reserved.clear().await;
            assert!(matches!(
                place.reserve("nightly").await,
                Err(BackupError::Exists { .. })
            ));
        }
        write_backup(&group, &reserved, None, usize::MAX).await;
        let manifest = place.manifest("nightly").await.unwrap();
        assert!(restore_bytes(&place, &manifest, None).await.is_ok());
    }
    group.shutdown().await;
}

/// Archives the entries from `first` to the last applied one, with the digest of the state.
async fn archive_log(group: &Group, archive: &LogArchive, first: u64, key: Option<&Key>) -> LogFile {
    let part = group
        .applied_log()
        .read(first, usize::MAX)
        .await
        .unwrap()
        .unwrap();
    let (applied, state) = group.applied();
    assert_eq!(part.last().index, applied);
    let file = LogFile {
        first: part.first(),
        last: part.last().index,
        last_term: part.last().term,
        time: part.time().unwrap(),
    };
    let content = LogContent {
        previous_term: part.previous_term(),
        state_digest: Some(state.digest),
        entries: part.stored().collect(),
    };
    archive.write(&file, &content, key).await.unwrap();
    assert_eq!(archive.read(file.clone(), &keys(key)).await.unwrap(), content);
    file
}

async fn restore_until(
    place: &Place,
    key: Option<&Key>,
    until: PointInTime,
) -> Result<ReplayOutcome, BackupError> {
    let manifest = place.newest(until, None).await?;
    let engine = Arc::new(FaultyDisk::new(2).open().unwrap());
    restore(place, &manifest, Some(until), &keys(key), engine, |_| {}).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_after_a_backup_leads_to_later_moments() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let key = Key::parse(&"1".repeat(64)).unwrap();
    let archive = LogArchive::new(&place, "1");
    assert_eq!(archive.newest(None, 0).await.unwrap(), None);
    back_up(&group, &place, "scheduled-1", Some(&key), usize::MAX).await;
    let base = group.applied_index();
    let mut ends = Vec::new();
    for (n, wall_ms) in [(20, 2_000), (21, 3_000), (22, 4_000)] {
        let index = put_row(&group, n, wall_ms, 10).await;
        // The first file overlaps with the backup.
        let first = if n == 20 { base } else { index };
        let file = archive_log(&group, &archive, first, Some(&key)).await;
        let newest = archive.newest(ends.last(), index).await.unwrap();
        assert_eq!(newest, Some(file.clone()));
        ends.push(file);
    }
    assert_eq!(place.list().await.unwrap().len(), 1, "the log is no backup");

    let last = ends[2].last;
    for (until, index) in [
        (PointInTime::Newest, last),
        (PointInTime::Index(last), last),
        (PointInTime::Index(base), base),
        (PointInTime::Time(Millis(3_500)), ends[1].last),
        (PointInTime::Time(Millis(1_999)), base),
    ] {
        let replayed = restore_until(&place, Some(&key), until).await.unwrap();
        assert_eq!(replayed.position.index, index, "{until:?}");
        assert!(replayed.is_proven, "{until:?}");
    }
    let later = restore_until(&place, Some(&key), PointInTime::Time(Millis(5_000))).await;
    assert!(matches!(later, Err(BackupError::LogEnds { index, .. }) if index == last));
    let earlier = restore_until(&place, Some(&key), PointInTime::Time(Millis(0))).await;
    assert!(matches!(earlier, Err(BackupError::Invalid(_))));

    // A missing file is reported as a gap, and a damaged file by its name.
    let path = directory.path().join("log-1").join(ends[1].name());
    let content = fs::read(&path).unwrap();
    let mut changed = content.clone();
    *changed.last_mut().unwrap() ^= 1;
    fs::write(&path, changed).unwrap();
    let damaged = restore_until(&place, Some(&key), PointInTime::Newest).await;
    assert!(matches!(damaged, Err(BackupError::DamagedLog { .. })));
    fs::remove_file(&path).unwrap();
    for until in [
        PointInTime::Newest,
        PointInTime::Index(last),
        PointInTime::Time(Millis(3_500)),
    ] {
        let gap = restore_until(&place, Some(&key), until).await;
        let missing = ends[1].last;
        assert!(
            matches!(gap, Err(BackupError::LogGap { first, last, .. }) if (first, last) == (missing, missing)),
            "{until:?}"
        );
    }
    fs::write(&path, content).unwrap();

    // After a later backup, the first one and the archived log before the later one can be deleted.
    back_up(&group, &place, "scheduled-2", Some(&key), usize::MAX).await;
    let now = Millis(4_000);
    let deleted = delete_expired(&place, ("1", false), Millis(0), now)
        .await
        .unwrap();
    assert!(deleted.deleted.is_empty() && deleted.problems.is_empty());
    let deleted = delete_expired(&place, ("1", false), now, now).await.unwrap();
    assert_eq!(deleted.deleted, ["scheduled-1"]);
    let files = archive.files().await.unwrap();
    assert_eq!(files, [ends[2].clone()], "the archive keeps its end");
    assert_eq!(place.list().await.unwrap().len(), 1);
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_file_needs_its_own_key_and_a_key_refuses_plain_files() {
    let group = small_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let [old, new] = ["1", "2"].map(|digit| Key::parse(&digit.repeat(64)).unwrap());
    let archive = LogArchive::new(&place, "1");
    back_up(&group, &place, "monday", Some(&old), usize::MAX).await;
    let manifest = place.manifest("monday").await.unwrap();
    let with = async |keys: &[&Key], allow_unencrypted| {
        let keys = Keys {
            keys: keys.iter().copied().cloned().collect(),
            allow_unencrypted,
        };
        let engine = Arc::new(FaultyDisk::new(2).open().unwrap());
        let restored = restore(
            &place,
            &manifest,
            Some(PointInTime::Newest),
            &keys,
            engine,
            |_| {},
        );
        restored.await.map(|replayed| replayed.position.index)
    };

    let index = put_row(&group, 20, 2_000, 10).await;
    archive_log(&group, &archive, index, Some(&new)).await;
    for (given, missing) in [(&old, &new), (&new, &old)] {
        let refused = with(&[given], false).await.unwrap_err().to_string();
        let expected = format!("is {}, not {}", missing.fingerprint(), given.fingerprint());
        assert!(refused.contains(&expected), "{refused}");
    }
    assert_eq!(with(&[&new, &old], false).await.unwrap(), index);

    let index = put_row(&group, 21, 3_000, 10).await;
    archive_log(&group, &archive, index, None).await;
    let refused = with(&[&new, &old], false).await;
    assert!(matches!(refused, Err(BackupError::Unencrypted(_))));
    assert_eq!(with(&[&new, &old], true).await.unwrap(), index);

    back_up(&group, &place, "plain", None, usize::MAX).await;
    let refused = restore_bytes(&place, &place.manifest("plain").await.unwrap(), Some(&new)).await;
    assert!(matches!(refused, Err(BackupError::Unencrypted(_))));
    group.shutdown().await;
}

#[tokio::test]
async fn a_folder_that_is_gone_is_not_created_again() {
    let directory = tempfile::tempdir().unwrap();
    let (path, away) = (directory.path().join("backups"), directory.path().join("away"));
    let place = Place::create(path.to_str().unwrap()).unwrap();
    let archive = LogArchive::new(&place, "1");
    fs::rename(&path, &away).unwrap();
    let refused = archive
        .write(&log_file(1, 0), &no_entries(), None)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("the folder is gone"), "{refused}");
    assert!(place.reserve("monday").await.is_err());
    assert!(place.list().await.is_err(), "it would seem to be empty");
    assert!(!path.exists());
    fs::rename(&away, &path).unwrap();
    archive.write(&log_file(1, 0), &no_entries(), None).await.unwrap();
}

#[tokio::test]
async fn the_end_of_the_archive_is_found_however_far_the_node_is() {
    let directory = tempfile::tempdir().unwrap();
    let archive = LogArchive::new(&Place::open(directory.path().to_str().unwrap()).unwrap(), "1");
    let files = [1, 5_000_000].map(|index| log_file(index, 0));
    for file in &files {
        archive.write(file, &no_entries(), None).await.unwrap();
    }
    for applied in [0, 1_000_000, 5_000_010, 90_000_000] {
        let newest = archive.newest(None, applied).await.unwrap();
        assert_eq!(newest.as_ref(), files.last(), "{applied}");
    }
}

fn log_file(index: u64, time_ms: u64) -> LogFile {
    LogFile {
        first: index,
        last: index,
        last_term: 1,
        time: Millis(time_ms),
    }
}

fn no_entries() -> LogContent {
    LogContent {
        previous_term: 1,
        state_digest: None,
        entries: Vec::new(),
    }
}

#[tokio::test]
async fn a_backup_that_cannot_be_read_keeps_its_log_and_is_reported_once_it_has_expired() {
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let archive = LogArchive::new(&place, "1");
    let day = |day: u64| Millis(day * 86_400_000);
    let path = |number: u64| directory.path().join(scheduled_backup_name(day(number)));
    for number in [10, 20, 30] {
        let manifest = serde_json::json!({
            "format": 1, "kind": "full", "name": scheduled_backup_name(day(number)), "create_time": "",
            "cluster_id": "1", "node_id": 1, "release": "",
            "shards": [{
                "shard": 0, "log_index": number, "log_term": 1, "log_time": time_text(day(number)),
                "feature_level": 1, "state_digest": "", "rows": 0, "rows_digest": "", "files": [],
            }],
        });
        fs::create_dir(path(number)).unwrap();
        fs::write(path(number).join("manifest.json"), manifest.to_string()).unwrap();
        // A writer that was killed leaves such a partial file.
        fs::write(path(number).join("rows-00000#1"), "personal data").unwrap();
        let file = log_file(number + 5, day(number + 5).0);
        archive.write(&file, &no_entries(), None).await.unwrap();
    }
    fs::write(path(10).join("manifest.json"), "{").unwrap();

    let deletion = delete_expired(&place, ("1", false), day(12), day(40))
        .await
        .unwrap();
    assert!(deletion.deleted.is_empty() && deletion.problems.is_empty());
    assert_eq!(archive.files().await.unwrap().len(), 3);

    let deletion = delete_expired(&place, ("1", false), day(31), day(40))
        .await
        .unwrap();
    assert_eq!(deletion.deleted, [scheduled_backup_name(day(20))]);
    assert!(!path(20).exists());
    assert!(matches!(deletion.problems[..], [BackupError::NotDeleted(_)]));
    assert_eq!(archive.files().await.unwrap().len(), 1);
}

/// A user may name the folder above the right one, or a backup in it. Neither may seem to have an
/// interrupted backup, because users delete those.
#[tokio::test]
async fn neither_a_folder_of_backups_nor_a_place_inside_a_backup_seems_incomplete() {
    let directory = tempfile::tempdir().unwrap();
    let monday = directory.path().join("backups/monday");
    fs::create_dir_all(&monday).unwrap();
    for file in ["begun", "manifest.json", "rows-00000"] {
        fs::write(monday.join(file), "").unwrap();
    }
    let above = Place::open(directory.path().to_str().unwrap()).unwrap();
    assert!(above.list().await.unwrap().is_empty());
    let absent = above.manifest("backups").await;
    assert!(matches!(absent, Err(BackupError::NotFound { .. })));
    let taken = above.reserve("backups").await;
    assert!(matches!(taken, Err(BackupError::Exists { .. })));

    let inside = Place::open(monday.to_str().unwrap()).unwrap();
    let refused = inside.list().await.unwrap_err();
    assert!(refused.to_string().contains("is itself a backup"), "{refused}");
}

#[test]
fn a_place_is_a_folder_or_a_bucket() {
    for wrong in ["/no/such/folder", "ftp://example.org/backups"] {
        assert!(
            matches!(Place::open(wrong), Err(BackupError::Invalid(_))),
            "{wrong}"
        );
    }
}

#[tokio::test]
async fn an_incomplete_backup_may_be_of_any_age_unless_its_name_tells() {
    let (group, folder) = (empty_group().await, tempfile::tempdir().unwrap());
    let index = put_row(&group, 0, 1, 10).await;
    let place = Place::open(folder.path().to_str().unwrap()).unwrap();
    let of_day = |day: u64| scheduled_backup_name(Millis(day * 86_400_000));
    back_up(&group, &place, &of_day(2), None, usize::MAX).await;
    for (name, oldest) in [(of_day(3), index), (of_day(1), 0), ("manual".into(), 0)] {
        let reserved = place.reserve(&name).await.unwrap();
        let found = OldestBackupData::read(&place, "1").await.unwrap();
        assert_eq!((found.oldest, found.doubt.is_some()), (oldest, true), "{name}");
        reserved.discard().await;
    }
}
