//! A Holdfast node: consensus, storage and account rules behind gRPC services.
//!
//! [`start`] takes a [`Config`], an engine and a clock, and returns a [`NodeHandle`]. Production
//! and simulation use the same function.
//!
//! The modules are layers. Each imports only those before it in this list: `config`, `base`,
//! `transport`, `node`, `shard`, `write`, `calls`, `members`, `streams`, `duties`, `observe`,
//! `services`, `start`. Each begins with a description, and ARCHITECTURE.md has an overview.
#![forbid(unsafe_code)]
#![cfg_attr(
    madsim,
    allow(dead_code, reason = "a simulation has no TLS, HTTP or exporters")
)]

mod base;
mod calls;
pub mod config;
mod duties;
mod members;
mod metric_definitions;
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
