//! A Holdfast node: consensus, storage and account rules behind gRPC services.
//!
//! [`start`] takes a [`Config`], an engine and a clock, and returns a [`NodeHandle`]. Production
//! and simulation use the same function.
//!
//! This crate only assembles the layers. Each of them is a crate `holdfast-node-…`, and
//! ARCHITECTURE.md has an overview.
#![forbid(unsafe_code)]

mod start;

pub use holdfast_machine::FEATURE_LEVEL;
pub use holdfast_node_base::clock::SystemClock;
pub use holdfast_node_base::config::{self, Config, ConfigProblem};
pub use holdfast_node_base::transport::start_error::StartError;
pub use holdfast_node_calls::members::rebuilding::DamagedData;
pub use holdfast_node_duties::backups::backup_warning;
pub use holdfast_node_duties::certificates::{certificate_warnings, check_certificates};
pub use start::{NodeHandle, start};
