//! Kills real processes under write load with SIGKILL: at random moments, at chosen places, and at
//! one system call after another.
//!
//! The child reports on a pipe (`support/load.rs`). After its death, the parent opens copies of the
//! directory: one as the child left it, and others as a power failure at that moment would have
//! left it (`support/child.rs`). It compares them with the model. Everything reported must be
//! there, and the contents must be a prefix of what was written. The next child continues in the
//! same directory.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdfast_types::SplitMix64;

use crate::support::child::{FaultyLibc, TestedStore, was_killed};

/// A new seed for each run, or the one in `HOLDFAST_TEST_SEED`. It is shown when a test fails.
fn seed() -> u64 {
    let given = std::env::var("HOLDFAST_TEST_SEED").map(|seed| seed.parse().unwrap());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let seed = given.unwrap_or(now.as_nanos() as u64);
    println!("HOLDFAST_TEST_SEED={seed}");
    seed
}

#[test]
fn at_random_moments() {
    let libc = FaultyLibc::build();
    let seed = seed();
    let mut random = SplitMix64::new(seed);
    for _ in 0..3 {
        let mut stored = TestedStore::on_disk();
        stored.note(format!("HOLDFAST_TEST_SEED={seed}"));
        for round in 0..8 {
            let mut child = stored.start(&libc, None);
            let patience = Duration::from_millis(random.below(300));
            // Every other child may be killed before it has opened the store, the others while they
            // work.
            let (status, reported) = if round % 2 == 0 {
                std::thread::sleep(patience);
                child.kill().unwrap();
                stored.wait(child)
            } else {
                let mut found = None;
                stored.wait_with_callback(child, |child, reported| {
                    if reported.found.is_some()
                        && found.get_or_insert_with(Instant::now).elapsed() >= patience
                    {
                        child.kill().unwrap();
                    }
                })
            };
            assert!(was_killed(status), "round {round}: {status}, {reported:?}");
            stored.check();
            stored.lose_power(random.next_u64());
            stored.check_checkpoints(&reported);
        }
        assert!(stored.durable_batches() > 0, "no batch was synced");
    }
}

/// Points at which a kill would do the most harm. Each has a description, a fault (see
/// `faulty_libc.c`), and the values of N in that fault, with one run for each.
const KILL_POINTS: [(&str, &str, &[u64]); 19] = [
    (
        "a batch is half written to the log",
        "write */data/db/*.log N tear",
        &[7, 60],
    ),
    ("written, not synced", "sync */data/db/*.log N kill", &[2, 25]),
    (
        "synced, the mark not written",
        "write */data/synced N kill",
        &[5, 30],
    ),
    ("the mark is half written", "write */data/synced N tear", &[5, 30]),
    (
        "the mark is written, not synced",
        "sync */data/synced N kill",
        &[3],
    ),
    (
        "flush: a table is half written",
        "write */data/db/*.sst N tear",
        &[1, 3],
    ),
    (
        "flush: a table is not synced",
        "sync */data/db/*.sst N kill",
        &[1, 3],
    ),
    (
        "the manifest is half written",
        "write */data/db/MANIFEST-* N tear",
        &[40, 60],
    ),
    (
        "the manifest is not synced",
        "sync */data/db/MANIFEST-* N kill",
        &[20, 30],
    ),
    (
        "ingest: a table is half written",
        "write */data/staged/*.sst N tear",
        &[1, 4],
    ),
    (
        "ingest: a note is half written",
        "write */data/staged/*.note N tear",
        &[2],
    ),
    (
        "ingest: tables are half discarded",
        "name */data/staged/*.note N kill-after",
        &[1],
    ),
    (
        "ingest: the tables are not linked",
        "name */data/ingest/*.sst N kill",
        &[1, 2, 5],
    ),
    (
        "ingest: a table is linked",
        "name */data/ingest/*.sst N kill-after",
        &[2, 3, 5],
    ),
    // RocksDB stores its options at the start, and after each change of its families.
    (
        "clear: the family is dropped, or created",
        "sync */data/db/OPTIONS-* N kill",
        &[2, 3],
    ),
    ("checkpoint: begun", "any */copies/* N kill", &[1, 4]),
    ("checkpoint: nearly done", "any */copies/* N kill", &[12, 20]),
    ("checkpoint: laid out", "name */copies/*/FORMAT* N kill", &[1, 3]),
    (
        "checkpoint: done, not returned",
        "name */copies/*/FORMAT* N kill-after",
        &[1, 2],
    ),
];

#[test]
fn at_named_places() {
    let libc = FaultyLibc::build();
    let seed = seed();
    for (place, fault, numbers) in KILL_POINTS {
        for number in numbers {
            let mut stored = TestedStore::in_memory();
            stored.note(format!("HOLDFAST_TEST_SEED={seed}, {place}"));
            let fault = fault.replace(" N ", &format!(" {number} "));
            let (status, reported) = stored.wait(stored.start(&libc, Some(&fault)));
            assert!(
                was_killed(status),
                "{place}: {fault} was not reached: {reported:?}"
            );
            if let Some((doing, _)) = place.split_once(':') {
                assert!(
                    reported.doing.contains(doing),
                    "{place}: {fault} hit {:?}",
                    reported.doing
                );
            }
            println!(
                "{place}: {fault}, {} synced, {:?}",
                reported.synced, reported.doing
            );
            stored.check();
            for at in 0..3 {
                stored.lose_power(seed + at);
            }
            stored.check_checkpoints(&reported);
        }
    }
}

/// An ingest uses sequence numbers that are in no log. RocksDB reads a recycled log up to the old
/// bytes at its end, treats those as damage, and continues with the next log only if that follows
/// without a gap. So there must be no gap between two logs that are both still needed, or RocksDB
/// drops all of the later one.
///
/// The test kills the process in each flush around the ingests. The chosen call first waits for a
/// tenth of a second, in which more batches are written. RocksDB cuts an obsolete log to its real
/// length after syncing it, and before a sync of the next log can return. So the death of the
/// process loses only unsynced data. But the cut itself is not synced, and a power failure may undo
/// it. If there were a gap, synced data would then be lost.
#[test]
fn in_the_flush_around_an_ingest() {
    let libc = FaultyLibc::build();
    let mut synced = 0;
    for (calls, numbers, cut) in [
        ("sync */data/db/*.log", 13..36, true),
        ("sync */data/db/*.sst", 28..47, false),
    ] {
        for number in numbers {
            let mut stored = TestedStore::in_memory();
            let fault = format!("{calls} {number} late");
            let mut command = stored.command(&libc, Some(&fault));
            if !cut {
                command.env("HOLDFAST_FAULT_UNCUT", "*/data/db/*.log");
            }
            let child = stored.spawn_test("child_that_ingests", command);
            let (status, reported) = stored.wait(child);
            assert!(
                was_killed(status),
                "{fault} was not reached: {status}, {reported:?}"
            );
            stored.check();
            stored.lose_power(number);
            synced += stored.durable_batches();
        }
    }
    assert!(synced > 0, "no batch was synced");
}

/// Erasure compaction recycles logs and replaces the manifest more often than anything else does.
#[test]
fn in_a_pass() {
    let libc = FaultyLibc::build();
    let seed = seed();
    for (fault, numbers) in [
        ("name */data/db/*.log N kill-after", 2..8),
        ("name */data/db/CURRENT N kill", 3..5),
        ("name */data/db/CURRENT N kill-after", 3..5),
        ("write */data/db/MANIFEST-* N tear", 60..64),
        ("sync */data/db/*.blob N kill", 2..5),
    ] {
        for number in numbers {
            let mut stored = TestedStore::in_memory();
            stored.note(format!("HOLDFAST_TEST_SEED={seed}"));
            let fault = fault.replace(" N ", &format!(" {number} "));
            let child = stored.spawn_test("child_that_makes_passes", stored.command(&libc, Some(&fault)));
            let (status, reported) = stored.wait(child);
            assert!(
                was_killed(status) && reported.doing.contains("pass"),
                "{fault} was not reached in a pass: {status}, {reported:?}"
            );
            stored.check();
            stored.lose_power(seed + number);
        }
    }
}

/// Kills a new store at one system call after another, from the first call in its directory until
/// the store is in use. The tested calls are further and further apart. Then starts the same store
/// again and kills it at a random call.
#[test]
fn at_one_call_after_another() {
    let libc = FaultyLibc::build();
    let seed = seed();
    let mut random = SplitMix64::new(seed);
    let started = Instant::now();
    let mut hit: BTreeMap<String, usize> = BTreeMap::new();
    let mut next = 1;
    while started.elapsed() < Duration::from_secs(25) {
        let mut stored = TestedStore::in_memory();
        stored.note(format!("HOLDFAST_TEST_SEED={seed}"));
        for call in [next, 1 + random.below(3000)] {
            let action = ["kill", "kill-after", "tear", "late"][random.below(4) as usize];
            let fault = format!("any */data/* {call} {action}");
            let (status, reported) = stored.wait(stored.start(&libc, Some(&fault)));
            assert!(
                was_killed(status),
                "{fault} was not reached: {status}, {reported:?}"
            );
            let doing = reported.doing.into_iter().next();
            *hit.entry(doing.unwrap_or("nothing else".into())).or_default() += 1;
            stored.check();
            stored.lose_power(random.next_u64());
        }
        next += 1 + random.below(1 + next / 20);
    }
    println!("up to call {next}, kills during {hit:?}");
    assert!(
        hit.contains_key("open") && hit.len() > 1,
        "kills during {hit:?} only"
    );
}
