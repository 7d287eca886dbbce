//! The backup format that is written, and that the stored sample of format 2 is still read. The
//! samples of format 1 are in the repository's `tests/released` and `tests/stories/backup/samples`.

use super::*;

/// A complete backup, its log and an interrupted backup, all encrypted.
const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/folder/format-2");

fn sample_key() -> Key {
    Key::parse(&"5".repeat(64)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_compressed_and_a_newer_format_is_refused() {
    let group = empty_group().await;
    let index = put_value(&group, 1, 1, "lovelace".repeat(100_000).into()).await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::open(directory.path().to_str().unwrap()).unwrap();
    let (key, archive) = (sample_key(), LogArchive::new(&place, "1"));
    let file = archive_log(&group, &archive, index, None).await;
    let content = archive.read(file.clone(), &Keys::default()).await.unwrap();

    let export = group.export_state(group.view()).unwrap().unwrap();
    let reserved = place.reserve("monday").await.unwrap();
    let mut writer = Writer::begin(&reserved, source(&export), Some(&key));
    let manifest = writer.write(chunks(export)).await.unwrap();
    assert_eq!(manifest.format, 2);
    assert!(manifest.bytes() < 2_000, "{}", manifest.bytes());
    assert!(manifest.shards[0].files[0].nonce.is_some());
    restore_bytes(&place, &manifest, Some(&key)).await.unwrap();

    archive.write(&file, &content, Some(&key)).await.unwrap();
    let stored = fs::metadata(directory.path().join("log-1").join(file.name())).unwrap();
    assert!(stored.len() < 2_000, "{}", stored.len());
    assert_eq!(archive.read(file, &key.into()).await.unwrap(), content);

    let path = directory.path().join("monday/manifest.json");
    fs::write(path, r#"{"format": 3, "shards": "may be anything"}"#).unwrap();
    let newer = place.manifest("monday").await.unwrap_err();
    assert!(newer.to_string().contains("use a newer release"), "{newer}");
    group.shutdown().await;
}

#[tokio::test]
async fn the_sample_of_the_second_format_is_read() {
    let (place, key) = (Place::open(SAMPLE).unwrap(), sample_key());
    let manifest = place.newest(PointInTime::Newest, None).await.unwrap();
    assert_eq!((manifest.name.as_str(), manifest.format), ("monday", 2));
    let disk = FaultyDisk::new(1);
    let (engine, keys) = (Arc::new(disk.open().unwrap()), key.clone().into());
    let replayed = restore(
        &place,
        &manifest,
        Some(PointInTime::Newest),
        &keys,
        engine,
        |_| {},
    )
    .await;
    assert!(replayed.unwrap().is_proven);
    for (n, text) in [(1, "in the backup"), (2, "in the log")] {
        let row = disk.written().get(Family::Account, &[n]).unwrap().unwrap();
        assert!(row.ends_with(text.repeat(100).as_bytes()));
    }
    let progress = place.progress("tuesday", Some(&key)).await.unwrap().unwrap();
    assert_eq!(progress.kept_state(), Some("kept"));
    assert_eq!(progress.bookmark().last_row()[..], [Family::Account as u8, 3]);
}

#[tokio::test]
#[ignore = "makes the sample, which must never change afterwards"]
async fn keep_the_sample() {
    let (place, key) = (Place::create(SAMPLE).unwrap(), sample_key());
    let group = empty_group().await;
    put_value(&group, 1, 1_000, "in the backup".repeat(100).into()).await;
    back_up(&group, &place, "monday", Some(&key), usize::MAX).await;
    let index = put_value(&group, 2, 2_000, "in the log".repeat(100).into()).await;
    archive_log(&group, &LogArchive::new(&place, "1"), index, Some(&key)).await;
    put_row(&group, 3, 3_000, 65 << 10).await;
    back_up(&group, &place, "tuesday", Some(&key), 1).await;
    // Only this backup's progress file is tested, but it is valid only while the row file exists.
    fs::write(Path::new(SAMPLE).join("tuesday/rows-00000"), "").unwrap();
}
