//! Runs openraft's test suite for log stores and state machines on any engine.

use std::future::Future;
use std::sync::Arc;

use holdfast_storage::engine::Engine;
use holdfast_types::ShardId;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use crate::apply::StateMachine;
use crate::fatal::FatalSink;
use crate::log::store::LogStore;
use crate::log::writer::LogWriter;
use crate::type_config::TypeConfig;

struct TestStoreBuilder<F>(F);

impl<F, Fut, G> StoreBuilder<TypeConfig, LogStore, StateMachine, G> for TestStoreBuilder<F>
where
    F: Fn() -> Fut + Send + Sync,
    Fut: Future<Output = (G, Arc<dyn Engine>)> + Send,
    G: Send + Sync,
{
    async fn build(&self) -> Result<(G, LogStore, StateMachine), StorageError<TypeConfig>> {
        let (guard, engine) = (self.0)().await;
        let shard = ShardId(0);
        let fatal = FatalSink::new();
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        // The log cache has size 0, so that every entry is read back from the engine.
        let log = LogStore::open(engine.clone(), writer, shard, 0).map_err(storage_read_error)?;
        let (machine, _) =
            StateMachine::open(engine, shard, log.clone(), 1 << 20, fatal).map_err(storage_read_error)?;
        Ok((guard, log, machine))
    }
}

fn storage_read_error(error: std::io::Error) -> StorageError<TypeConfig> {
    StorageError::from_io_error(openraft::ErrorSubject::Logs, openraft::ErrorVerb::Read, error)
}

/// Runs the whole suite. `engines` makes an empty engine for each test, and a guard, such as the
/// engine's directory, that is dropped after the engine.
///
/// # Panics
///
/// If the suite fails.
pub async fn run_openraft_storage_suite<F, Fut, G>(engines: F)
where
    F: Fn() -> Fut + Send + Sync,
    Fut: Future<Output = (G, Arc<dyn Engine>)> + Send,
    G: Send + Sync,
{
    Suite::test_all(TestStoreBuilder(engines))
        .await
        .expect("the suite reports nothing but failures");
}

#[cfg(test)]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    #[tokio::test]
    async fn passes_openrafts_suite_on_the_fault_injecting_engine() {
        run_openraft_storage_suite(|| async {
            let disk = FaultyDisk::new(1);
            let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
            (disk, engine)
        })
        .await;
    }
}
