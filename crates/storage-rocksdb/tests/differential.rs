//! Plays the same random history on RocksDB and on the fault-injecting engine. Both must return the
//! same results.
//!
//! Simulated nodes run on the fault-injecting engine and real ones on RocksDB, so a node must not
//! be able to tell them apart. A history that fails is shrunk and shown.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use holdfast_storage::engine::{Engine, EngineError};
use holdfast_storage_testing::contract::differential::{self, Turn};
use holdfast_storage_testing::contract::{Factory, Subject};
use holdfast_storage_testing::faulty::{FaultyDisk, FaultyEngine};
use holdfast_types::SplitMix64;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::subject::Stores;

/// A store on the simulated disk.
struct SimulatedStore {
    disk: FaultyDisk,
    engine: Arc<FaultyEngine>,
    checkpoints: AtomicU64,
}

impl SimulatedStore {
    fn new() -> Self {
        let disk = FaultyDisk::new(0);
        Self {
            engine: Arc::new(disk.open().unwrap()),
            disk,
            checkpoints: AtomicU64::new(0),
        }
    }
}

#[async_trait]
impl Subject for SimulatedStore {
    fn engine(&self) -> Arc<dyn Engine> {
        self.engine.clone()
    }

    async fn try_reopen(&mut self) -> Result<(), EngineError> {
        self.engine = Arc::new(self.disk.open()?);
        Ok(())
    }

    fn has_text(&self, text: &str) -> bool {
        self.disk.find(text.as_bytes()).is_some()
    }

    async fn crash(&mut self) -> bool {
        self.disk.crash();
        self.reopen().await;
        true
    }

    fn checkpoint_directory(&self) -> Option<PathBuf> {
        let number = self.checkpoints.fetch_add(1, Ordering::SeqCst);
        Some(format!("/checkpoint-{number}").into())
    }

    async fn open_checkpoint(&self, directory: &Path) -> Option<Arc<dyn Engine>> {
        let disk = self.disk.restore_checkpoint(directory, 0)?;
        Some(Arc::new(disk.open().unwrap()))
    }
}

/// Each turn is drawn from its own number, so a history can be shrunk by removing turns.
fn history() -> impl Strategy<Value = Vec<Turn>> {
    vec(any::<u64>().no_shrink(), 1..160).prop_map(|numbers| {
        let draw = |number| Turn::draw(&mut SplitMix64::new(number));
        numbers.into_iter().map(draw).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        failure_persistence: None,
        max_shrink_time: 60_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn reads_are_equal(turns in history()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut rocks = Stores::default().fresh().await;
            differential::play(&mut [&mut rocks, &mut SimulatedStore::new()], &turns, "side by side").await;
        });
    }
}
