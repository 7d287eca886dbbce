//! Tests of nodes in one process: real sockets on loopback, engines in memory.
//!
//! They are one program, because each program would compile and link the same generic code again.
//! Tests that wait or have deadlines run in simulated time, which `common/time.rs` describes.

#![cfg(not(madsim))]
#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod access;
mod addresses;
mod background;
mod backup_alarm;
mod batched_calls;
mod batches;
mod changes;
mod clocks;
mod cluster;
mod common;
mod credentials;
mod detours;
mod failures;
mod fitness;
mod floor;
mod founding;
mod health;
mod http;
mod identifier_life;
mod identifiers;
mod items;
mod lifecycle;
mod open_files;
mod operations;
mod point_reads;
mod privacy;
mod progress;
mod realms;
mod search;
mod sequencer;
mod slow_disk;
mod streams;
mod tls;
mod traces;
mod transport;
mod upkeep;
