//! A full disk stops the engine with a clear message and loses nothing that was synced. Deleting
//! the ballast lets the engine start again, and the ballast is created again once there is space.
//!
//! The disk is a small tmpfs in its own user namespace. If the machine does not allow user
//! namespaces, the test says so and passes.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_storage::rewriting::{CompactionBlocker, ErasureCompactionPass, Progress};
use holdfast_storage_rocksdb::{OpenOptions, RocksEngine};
use holdfast_storage_testing::contract::rewriting::run;
use holdfast_storage_testing::contract::staging::ingest_rows;
use holdfast_types::Family;

use crate::support::{count_rows, key, runtime, skip};

const MIB: u64 = 1 << 20;

fn open(directory: &Path) -> Result<RocksEngine, EngineError> {
    RocksEngine::open(OpenOptions {
        memory_budget_bytes: 64 * MIB,
        ballast_bytes: 32 * MIB,
        ..OpenOptions::new(directory)
    })
}

#[test]
fn a_full_disk() {
    let root = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["-rm", "sh", "-c"])
        .arg(r#"mount -t tmpfs -o size=160m tmpfs "$0" || exit 77; exec "$1" --exact full_disk::inside --nocapture"#)
        .arg(root.path())
        .arg(std::env::current_exe().unwrap())
        .env("HOLDFAST_TEST_SMALL_DISK", root.path())
        .output();
    match output {
        Ok(output) if output.status.success() => {
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.contains("1 passed"), "the test below did not run: {text}");
        }
        Ok(output) if output.status.code() == Some(101) => {
            panic!("{}", String::from_utf8_lossy(&output.stderr));
        }
        other => skip(
            "a_full_disk",
            &format!("cannot mount a small file system here: {other:?}"),
        ),
    }
}

/// The part of the full-disk test that runs inside the user namespace.
#[test]
fn inside() {
    let Some(disk) = std::env::var_os("HOLDFAST_TEST_SMALL_DISK") else {
        return;
    };
    let disk = Path::new(&disk);
    // The second round starts from what the first one left.
    for _ in 0..2 {
        write_until_full(disk);
        resize(disk, 384);
        assert_recovers(disk);
        resize(disk, 160);
    }
    for work in ["flush", "ingest", "checkpoint"] {
        run_on_full_disk(disk, work);
    }
    check_compaction_waits(disk);
}

fn check_compaction_waits(disk: &Path) {
    let engine = Arc::new(open(&disk.join("pass")).unwrap());
    (0..20).for_each(|n| write_row(&engine, n).unwrap());
    let mut pass = ErasureCompactionPass::begin(engine.clone()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(async {
        fill_disk(disk);
        assert_eq!(run(&mut pass).await, Some(CompactionBlocker::NoRoom));
        fs::remove_file(disk.join("greedy")).unwrap();
        let first = pass.step().await.unwrap();
        assert!(matches!(first, Some(Progress::Rewriting { .. })), "{first:?}");
        // The erasure compaction's step has started compactions in the background. They would stop
        // the engine on a disk that is quite full, so this leaves room for them, but less than a
        // step asks for.
        let space = rustix::fs::statvfs(disk).unwrap();
        resize(disk, (space.f_blocks - space.f_bfree) * space.f_frsize / MIB + 10);
        assert_eq!(run(&mut pass).await, Some(CompactionBlocker::NoRoom));
        resize(disk, 384);
        assert_eq!(run(&mut pass).await, None);
    });
    assert_eq!(count_rows(&engine), 20);
}

fn write_until_full(disk: &Path) {
    let directory = disk.join("data");
    let engine = open(&directory).unwrap();
    assert!(directory.join("ballast").exists());
    let mut synced = 0;
    let error = runtime().block_on(async {
        for n in 0.. {
            if let Err(error) = write_row(&engine, n) {
                return error;
            }
            if n % 10 == 0 {
                match engine.sync().await {
                    Ok(_) => synced = n + 1,
                    Err(error) => return error,
                }
            }
            // The next start must write what is not flushed. On tmpfs, this loop can get ahead of
            // the flushes by more than the ballast. So flush whenever the rows fill half of the
            // ballast.
            if n % 512 == 511
                && let Err(error) = engine.flush().await
            {
                return error;
            }
        }
        unreachable!("a small disk becomes full")
    });
    let message = error.to_string();
    assert!(
        message.contains("No space left") || message.contains("the disk is full"),
        "{message}"
    );
    assert_stopped(engine.write(Batch::default()).map(drop));
    drop(engine);

    // On a slow machine, the running engine has noticed the full disk and used up its ballast.
    if !directory.join("ballast").exists() {
        resize(disk, 160 + 32);
        fs::write(directory.join("ballast"), vec![0; 32 * MIB as usize]).unwrap();
    }
    // Another program takes the space that a failed flush may have freed.
    fill_disk(disk);
    let engine = open(&directory).unwrap();
    assert!(
        !directory.join("ballast").exists(),
        "the ballast was not deleted to make this start possible"
    );
    let kept = count_rows(&engine);
    assert!(kept >= synced, "{kept} of {synced} synced rows");
    drop(engine);
    fs::remove_file(disk.join("greedy")).unwrap();
    assert_eq!(
        count_rows(&open(&directory).unwrap()),
        kept,
        "lost after the start"
    );
}

/// With free space, the store can be used again, and the ballast is back.
fn assert_recovers(disk: &Path) {
    let directory = disk.join("data");
    let engine = open(&directory).unwrap();
    let ballast = fs::metadata(directory.join("ballast")).unwrap();
    assert_eq!(ballast.len(), 32 * MIB);
    let kept = count_rows(&engine);
    write_row(&engine, kept).unwrap();
    runtime().block_on(engine.sync()).unwrap();
    drop(engine);

    let engine = open(&directory).unwrap();
    assert_eq!(count_rows(&engine), kept + 1);
    let mut batch = Batch::default();
    for family in [Family::RaftLog, Family::Account] {
        batch.delete_range(family, key(0), key(u64::MAX));
    }
    engine.write(batch).unwrap();
    runtime().block_on(engine.flush()).unwrap();
    assert_eq!(count_rows(&engine), 0);
    drop(engine);
    // RocksDB would delete the old tables only in a compaction. Deleting the directory is quicker.
    fs::remove_dir_all(directory).unwrap();
}

/// The disk is full when an operation begins that needs space. Sooner or later it fails, and
/// everything synced is there afterwards.
fn run_on_full_disk(disk: &Path, work: &str) {
    let directory = disk.join("data");
    let engine = open(&directory).unwrap();
    fs::remove_file(directory.join("ballast")).unwrap();
    let (mut written, mut synced) = (0, 0);
    let failed: Result<Infallible, EngineError> = runtime().block_on(async {
        loop {
            for _ in 0..40 {
                write_row(&engine, written)?;
                written += 1;
            }
            engine.sync().await?;
            synced = written;
            fill_disk(disk);
            // RocksDB frees a little reserved space, so this may succeed once or twice.
            match work {
                "flush" => drop(engine.flush().await?),
                "ingest" => {
                    let rows = (0..20).map(|n| (key(n), Bytes::from(random_bytes(n)))).collect();
                    ingest_rows(&engine, vec![(Family::Search, rows)]).await?;
                }
                _ => engine.checkpoint(&disk.join(format!("copy-{written}"))).await?,
            }
        }
    });
    let Err(error) = failed;
    assert!(error.to_string().contains("No space left"), "{work}: {error}");
    drop(engine);

    fs::remove_file(disk.join("greedy")).unwrap();
    let kept = count_rows(&open(&directory).unwrap());
    assert!(
        (synced..=written + 1).contains(&kept),
        "{work}: {kept} rows, {synced} synced"
    );
    for entry in fs::read_dir(disk).unwrap() {
        let path = entry.unwrap().path();
        let copied = path.file_name().unwrap().to_str().unwrap().strip_prefix("copy-");
        // A checkpoint that failed is missing or does not open.
        if let (Some(copied), Ok(copy)) = (copied, open(&path)) {
            assert_eq!(count_rows(&copy).to_string(), copied);
        }
        fs::remove_dir_all(path).unwrap();
    }
}

fn assert_stopped(result: Result<(), EngineError>) {
    assert!(matches!(result, Err(EngineError::Stopped { .. })), "{result:?}");
}

/// Uses up the disk, as another program might.
fn fill_disk(disk: &Path) {
    let mut greedy = File::create(disk.join("greedy")).unwrap();
    while greedy.write_all(&[1; 4096]).is_ok() {}
}

fn resize(disk: &Path, mib: u64) {
    let status = Command::new("mount")
        .args(["-o", &format!("remount,size={mib}m")])
        .arg(disk)
        .status();
    assert!(status.unwrap().success());
}

/// Like the rows of the other tests, but the account's row is large and does not compress.
fn write_row(engine: &RocksEngine, n: u64) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    batch.put(Family::RaftLog, key(n), vec![n as u8; 100]);
    batch.put(Family::Account, key(n), random_bytes(n));
    engine.write(batch).map(drop)
}

fn random_bytes(n: u64) -> Vec<u8> {
    let mut random = holdfast_types::SplitMix64::new(n);
    (0..4096).flat_map(|_| random.next_u64().to_be_bytes()).collect()
}
