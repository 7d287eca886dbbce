//! Implements the [`Engine`](holdfast_storage::engine::Engine) interface with RocksDB. No other
//! crate links RocksDB.
//!
//! A data directory belongs to one node, and one process at a time:
//!
//! ```text
//! LOCK      exclusive lock, and the id of the process that holds it          layout.rs
//! FORMAT    version of this layout                                           layout.rs
//! DAMAGED   exists only once a process has found damage, and says what it    failure_state.rs
//!           found; no process opens the directory after that
//! synced    the synced-through mark: how far the log was durable             sync_mark.rs
//! ballast   reserved space, given up when the disk is full                   ballast.rs
//! staged/   the tables of a snapshot or a restore, until it is complete      staged_tables.rs
//! ingest/   the table that RocksDB is ingesting; emptied after opening       bulk_operations.rs
//! db/       RocksDB's own files, one column family per `types::Family`       tuning.rs
//! kept/     views that outlive the process: hard links to the files in db/   kept.rs
//! REBUILT   exists only if the node began again after damage: its new id     set_aside.rs
//! damaged/  the data that was damaged then, until an operator deletes it     set_aside.rs
//! ```
//!
//! A write is one unsynced RocksDB batch. Durability is a separate step: [`sync`](RocksEngine) runs
//! on its own thread (`syncer.rs`), raises the synced-through mark, and then answers all callers
//! that were waiting when it began. Views are RocksDB snapshots that own their database
//! (`view.rs`). Erasure compaction removes deleted rows from the files (`rewriting`).
//!
//! Every failure that casts doubt on the disk or its contents is *terminal*: the engine's
//! `FailureState` keeps the first one, and every later call fails with `Stopped`. Nothing is
//! retried. Damage is also recorded in the directory, and the next process refuses to open it.
//!
//! RocksDB finds damage in table files by their checksums. Damage in the middle of the log only
//! makes RocksDB's recovery stop early, without an error. The synced-through mark reveals this, and
//! then the engine refuses to open. If a log file ends cleanly but too early, RocksDB continues
//! with the next one. `wal_gap.rs` looks for such gaps before RocksDB opens the store, and drops
//! everything after them.

mod ballast;
mod blocking;
mod bulk_operations;
mod database;
mod diagnosis;
mod engine;
mod erasure;
mod errors;
mod failure_state;
mod families;
mod file_system;
mod housekeeping;
mod kept;
mod layout;
mod memory;
mod metric_definitions;
mod open_files;
mod open_tables;
mod page_cache;
mod rewriting;
mod scan;
mod scrub;
#[doc(hidden)]
pub mod search;
mod set_aside;
mod staged_tables;
mod sync_mark;
mod syncer;
mod tuning;
mod unfinished_blobs;
mod usage;
mod view;
mod wal;
mod wal_gap;
mod write;

pub use engine::{OpenOptions, RocksEngine};
pub use metric_definitions::describe_metrics;
pub use set_aside::{QuarantinedData, strip_replacement_advice};
