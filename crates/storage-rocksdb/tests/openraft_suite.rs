//! The Raft log store and state machine pass openraft's own test suite on RocksDB, as they do on
//! the fault-injecting engine.

use std::sync::Arc;

use holdfast_consensus::testing::run_openraft_storage_suite;
use holdfast_storage::engine::Engine;

use crate::support::open;

#[test]
fn passes_openrafts_suite() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(run_openraft_storage_suite(|| async {
        let root = tempfile::tempdir().unwrap();
        let engine: Arc<dyn Engine> = Arc::new(open(root.path()).unwrap());
        (root, engine)
    }));
}
