//! Installs a snapshot whose rows are all in staged tables.
//!
//! 1. A synced `installing` mark says that the tables are complete, and how many there are.
//! 2. The families of the state are cleared, and the tables are ingested. This is not atomic.
//! 3. One synced batch sets the applied log id and the membership, and removes the mark.
//! 4. The staged tables are discarded.
//!
//! A node that finds the mark at the start repeats steps 2 to 4 before anything else runs.
//!
//! A mark without a number of tables belongs to a [`staged_snapshot`], whose rows are copied to
//! tables first.

use std::io;
use std::sync::Arc;

use holdfast_markers::{crash_point, planted};
use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_storage::schema::migrations::staged_snapshot;
use holdfast_types::{Family, ShardId};

use crate::disk::codec::{self, LegacyInstallMarker, SnapshotInstallMarker};
use crate::disk::keys;
use crate::log::writer::wait_for_stall_end;
use crate::snapshot::IncomingSnapshotProgress;
use crate::snapshot::staging::{self, Stager};

/// Records durably that the staged tables are a complete snapshot.
pub(crate) async fn write_install_marker(
    engine: &dyn Engine,
    shard: ShardId,
    mark: &SnapshotInstallMarker,
    progress: &IncomingSnapshotProgress,
) -> Result<(), EngineError> {
    crash_point!("install.staged").await;
    let mut batch = Batch::default();
    batch.put(
        Family::RaftMeta,
        keys::install_marker_key(shard),
        codec::encode(mark),
    );
    wait_for_stall_end(engine).await;
    engine.write(batch)?;
    crash_point!("install.mark-not-synced").await;
    engine.sync().await?;
    progress.count_step();
    crash_point!("install.marked").await;
    Ok(())
}

/// Completes an install if there is an `installing` mark. Returns whether there was one. When a
/// node starts, this must run before Raft, which would otherwise find half a state.
pub(crate) async fn finish_install(
    engine: &Arc<dyn Engine>,
    shard: ShardId,
    progress: &IncomingSnapshotProgress,
) -> io::Result<bool> {
    let stored = engine
        .view()
        .get(Family::RaftMeta, &keys::install_marker_key(shard));
    let mark = match stored.map_err(io::Error::other)? {
        None => None,
        Some(stored) => Some(match codec::decode::<LegacyInstallMarker>(&stored) {
            Ok(snapshot) => {
                let converted = convert_staged_rows(engine, shard, snapshot, progress).await;
                converted.map_err(io::Error::other)?
            }
            Err(_) => codec::decode(&stored).map_err(io::Error::other)?,
        }),
    };
    staged_snapshot::delete(&**engine, shard).map_err(io::Error::other)?;
    if let Some(mark) = &mark {
        let installed = install(&**engine, shard, mark, progress).await;
        installed.map_err(io::Error::other)?;
    }
    Ok(mark.is_some())
}

async fn install(
    engine: &dyn Engine,
    shard: ShardId,
    SnapshotInstallMarker { snapshot, tables }: &SnapshotInstallMarker,
    progress: &IncomingSnapshotProgress,
) -> Result<(), EngineError> {
    let mut done = Batch::default();
    if let Some(last) = &snapshot.last_log_id {
        done.put(Family::Meta, keys::last_applied_key(shard), codec::encode(last));
    }
    if !planted!("membership-lost-on-snapshot-install") {
        let membership = codec::encode(&snapshot.membership);
        done.put(Family::Meta, keys::membership_key(shard), membership);
    }
    done.delete(Family::RaftMeta, keys::install_marker_key(shard));

    let tables = staging::clear_state(engine, *tables, progress).await?;
    if planted!("half-an-install-accepted") {
        engine.write(done.clone())?;
        engine.sync().await?;
    }
    crash_point!("install.cleared").await;
    staging::ingest(engine, &tables, progress).await?;
    crash_point!("install.ingested").await;

    wait_for_stall_end(engine).await;
    engine.write(done)?;
    crash_point!("install.done-not-synced").await;
    engine.sync().await?;
    progress.count_step();
    engine.staging().discard(0).await?;
    tracing::info!(last_log_id = ?snapshot.last_log_id, "installed a snapshot");
    Ok(())
}

/// Copies a [`staged_snapshot`] into table files, and rewrites the install marker in the current
/// format.
async fn convert_staged_rows(
    engine: &Arc<dyn Engine>,
    shard: ShardId,
    snapshot: LegacyInstallMarker,
    progress: &IncomingSnapshotProgress,
) -> Result<SnapshotInstallMarker, EngineError> {
    engine.staging().discard(0).await?;
    let mut stager = Stager::resume(engine.clone(), "an earlier release").await?;
    let view = engine.view();
    for row in staged_snapshot::rows(&*view, shard) {
        let (family, row) = row?;
        stager.add(family, vec![row]).await?;
    }
    let tables = stager.finish().await?;
    let converted = SnapshotInstallMarker { snapshot, tables };
    write_install_marker(&**engine, shard, &converted, progress).await?;
    Ok(converted)
}

#[cfg(all(test, not(madsim)))]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::ops::Bound;
    use std::time::Duration;

    use bytes::Bytes;
    use holdfast_storage::engine::{Direction, Row};
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;
    use crate::type_config::{StoredMembership, log_id};

    const SHARD: ShardId = ShardId(0);
    const FAMILIES: [Family; 3] = [Family::Account, Family::Claim, Family::Meta];

    fn open(disk: &FaultyDisk) -> Arc<dyn Engine> {
        Arc::new(disk.open().unwrap())
    }

    fn rows(engine: &dyn Engine) -> Vec<(Family, Row)> {
        let view = engine.view();
        let mut all = Vec::new();
        for family in Family::STATE.into_iter().chain([Family::RaftMeta]) {
            for row in view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                all.push((family, row.unwrap()));
            }
        }
        all
    }

    /// A row as releases up to 0.2.0 staged it.
    fn stage_legacy_row(batch: &mut Batch, family: Family, (key, value): Row) {
        let key = [b"\0\0\0\0s", &[family as u8][..], &key].concat();
        batch.put(Family::RaftMeta, key, value);
    }

    /// Stages a snapshot of 3 families over a state that has other rows, and marks it.
    async fn stage_snapshot(engine: &Arc<dyn Engine>, is_of_earlier_release: bool) {
        let mut batch = Batch::default();
        for n in 0..20_u8 {
            batch.put(Family::Account, vec![n], vec![0]);
            batch.put(Family::Due, vec![n], vec![0]);
        }
        let new = || (10..30_u8).map(|n| (Bytes::from(vec![n]), Bytes::from(vec![1])));
        if is_of_earlier_release {
            for family in FAMILIES {
                new().for_each(|row| stage_legacy_row(&mut batch, family, row));
            }
            batch.put(Family::RaftMeta, &b"\0\0\0\0i"[..], vec![1, 1, 2, 7, 0, 0, 0]);
            engine.write(batch).unwrap();
            engine.sync().await.unwrap();
            return;
        }
        engine.write(batch).unwrap();
        let mut stager = Stager::resume(engine.clone(), "test").await.unwrap();
        for family in FAMILIES {
            stager.add(family, new().collect()).await.unwrap();
        }
        let marked = SnapshotInstallMarker {
            snapshot: LegacyInstallMarker {
                last_log_id: Some(log_id(2, 7)),
                membership: StoredMembership::default(),
            },
            tables: stager.finish().await.unwrap(),
        };
        write_install_marker(&**engine, SHARD, &marked, &IncomingSnapshotProgress::default())
            .await
            .unwrap();
    }

    async fn finish(engine: &Arc<dyn Engine>) -> io::Result<bool> {
        super::finish_install(engine, SHARD, &IncomingSnapshotProgress::default()).await
    }

    #[tokio::test(start_paused = true)]
    async fn an_install_interrupted_anywhere_is_finished_at_the_next_start() {
        let expected = {
            let engine = open(&FaultyDisk::new(0));
            stage_snapshot(&engine, false).await;
            finish(&engine).await.unwrap();
            assert_eq!(engine.staging().staged().await.unwrap(), []);
            rows(&*engine)
        };
        assert_eq!(
            expected.len(),
            3 * 20 + 2,
            "the snapshot, the applied id and the membership, nothing else"
        );

        for seed in 0..120 {
            let disk = FaultyDisk::new(seed);
            let engine = open(&disk);
            stage_snapshot(&engine, seed % 2 == 0).await;
            disk.configure(|faults| faults.sync_delay = Duration::from_millis(8));
            // The install may end before the crash.
            drop(tokio::time::timeout(Duration::from_millis(seed), finish(&engine)).await);
            disk.crash();
            let engine = open(&disk);
            finish(&engine).await.unwrap();
            assert_eq!(rows(&*engine), expected, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn staged_rows_without_a_mark_are_thrown_away() {
        let engine = open(&FaultyDisk::new(0));
        let mut batch = Batch::default();
        stage_legacy_row(&mut batch, Family::Account, ("k".into(), "v".into()));
        engine.write(batch).unwrap();
        finish(&engine).await.unwrap();
        assert_eq!(rows(&*engine), []);
    }
}
