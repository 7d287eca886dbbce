//! The RocksDB engine passes the contract suite for all engines.

use holdfast_storage_testing::contract;

use crate::support::subject::Stores;

#[tokio::test]
async fn passes_the_contract_suite() {
    contract::run_all(&Stores::default()).await;
}
