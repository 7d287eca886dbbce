//! Reads of rows that are only in files, as after a start. They are not read like rows in memory.

use std::ops::Bound::Unbounded;

use bytes::Bytes;
use holdfast_storage::engine::{Batch, Direction, Engine, NonBlockingRead};
use holdfast_types::Family;
use tokio::runtime::Builder;

use crate::support::{key, open};

/// The value of row number `n`. Every third row is deleted, and every third one is empty.
fn value(n: u64) -> Option<Bytes> {
    match n % 3 {
        0 => None,
        1 => Some(Bytes::new()),
        _ => Some(vec![n as u8; 2_000].into()),
    }
}

#[test]
fn rows_are_read_from_several_tables() {
    const ROWS: u64 = 300;
    // On a multi-threaded runtime, a blocking read first moves the other tasks to another thread.
    for mut runtime in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let root = tempfile::tempdir().unwrap();
        runtime.build().unwrap().block_on(async {
            let engine = open(root.path()).unwrap();
            for later in [false, true] {
                let mut batch = Batch::default();
                for n in 0..ROWS {
                    match value(n) {
                        Some(value) if later => batch.put(Family::Account, key(n), value),
                        None if later => batch.delete(Family::Account, key(n)),
                        _ => batch.put(Family::Account, key(n), "replaced later"),
                    }
                }
                engine.write(batch).unwrap();
                engine.flush().await.unwrap();
            }
            drop(engine);

            let keys: Vec<Bytes> = (0..ROWS + 10).map(key).collect();
            let expected: Vec<_> = (0..ROWS + 10).map(|n| value(n).filter(|_| n < ROWS)).collect();
            let engine = open(root.path()).unwrap();
            let together = engine.view().multi_get(
                Family::Account,
                &keys.iter().map(|key| &key[..]).collect::<Vec<_>>(),
            );
            assert_eq!(together.unwrap(), expected);
            drop(engine);

            let engine = open(root.path()).unwrap();
            let view = engine.view();
            let at_once = |n: usize| view.get_non_blocking(Family::Account, &keys[n]).unwrap();
            assert_eq!(at_once(2), NonBlockingRead::NeedsFile);
            let rows: Vec<_> = keys.iter().map(|key| (Family::Account, key.clone())).collect();
            assert_eq!(view.fetch(&rows).await.unwrap(), expected);
            assert_eq!(at_once(2), NonBlockingRead::Known(expected[2].clone()));
            drop((view, engine));

            let rows = keys.iter().cloned().zip(expected.clone());
            let mut rows: Vec<_> = rows.filter_map(|(key, value)| Some((key, value?))).collect();
            for direction in [Direction::Forward, Direction::Backward] {
                let engine = open(root.path()).unwrap();
                let view = engine.view();
                let scan = || view.scan(Family::Account, Unbounded, Unbounded, direction);
                // The second scan finds its first rows in memory.
                assert_eq!(scan().take(20).count(), 20);
                assert_eq!(scan().collect::<Result<Vec<_>, _>>().unwrap(), rows);
                rows.reverse();
            }

            let engine = open(root.path()).unwrap();
            let view = engine.view();
            for (key, expected) in keys.iter().zip(expected) {
                assert_eq!(view.get(Family::Account, key).unwrap(), expected, "{key:?}");
            }
        });
    }
}
