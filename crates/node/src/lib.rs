//! A Holdfast node: consensus, storage and account rules behind gRPC services.
//!
//! [`start`] takes a [`Config`], an engine and a clock, and returns a [`NodeHandle`]. Production
//! and simulation use the same function. What exists in only one of them is in `transport`.
//!
//! A mutation: a service (`services`) validates the message. The `router` sends it to the leader,
//! and waits during elections. On the leader, `forward` receives it, and the `write_path` puts it
//! into the `queue` of the `sequencer`. This module evaluates the mutations that wait, one after
//! the other, and proposes them as one log entry. Once the entry is applied, they are acknowledged.
//!
//! Until an upgrade from the first release is final, the `write_path` evaluates and proposes each
//! mutation separately. Those of the same records take turns (`latches`).
//!
//! A read: `reads` makes the local state as fresh as required, on any node. If a node lags too far
//! behind for that, the leader answers (`leader_reads`). `bulk_reads` reads for consumers of
//! changes, exports and backups, and lets requests go first.
//!
//! `joining` makes a node a member of its cluster, and `roster` remembers the ids of all members.
//! `spares` gives votes to learners without an operator, if the settings allow it, and `rebuilding`
//! brings back nodes that began again because their data was damaged.
//!
//! `feature_level` makes sure that all members can read what is written, also during an upgrade.
//!
//! `access` decides who may do what, and `audit` records who has done what.
//!
//! Other modules keep the node healthy: `admission` limits concurrent work, and `deadline` the
//! duration of calls. `disk` and `clock` guard against a full disk and a wrong clock, and
//! `certificates` against certificates that expire. `comparison` asks the other nodes about their
//! clocks, disks and states, `replicas` compares the states, and `scrubbing` looks for damaged
//! rows. `background` has the periodic duties, `backups` makes scheduled backups, `retention`
//! decides which changes are kept, and `watchers` knows who follows them. `lifecycle` drains and
//! stops the node, and `health` tells clients whether to use it.
//!
//! `telemetry`, `gauges` and `trace` provide metrics, and one trace id for all modules and nodes
//! that a call passes. `slow_requests` logs slow requests with their `stages`, and `spans` has what
//! a collector of traces gets about a request. `log_level` changes the log while the node runs.
//! `load` counts the calls of the last seconds, and `overview` collects what the console and
//! `holdfast top` show of all members.
#![forbid(unsafe_code)]

mod base;
mod calls;
pub mod config;
mod core;
mod duties;
mod members;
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
