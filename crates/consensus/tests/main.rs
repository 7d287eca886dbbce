//! Tests of Raft groups on real sockets, with disks in memory. `simulated.rs` has those that run in
//! the simulator.
//!
//! They are one program, because each program would compile and link the same generic code again.

#![cfg(not(madsim))]
#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod backups;
mod cleaning;
mod cluster;
mod one_node;
mod recovery;
mod snapshots;
mod support;
mod traces;
