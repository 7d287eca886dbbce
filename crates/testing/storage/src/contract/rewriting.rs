//! The requirements on [erasure compaction](holdfast_storage::rewriting).

use std::time::Duration;

use bytes::Bytes;
use holdfast_types::Family;

use super::Subject;
use super::requirements::{get, pairs, put, rows, write};
use super::staging::ingest_rows;
use holdfast_storage::engine::Batch;
use holdfast_storage::rewriting::{CompactionBlocker, ErasureCompactionPass, Progress};

/// The prefix of the texts that these tests search for.
pub const PERSONAL_DATA_PREFIX: &str = "personal-";

/// Runs the compaction's steps until it is complete or blocked indefinitely. Returns what blocks
/// it, or `None` if it is complete.
pub async fn run(pass: &mut ErasureCompactionPass) -> Option<CompactionBlocker> {
    let mut done_before = 0;
    for _ in 0..3_000 {
        match pass.step().await.expect("a healthy engine takes a step")? {
            Progress::Rewriting {
                done_bytes,
                total_bytes,
            } => {
                assert!((done_before..=total_bytes).contains(&done_bytes));
                done_before = done_bytes;
            }
            Progress::Waiting(CompactionBlocker::ObsoleteFiles) => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            Progress::Waiting(obstacle) => return Some(obstacle),
        }
    }
    panic!("the erasure compaction does not end");
}

/// An erasure compaction removes a row however it was deleted or replaced, and keeps all others.
pub async fn a_pass_removes_what_is_gone<S: Subject>(mut subject: S) {
    let engine = subject.engine();
    let ingested = vec![(Bytes::from("key"), Bytes::from("personal-ingested"))];
    let loaded = ingest_rows(&*engine, vec![(Family::Audit, ingested)]).await;
    loaded.expect("a healthy engine ingests");
    engine.staging().discard(0).await.expect("they are deleted");
    let mut batch = put("a", "personal-replaced");
    batch.put(Family::Account, "b", "personal-alive");
    batch.put(Family::Search, "personal-key", "");
    batch.put(Family::Change, "c", "personal-in-a-range");
    batch.put(Family::Due, "d", "personal-cleared");
    write(&*engine, batch);
    engine.flush().await.expect("a healthy engine flushes");
    engine.staging().clear(Family::Due).await.expect("it is cleared");
    write(&*engine, put("e", "personal-never-flushed"));
    let mut batch = put("a", "new");
    batch.delete(Family::Account, "e");
    batch.delete(Family::Audit, "key");
    batch.delete(Family::Search, "personal-key");
    batch.delete(Family::Claim, "personal-never-stored");
    batch.delete_range(Family::Change, "a", "personal-bound");
    write(&*engine, batch);

    let gone = [
        "ingested",
        "replaced",
        "key",
        "in-a-range",
        "never-flushed",
        "never-stored",
        "bound",
    ];
    for text in gone {
        assert!(
            subject.has_text(&format!("{PERSONAL_DATA_PREFIX}{text}")),
            "{text} before"
        );
    }
    assert_eq!(
        run(&mut ErasureCompactionPass::begin(engine).expect("it begins")).await,
        None
    );
    for _ in 0..2 {
        for text in gone.iter().chain(&["cleared"]) {
            assert!(
                !subject.has_text(&format!("{PERSONAL_DATA_PREFIX}{text}")),
                "{text} after"
            );
        }
        assert!(subject.has_text("personal-alive"));
        let expected = pairs(&[("a", "new"), ("b", "personal-alive")]);
        assert_eq!(rows(&*subject.engine().view(), Family::Account), expected);
        subject.crash().await;
    }
}

/// An erasure compaction waits while any earlier view or copy still holds a deleted row, and leaves
/// that copy readable. Views that are taken later do not delay it.
pub async fn a_pass_waits_for_earlier_copies<S: Subject>(subject: S) {
    let engine = subject.engine();
    let (kept, staging) = (engine.kept_views(), engine.staging());
    write(&*engine, put("a", "personal-text"));
    let view = engine.view();
    let monday = kept.keep("monday").await.expect("it is kept");
    let table = vec![(Bytes::from("a"), Bytes::from("personal-text"))];
    let staged = staging.stage(0, Family::Account, table, Bytes::new()).await;
    staged.expect("it is staged");
    let mut batch = Batch::default();
    batch.delete(Family::Account, "a");
    write(&*engine, batch);

    let mut pass = ErasureCompactionPass::begin(engine.clone()).expect("it begins");
    let _later = engine.view();
    assert_eq!(run(&mut pass).await, Some(CompactionBlocker::OpenView));
    assert!(get(&*view, "a").is_some());
    drop(view);
    assert_eq!(
        run(&mut pass).await,
        Some(CompactionBlocker::KeptView("monday".into()))
    );
    assert!(get(&*monday, "a").is_some());
    kept.release("monday").await.expect("it is released");
    assert_eq!(run(&mut pass).await, Some(CompactionBlocker::StagedTables));
    assert!(subject.has_text("personal-text"));
    let _tuesday = kept.keep("tuesday").await.expect("it is kept");
    staging.discard(0).await.expect("they are deleted");
    assert_eq!(run(&mut pass).await, None);
    assert!(!subject.has_text("personal-text"));
}

/// A kept view that is created during an erasure compaction pins files that are not rewritten yet.
pub async fn a_pass_waits_for_a_view_that_is_kept_during_it<S: Subject>(subject: S) {
    let engine = subject.engine();
    write(&*engine, put("a", "personal-text"));
    engine.flush().await.expect("a healthy engine flushes");
    write(&*engine, put("a", "new"));
    let mut pass = ErasureCompactionPass::begin(engine.clone()).expect("it begins");
    drop(engine.kept_views().keep("monday").await.expect("it is kept"));
    assert_eq!(
        run(&mut pass).await,
        Some(CompactionBlocker::KeptView("monday".into()))
    );
    assert!(subject.has_text("personal-text"));
    let released = engine.kept_views().release("monday").await;
    released.expect("it is released");
    assert_eq!(run(&mut pass).await, None);
    assert!(!subject.has_text("personal-text"));
}
