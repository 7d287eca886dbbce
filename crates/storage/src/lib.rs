//! Storage: converts typed rows to keys and bytes, and defines the interface to the disk.
//!
//! [`engine`] is that interface: an ordered key-value store with one write-ahead log. [`schema`]
//! defines the key and the record of each typed row. [`overlay`] collects the writes of applied
//! commands, until they are written to the engine as one batch. [`proposed`] shows the leader rows
//! that it has proposed and not applied yet. [`reading`] runs computations on rows without blocking
//! on the disk. [`command`] is the stored form of the commands in the Raft log. [`staging`] loads
//! rows in bulk, and [`rewriting`] removes deleted rows from the files.
//!
//! `holdfast-storage-testing` has an engine that injects faults, and the test suite that every
//! engine must pass.
//!
//! This crate awaits only engines, and does not depend on RocksDB, openraft or a file system.
#![forbid(unsafe_code)]

pub mod command;
pub mod engine;
pub mod kept;
#[cfg(test)]
mod memory_store;
pub mod overlay;
pub mod proposed;
mod proto;
pub mod reading;
pub mod rewriting;
pub mod schema;
pub mod staging;
