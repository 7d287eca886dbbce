//! All migrations of data that earlier releases stored.
//!
//! A raised feature level does not mean migrated data. The leader runs the first three through the
//! log while the cluster serves, and each stores that it is done. They never run locally at the
//! start, because replicas stop at different indexes and compare their digests.
//!
//! | module | data from before | until it is done |
//! |---|---|---|
//! | [`passkeys`] | feature level 3 | a lookup by passkey may fail with INDEX_NOT_READY |
//! | [`usage`] | feature level 3 | a realm's usage lacks the older accounts |
//! | `ledger` | feature level 4 | the erasure ledger lacks older purges, deletions and holds |
//! | [`staged_snapshot`] | release 0.3.0 | the node does not start Raft |
//!
//! Records that only lack newer fields need no migration. Their decoders supply the defaults.

mod ledger;
pub mod passkeys;
pub mod staged_snapshot;
pub mod usage;
