//! Failed writes and syncs. One call of a child process fails, and later calls on the same file
//! succeed, as on a system that has dropped the pages it could not write. From then on, the engine
//! must not report success for anything. Everything it had reported before must be there after a
//! restart, even if the power fails too.
//!
//! The faults come from our own preloaded library (`support/faulty_libc.c`), which can choose the
//! file and the call. One test uses libfiu (<https://blitiri.com.ar/p/libfiu/>) instead, which
//! fails the syncs of all files from any moment on. If `fiu-run` is not installed, that test says
//! so and passes.

use std::collections::BTreeSet;
use std::process::{Command, ExitStatus};

use crate::support::child::{ChildReport, FaultyLibc, TestedStore};
use crate::support::load::FATAL_EXIT_CODE;
use crate::support::skip;

/// Each fault in the form of `faulty_libc.c`, and the text that the engine's error must contain.
const FAULTS: [(&str, &str); 16] = [
    ("sync */data/db/*.log 1 EIO", "Input/output error"),
    ("sync */data/db/*.log 20 EIO", "Input/output error"),
    ("sync */data/db/*.log 20 ENOSPC", "No space left"),
    ("write */data/db/*.log 20 EIO", "Input/output error"),
    ("write */data/db/*.log 40 ENOSPC", "No space left"),
    ("write */data/db/*.log 40 full", "No space left"),
    ("write */data/synced 6 EIO", "writing the synced-through mark"),
    ("sync */data/synced 3 EIO", "syncing the synced-through mark"),
    ("sync */data/synced 4 EIO", "syncing the synced-through mark"),
    ("write */data/db/*.sst 2 EIO", "Input/output error"),
    ("write */data/db/*.sst 2 full", "No space left"),
    ("sync */data/db/*.sst 2 EIO", "Input/output error"),
    ("sync */data/db/MANIFEST-* 20 EIO", "Input/output error"),
    ("write */data/db/MANIFEST-* 40 ENOSPC", "No space left"),
    (
        "write */data/staged/*.sst 1 EIO",
        "building a table to ingest failed",
    ),
    (
        "sync */data/staged/*.sst 2 EIO",
        "building a table to ingest failed",
    ),
];

#[test]
fn nothing_succeeds_after_a_failed_call() {
    let libc = FaultyLibc::build();
    for (fault, message) in FAULTS {
        let mut stored = TestedStore::in_memory();
        let (status, reported) = stored.wait(stored.start(&libc, Some(fault)));
        println!("{fault}: {} synced, {:?}", reported.synced, reported.failed);
        assert_stopped(fault, status, &reported);
        let says = reported.failed.iter().any(|failure| failure.contains(message));
        assert!(says, "{fault}: {:?}", reported.failed);
        check_recovery(&stored);
    }
}

/// If an ingest fails, RocksDB removes the table from the store again, although the manifest may
/// already name it. `syncs_fail_under_libfiu` found this. Other work syncs the manifest, too, so
/// the test lets one of eight syncs fail in turn.
#[test]
fn a_failed_ingest_loses_nothing() {
    let libc = FaultyLibc::build();
    let mut ingests = 0;
    for n in 20..=27 {
        let fault = format!("sync */data/db/MANIFEST-* {n} EIO");
        let mut stored = TestedStore::in_memory();
        let (status, reported) = stored.wait(stored.start(&libc, Some(&fault)));
        assert_stopped(&fault, status, &reported);
        ingests += usize::from(
            reported
                .failed
                .iter()
                .any(|failure| failure.starts_with("ingest failed")),
        );
        check_recovery(&stored);
    }
    println!("{ingests} ingests failed");
    assert!(ingests > 0);
}

/// After a failed start, the next one finds everything, provided the disk works again.
#[test]
fn a_failed_start_loses_nothing() {
    let libc = FaultyLibc::build();
    let mut stored = TestedStore::in_memory();
    let (status, reported) = stored.wait(stored.start(&libc, Some("sync */data/db/*.log 30 EIO")));
    assert_stopped("the first run", status, &reported);
    for fault in [
        "sync */data/db/MANIFEST-* 1 EIO",
        "write */data/db/MANIFEST-* 1 ENOSPC",
        "sync */data/db/*.sst 1 EIO",
        "write */data/db/*.sst 1 full",
        "sync */data/db/*.log 1 EIO",
        "write */data/synced 1 EIO",
        "sync */data/synced 1 EIO",
    ] {
        let (status, reported) = stored.wait(stored.start(&libc, Some(fault)));
        println!("{fault}: {:?}", reported.failed);
        assert_eq!(status.code(), Some(FATAL_EXIT_CODE), "{fault}: {reported:?}");
        check_recovery(&stored);
    }
}

/// libfiu fails every sync of the process from a moment on that is chosen while it runs.
#[test]
fn syncs_fail_under_libfiu() {
    if Command::new("fiu-run").arg("-h").output().is_err() {
        skip(
            "syncs_fail_under_libfiu",
            "fiu-run is not installed (Debian: fiu-utils)",
        );
        return;
    }
    for point in ["posix/io/sync/fdatasync", "posix/io/sync/*", "posix/io/rw/pwrite"] {
        let mut stored = TestedStore::in_memory();
        let pipes = tempfile::tempdir().unwrap();
        let control = pipes.path().join("fiu");
        let mut command = Command::new("fiu-run");
        command.arg("-x").arg("-f").arg(&control);
        command.arg(std::env::current_exe().unwrap());
        let mut told = false;
        let (status, reported) = stored.wait_with_callback(stored.spawn(command), |child, reported| {
            if reported.synced >= 100 && !told {
                let status = Command::new("fiu-ctrl")
                    .arg("-f")
                    .arg(&control)
                    .args(["-c", &format!("enable name={point},failinfo=5")])
                    .arg(child.id().to_string())
                    .status();
                assert!(status.unwrap().success());
                told = true;
            }
        });
        println!("{point}: {} synced, {:?}", reported.synced, reported.failed);
        assert_stopped(point, status, &reported);
        stored.check();
    }
}

/// Asserts that the engine refused everything after its first failure, and that the process then
/// ended by itself.
fn assert_stopped(fault: &str, status: ExitStatus, reported: &ChildReport) {
    assert_eq!(status.code(), Some(FATAL_EXIT_CODE), "{fault}: {reported:?}");
    assert_eq!(reported.lies, [""; 0], "{fault}");
    let all = ["sync", "write", "flush", "ingest", "checkpoint", "read"];
    assert_eq!(
        reported.refused,
        BTreeSet::from(all.map(str::to_owned)),
        "{fault}"
    );
}

/// Checks that, once the disk works again, the store has everything that the child reported as
/// done.
fn check_recovery(stored: &TestedStore) {
    stored.check();
    for seed in 0..3 {
        stored.lose_power(seed);
    }
}
