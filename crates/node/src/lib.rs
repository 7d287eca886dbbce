//! A Holdfast node: consensus, storage and account rules behind gRPC services.
//!
//! [`start`] takes a [`Config`], an engine and a clock, and returns a [`NodeHandle`]. Production
//! and simulation use the same function.
//!
//! The folders are layers. Each imports only those above it in this table, and each function takes
//! the lowest part that has what it needs. So a function that gets a `Shard` cannot write.
//!
//! | module | job | its state |
//! |---|---|---|
//! | `config` | the settings | |
//! | `base` | deadlines, failures, permits, guards, traces | |
//! | `transport` | sockets, TLS, HTTP; all that differs in a simulation | |
//! | `node` | the process and its machine | `Node` |
//! | `shard` | reads of this node's replica | `Shard` |
//! | `write` | the leader's way into the log | `Writer` |
//! | `calls` | access, audit, and the way to the leader | `Calls` |
//! | `members` | joining, changes of members, comparing replicas | `Members` |
//! | `streams` | imports, exports, the change feed | `Streams` |
//! | `duties` | expiry, indexes, backups, scrubbing | `Backups` |
//! | `observe` | alarms, gauges, health, status | `Observer` |
//! | `services` | the gRPC handlers | `Service` |
//! | `start` | builds all that, and stops it | |
#![forbid(unsafe_code)]

mod base;
mod calls;
pub mod config;
mod duties;
mod members;
mod node;
mod observe;
mod services;
mod shard;
mod start;
mod start_error;
mod streams;
mod transport;
mod write;

pub use base::clock::SystemClock;
pub use config::{Config, ConfigProblem};
pub use duties::backups::backup_warning;
pub use duties::certificates::{certificate_warnings, check_certificates};
pub use holdfast_machine::FEATURE_LEVEL;
pub use members::rebuilding::DamagedData;
pub use start::{NodeHandle, start};
pub use start_error::StartError;
