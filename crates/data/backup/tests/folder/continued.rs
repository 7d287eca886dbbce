//! Backups and restores that are interrupted, and continue where they were.

use super::*;

/// A group with 64 chunks that cannot be compressed.
async fn large_group() -> Group {
    let group = empty_group().await;
    for n in 0..64 {
        put_row(&group, n, 1, 512 << 10).await;
    }
    group
}

/// Writes the rest of the backup from its stored progress.
async fn resume(
    group: &Group,
    reserved: &Reservation<'_>,
    progress: Progress,
    key: Option<&Key>,
) -> Manifest {
    let export = group.export_state(group.view()).unwrap().unwrap();
    assert!(progress.is_of(&source(&export)));
    let export = export.after(progress.bookmark().last_row()).unwrap();
    let mut writer = Writer::resume(reserved, progress, key);
    writer.write(chunks(export)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_continues_behind_its_stored_files() {
    let group = large_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let [key, other] = ["1", "2"].map(|digit| Key::parse(&digit.repeat(64)).unwrap());
    let first = back_up(&group, &place, "monday", Some(&key), 58).await;
    let progress = place.progress("monday", Some(&key)).await.unwrap().unwrap();
    let chunks_stored = progress.bookmark().bytes() >> 19;
    assert!((51..=58).contains(&chunks_stored), "{chunks_stored}");

    // The progress file contains parts of rows, so reading it needs the key.
    let path = directory.path().join("monday/rows-progress");
    let stored = fs::read(&path).unwrap();
    assert!(!stored.windows(9).any(|part| part == b"log_index"));
    for wrong in [None, Some(&other)] {
        assert!(place.progress("monday", wrong).await.unwrap().is_none());
    }
    flip_bit(&path);
    assert!(place.progress("monday", Some(&key)).await.unwrap().is_none());

    let first_file = fs::read(directory.path().join("monday/rows-00000")).unwrap();
    let second = place.take_over("monday").await.unwrap();
    let manifest = resume(&group, &second, progress.clone(), Some(&key)).await;
    assert!(!path.exists());
    assert_eq!(
        fs::read(directory.path().join("monday/rows-00000")).unwrap(),
        first_file
    );
    let files = &manifest.shards[0].files;
    let nonces: std::collections::BTreeSet<u64> = files.iter().filter_map(|file| file.nonce).collect();
    assert_eq!(nonces.len(), files.len());

    // The first writer is still alive. It must stop without replacing or deleting a file.
    let export = group.export_state(group.view()).unwrap().unwrap();
    let rest = chunks(export.after(progress.bookmark().last_row()).unwrap());
    let late = Writer::resume(&first, progress.clone(), Some(&key))
        .write(rest)
        .await;
    assert!(matches!(late, Err(BackupError::TakenOver(_))));
    first.clear().await;
    first.discard().await;
    assert_eq!(place.manifest("monday").await.unwrap(), manifest);
    assert!(restore_bytes(&place, &manifest, Some(&key)).await.unwrap() > 32 << 20);
    let complete = place.take_over("monday").await;
    assert!(matches!(complete, Err(BackupError::Exists { .. })));

    put_row(&group, 0, 2, 1).await;
    let later = group.export_state(group.view()).unwrap().unwrap();
    assert!(!progress.is_of(&source(&later)));
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_has_lost_a_file_is_not_completed() {
    let group = large_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let reserved = back_up(&group, &place, "monday", None, 58).await;
    let progress = place.progress("monday", None).await.unwrap().unwrap();
    fs::remove_file(directory.path().join("monday/rows-00000")).unwrap();
    assert!(place.progress("monday", None).await.unwrap().is_none());

    let export = group.export_state(group.view()).unwrap().unwrap();
    let rest = chunks(export.after(progress.bookmark().last_row()).unwrap());
    let written = Writer::resume(&reserved, progress, None).write(rest).await;
    let refused = written.unwrap_err().to_string();
    assert!(refused.contains("rows-00000 was deleted"), "{refused}");
    let manifest = place.manifest("monday").await;
    assert!(matches!(manifest, Err(BackupError::Unfinished { .. })));
    group.shutdown().await;
}

/// Restores `monday`, and cuts the power at the first step for which `is_cut` is true. Returns the
/// steps until then.
async fn restore_until_cut(
    place: &Place,
    disk: &FaultyDisk,
    until: Option<PointInTime>,
    is_cut: impl Fn(&[RestoreStep]) -> bool,
) -> (Vec<RestoreStep>, Result<ReplayOutcome, BackupError>) {
    let manifest = place.manifest("monday").await.unwrap();
    let mut steps = Vec::new();
    let note = |step| {
        steps.push(step);
        if is_cut(&steps) {
            disk.crash_keeping_up_to(disk.last());
        }
    };
    let engine = Arc::new(disk.open().unwrap());
    let ended = restore(place, &manifest, until, &Keys::default(), engine, note).await;
    (steps, ended)
}

fn count_loaded(steps: &[RestoreStep]) -> usize {
    steps
        .iter()
        .filter(|step| matches!(step, RestoreStep::Loaded(_)))
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_continues_behind_its_staged_rows_unless_they_are_of_another_backup() {
    let group = large_group().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let reserved = back_up(&group, &place, "monday", None, usize::MAX).await;
    let disk = FaultyDisk::new(1);
    let (_, ended) = restore_until_cut(&place, &disk, None, |steps| count_loaded(steps) == 58).await;
    assert!(ended.is_err());
    let (steps, ended) = restore_until_cut(&place, &disk, None, |_| false).await;
    assert_eq!(ended.unwrap().restored.state().digest, group.applied().1.digest);
    assert!(
        matches!(steps[0], RestoreStep::Found(bytes) if bytes > 22 << 20),
        "{steps:?}"
    );
    assert!(count_loaded(&steps) < 22, "{steps:?}");

    put_row(&group, 0, 2, 1).await;
    reserved.clear().await;
    write_backup(&group, &reserved, None, usize::MAX).await;
    let small = FaultyDisk::new(2);
    small.configure(|faults| faults.capacity_bytes = Some(1 << 20));
    let (steps, ended) = restore_until_cut(&place, &small, None, |_| false).await;
    let refused = ended.err().unwrap().to_string();
    assert!(steps.is_empty() && refused.contains("needs 2 MiB"), "{refused}");
    let (steps, ended) = restore_until_cut(&place, &disk, None, |_| false).await;
    assert_eq!(ended.unwrap().restored.state().digest, group.applied().1.digest);
    assert_eq!(count_loaded(&steps), steps.len());
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_continues_unless_it_has_passed_the_moment() {
    let group = empty_group().await;
    put_row(&group, 0, 1, 10).await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    back_up(&group, &place, "monday", None, usize::MAX).await;
    let (archive, base) = (LogArchive::new(&place, "1"), group.applied_index());
    let mut files = Vec::new();
    for n in 1..=10 {
        let index = put_row(&group, n, u64::from(n) * 1_000, 10).await;
        files.push(archive_log(&group, &archive, index, None).await);
    }
    let (disk, last) = (FaultyDisk::new(1), base + 10);
    let applied = |index| RestoreStep::Applied { index, last };
    let is_cut = |steps: &[RestoreStep]| steps.last() == Some(&applied(last - 1));
    let newest = Some(PointInTime::Newest);
    assert!(restore_until_cut(&place, &disk, newest, is_cut).await.1.is_err());
    let (steps, ended) = restore_until_cut(&place, &disk, newest, |_| false).await;
    assert_eq!(steps[1..], [applied(last - 1), applied(last)]);
    let replayed = ended.unwrap();
    assert!(replayed.is_proven);
    assert_eq!(replayed.restored.state().digest, group.applied().1.digest);

    // A state that differs from the archive's digest is not accepted by the second attempt either.
    let mut content = archive.read(files[9].clone(), &Keys::default()).await.unwrap();
    content.state_digest = Some([0; 16]);
    archive.write(&files[9], &content, None).await.unwrap();
    let differs = restore_until_cut(&place, &disk, newest, |_| false).await.1;
    assert!(matches!(differs, Err(BackupError::Replay(_))));

    for (until, index, loads) in [
        (Some(PointInTime::Index(base + 3)), base + 3, true),
        (Some(PointInTime::Time(Millis(5_500))), base + 5, false),
        (Some(PointInTime::Time(Millis(2_500))), base + 2, true),
        (None, base, true),
    ] {
        let (steps, ended) = restore_until_cut(&place, &disk, until, |_| false).await;
        let replayed = ended.unwrap();
        let found = (
            replayed.position.index,
            replayed.is_proven,
            count_loaded(&steps) > 0,
        );
        assert_eq!(found, (index, true, loads), "{until:?}");
        assert!(disk.written().get(Family::Account, &[10]).unwrap().is_none());
    }
    group.shutdown().await;
}
