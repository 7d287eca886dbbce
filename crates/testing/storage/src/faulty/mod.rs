//! The fault-injecting engine, for simulations and for tests that need a disk to fail.
//!
//! A [`FaultyDisk`] represents the hardware. It outlives the nodes whose engines are opened on it,
//! has [`Faults`], and loses unsynced data when its power is cut. A node uses it through a
//! [`FaultyEngine`]. Rows are stored in persistent trees, so a view costs a few reference counts,
//! regardless of the store's size.
//!
//! It is at least as harsh as a real disk:
//!
//! - [`FaultyDisk::crash`] keeps *any* prefix of the batches written since the last sync, and never
//!   part of a batch (a torn last record has a wrong checksum, so it counts as lost);
//! - [staged tables](holdfast_storage::staging) are ingested and discarded one after the other in
//!   random order, so a crash keeps any subset of them;
//! - after a failed sync the engine stops, and even a restart without power failure may lose
//!   unsynced data;
//! - [`FaultyDisk::flip_bit`] damages synced data. Every later open fails with
//!   [`EngineError::Damaged`];
//! - [`FaultyDisk::flip_bit_in`] damages one row. A read of that row fails with the same error.
//!   After such a read, every open fails until [`FaultyDisk::clear_damage_report`] is called;
//! - while writes are stopped, a write blocks its caller's thread, as in RocksDB. A simulation has
//!   only one thread, so it calls [`FaultyDisk::set_stall_callback`] to pause the caller instead;
//! - after [`FaultyDisk::retain_deleted_rows_containing`], deleted rows stay on the disk until an
//!   [erasure compaction](holdfast_storage::rewriting) removes them, and [`FaultyDisk::find`] finds
//!   them;
//! - dropping an engine writes and syncs nothing.
//!
//! Its random choices depend only on the seed, and its only clock is the runtime's. So the same
//! calls always produce the same disk.
//!
//! [`EngineError::Damaged`]: holdfast_storage::engine::EngineError::Damaged

mod disk;
mod engine;
mod image;
mod kept;
mod remnants;
mod rewriting;
mod slow_reads;
mod staging;
#[cfg(test)]
mod tests;

pub use disk::{Faults, FaultyDisk};
pub use engine::FaultyEngine;
