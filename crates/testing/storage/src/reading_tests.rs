//! Tests of [`holdfast_storage::reading`], on a disk with slow reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_storage::engine::{Batch, Engine, View};
use holdfast_storage::reading::{Reading, RowExpectation, complete};
use holdfast_types::Family;
use tokio::time::Instant;

use crate::faulty::{FaultyDisk, FaultyEngine};

const READ_DELAY: Duration = Duration::from_millis(10);

/// A disk on which no row is cached, so each row that exists needs a disk read.
fn disk_with_cold_cache(rows: &[(Family, &'static str, &'static str)]) -> (FaultyDisk, FaultyEngine) {
    let disk = FaultyDisk::new(1);
    let engine = disk.open().unwrap();
    let mut batch = Batch::default();
    for (family, key, value) in rows {
        batch.put(*family, *key, *value);
    }
    engine.write(batch).unwrap();
    disk.configure(|faults| (faults.cold_percent, faults.read_delay) = (100, READ_DELAY));
    (disk, engine)
}

fn account_owning_claim(rows: &dyn View, claim: &str) -> Option<Bytes> {
    let owner = rows.get(Family::Claim, claim.as_bytes()).unwrap()?;
    rows.get(Family::Account, &owner).unwrap()
}

#[tokio::test(start_paused = true)]
async fn many_lookups_take_as_long_as_one() {
    let (_disk, engine) = disk_with_cold_cache(&[
        (Family::Claim, "a@x", "a"),
        (Family::Claim, "b@x", "b"),
        (Family::Account, "a", "Ann"),
        (Family::Account, "b", "Bob"),
    ]);
    let claims = ["b@x", "c@x", "a@x"];
    let mut readings = claims.map(|_| Reading::new(RowExpectation::Present));
    let began = Instant::now();
    let look_up = |at: usize, rows: Arc<dyn View>| account_owning_claim(&*rows, claims[at]);
    complete(&engine.view().into(), &mut readings, look_up)
        .await
        .unwrap();
    assert_eq!(began.elapsed(), READ_DELAY * 2);
    let found = readings.map(|mut reading| reading.take().unwrap());
    assert_eq!(found, [Some("Bob".into()), None, Some("Ann".into())]);
}

#[tokio::test(start_paused = true)]
async fn other_spellings_of_a_likely_row_are_not_fetched() {
    let (_disk, engine) = disk_with_cold_cache(&[(Family::Account, "a", "1"), (Family::Account, "A", "22")]);
    let either = |_, rows: Arc<dyn View>| {
        let get = |key: &[u8]| rows.get(Family::Account, key).unwrap();
        get(b"a").or_else(|| get(b"A"))
    };
    for (likely, bytes) in [(RowExpectation::Present, 1), (RowExpectation::Absent, 3)] {
        let mut readings = [Reading::new(likely)];
        complete(&engine.view().into(), &mut readings, either)
            .await
            .unwrap();
        assert_eq!(readings[0].take(), Some(Some("1".into())));
        assert_eq!(readings[0].bytes(), bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_is_carried_over_only_to_the_same_rows() {
    let (disk, engine) = disk_with_cold_cache(&[(Family::Claim, "a@x", "a"), (Family::Account, "a", "Ann")]);
    let runs = AtomicUsize::new(0);
    let look_up = |rows: Arc<dyn View>| {
        runs.fetch_add(1, Ordering::Relaxed);
        account_owning_claim(&*rows, "a@x")
    };
    let mut readings = [Reading::new(RowExpectation::Present)];
    let first = engine.view().into();
    complete(&first, &mut readings, |_, rows| look_up(rows))
        .await
        .unwrap();
    assert_eq!(runs.load(Ordering::Relaxed), 3);

    // The rows are not in memory, so the earlier result is reused only after a disk read has shown
    // that they are unchanged.
    let same: Arc<dyn View> = engine.view().into();
    readings[0].move_to(&*same).unwrap();
    assert_eq!(readings[0].take(), None);
    complete(&same, &mut readings, |_, rows| look_up(rows))
        .await
        .unwrap();
    assert_eq!(runs.load(Ordering::Relaxed), 3);

    let mut rename = Batch::default();
    rename.put(Family::Account, "a", "Anna");
    engine.write(rename).unwrap();
    disk.configure(|faults| faults.cold_percent = 0);
    let renamed: Arc<dyn View> = engine.view().into();
    readings[0].move_to(&*renamed).unwrap();
    readings[0].compute(&renamed, look_up);
    assert_eq!(readings[0].take(), Some(Some("Anna".into())));
}
