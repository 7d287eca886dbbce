//! Tests of the RocksDB engine on real files, also with failing disks and killed processes.
//!
//! They are one program, because each program would compile and link the same generic code again.

#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod cold_reads;
mod contract;
mod damage;
mod differential;
mod engine;
#[cfg(target_os = "linux")]
mod failing_disk;
mod full_disk;
#[cfg(target_os = "linux")]
mod killed;
mod openraft_suite;
mod power_loss;
mod support;
mod wal_gaps;
