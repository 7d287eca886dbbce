//! The requirements on [`TableStaging`](holdfast_storage::staging::TableStaging).

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdfast_types::Family;

use super::Subject;
use super::requirements::{pairs, put, rows, write};
use holdfast_storage::engine::{Engine, EngineError, Row};

const STAGING_EXPECT_MESSAGE: &str = "a healthy engine stages and ingests";

/// Loads rows through staged tables, one for each family that has rows.
pub async fn ingest_rows(engine: &dyn Engine, rows: Vec<(Family, Vec<Row>)>) -> Result<(), EngineError> {
    let staging = engine.staging();
    staging.discard(0).await?;
    let tables = rows.into_iter().filter(|(_, rows)| !rows.is_empty());
    for (number, (family, rows)) in (0..).zip(tables) {
        staging.stage(number, family, rows, Bytes::new()).await?;
    }
    staging.ingest(&staging.staged().await?).await
}

/// Ends the process, and cuts the power too if the store supports that.
async fn crash_or_reopen<S: Subject>(subject: &mut S) {
    if !subject.crash().await {
        subject.reopen().await;
    }
}

/// Staged tables survive a crash with their metadata, until they are discarded. No view shows them.
pub async fn staged_tables_are_durable_and_unseen<S: Subject>(mut subject: S) {
    let staged = async |subject: &S| -> Vec<(u64, Family, Bytes)> {
        let tables = subject
            .engine()
            .staging()
            .staged()
            .await
            .expect(STAGING_EXPECT_MESSAGE);
        assert!(tables.iter().all(|table| table.disk_bytes > 0));
        let tables = tables.into_iter();
        tables
            .map(|table| (table.number, table.family, table.note))
            .collect()
    };
    let tables = [
        (0, Family::Account, Bytes::from("first")),
        (2, Family::Account, Bytes::new()),
        (10, Family::Claim, Bytes::from("last")),
    ];
    for (number, family, note) in tables.iter().rev().cloned() {
        let (engine, rows) = (subject.engine(), pairs(&[("k", "v")]));
        let staging = engine.staging();
        staging
            .stage(number, family, rows, note)
            .await
            .expect(STAGING_EXPECT_MESSAGE);
    }
    crash_or_reopen(&mut subject).await;
    assert_eq!(staged(&subject).await, tables);
    assert_eq!(rows(&*subject.engine().view(), Family::Account), []);

    subject
        .engine()
        .staging()
        .discard(2)
        .await
        .expect(STAGING_EXPECT_MESSAGE);
    crash_or_reopen(&mut subject).await;
    assert_eq!(staged(&subject).await, tables[..1]);
}

/// Clearing a family is durable, and changes neither other families nor earlier views.
pub async fn clearing_spares_earlier_views<S: Subject>(mut subject: S) {
    let engine = subject.engine();
    let claims = pairs(&[("x", "1")]);
    let loaded = ingest_rows(&*engine, vec![(Family::Claim, claims.clone())]);
    loaded.await.expect(STAGING_EXPECT_MESSAGE);
    write(&*engine, put("a", "flushed"));
    engine.flush().await.expect(STAGING_EXPECT_MESSAGE);
    write(&*engine, put("b", "not synced"));
    let before = engine.view();
    for family in [Family::Account, Family::Due] {
        engine
            .staging()
            .clear(family)
            .await
            .expect(STAGING_EXPECT_MESSAGE);
    }
    assert_eq!(rows(&*engine.view(), Family::Account), []);
    let loaded = ingest_rows(&*engine, vec![(Family::Due, claims.clone())]);
    loaded.await.expect(STAGING_EXPECT_MESSAGE);
    assert_eq!(rows(&*before, Family::Due), [], "the family was empty");
    write(&*engine, put("c", "later"));
    engine.sync().await.expect(STAGING_EXPECT_MESSAGE);
    let old = pairs(&[("a", "flushed"), ("b", "not synced")]);
    assert_eq!(rows(&*before, Family::Account), old);
    let read = before.get(Family::Account, b"a").expect(STAGING_EXPECT_MESSAGE);
    assert_eq!(read.as_deref(), Some(&b"flushed"[..]));

    drop((engine, before));
    crash_or_reopen(&mut subject).await;
    let view = subject.engine().view();
    assert_eq!(rows(&*view, Family::Account), pairs(&[("c", "later")]));
    assert_eq!(rows(&*view, Family::Claim), claims);
}

/// The consensus layer may flush at any time, even while a snapshot is being installed.
pub async fn a_flush_may_meet_a_clear<S: Subject>(subject: S) {
    let (engine, is_done) = (subject.engine(), AtomicBool::new(false));
    let clear = async {
        for _ in 0..3 {
            write(&*engine, put("a", "1"));
            engine
                .staging()
                .clear(Family::Account)
                .await
                .expect(STAGING_EXPECT_MESSAGE);
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let flush = async {
        while !is_done.load(Ordering::Relaxed) {
            engine.flush().await.expect(STAGING_EXPECT_MESSAGE);
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(clear, flush);
    assert_eq!(rows(&*engine.view(), Family::Account), []);
}

/// A snapshot install can be retried from the same tables after a crash. Its rows outlive the
/// tables.
pub async fn an_install_can_be_repeated<S: Subject>(mut subject: S) {
    let new = pairs(&[("b", "new"), ("c", "new")]);
    for (number, row) in (0..).zip(&new) {
        let (engine, rows) = (subject.engine(), vec![row.clone()]);
        let staged = engine
            .staging()
            .stage(number, Family::Account, rows, Bytes::new());
        staged.await.expect(STAGING_EXPECT_MESSAGE);
    }
    for ingested in [1, 2, 2] {
        let engine = subject.engine();
        write(&*engine, put("a", "old"));
        write(&*engine, put("b", "old"));
        let staging = engine.staging();
        let tables = staging.staged().await.expect(STAGING_EXPECT_MESSAGE);
        staging
            .clear(Family::Account)
            .await
            .expect(STAGING_EXPECT_MESSAGE);
        staging
            .ingest(&tables[..ingested])
            .await
            .expect(STAGING_EXPECT_MESSAGE);
        drop(engine);
        crash_or_reopen(&mut subject).await;
        assert_eq!(rows(&*subject.engine().view(), Family::Account), new[..ingested]);
    }
    subject
        .engine()
        .staging()
        .discard(0)
        .await
        .expect(STAGING_EXPECT_MESSAGE);
    crash_or_reopen(&mut subject).await;
    assert_eq!(rows(&*subject.engine().view(), Family::Account), new);
}
