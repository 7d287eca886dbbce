//! Runs whole Holdfast clusters inside madsim: the production `node::start` on the fault-injecting
//! engine and the production client, with simulated time and network. Everything depends on one
//! seed.
//!
//! `cluster` starts, kills and restarts nodes, whose disks survive that. `workload` contains what
//! clients do, and `faults` what goes wrong. `one_run` combines them and calls the judges. `trace`
//! records events in an order and with times that depend only on the seed. The `holdfast-sim`
//! program runs one seed per process, because some sources of order (wake-up counters) are
//! process-wide.
//!
//! `life` is another kind of run, in which the same people outlive several clusters.
//!
//! `config` describes a run, `history` contains what clients saw, `judges` check whether that is
//! correct, and `runner` starts many runs and adds up their results. Modules that need no simulator
//! are also compiled and tested in a normal build. The others exist only in a simulation (`--cfg
//! madsim`).
#![forbid(unsafe_code)]

pub mod config;
pub mod history;
pub mod judges;
pub mod planted;
pub mod report;
pub mod runner;
mod stopwatch;
pub mod summary;

#[cfg(madsim)]
mod backups;
#[cfg(madsim)]
pub mod cluster;
#[cfg(madsim)]
pub mod command_line;
#[cfg(madsim)]
pub mod draw;
#[cfg(madsim)]
pub mod end_state;
#[cfg(madsim)]
pub mod fail_stop;
#[cfg(madsim)]
pub mod faults;
#[cfg(madsim)]
mod index_rows;
#[cfg(madsim)]
mod item_rows;
#[cfg(madsim)]
mod life;
#[cfg(madsim)]
mod message_log;
#[cfg(madsim)]
pub mod monitor;
#[cfg(madsim)]
pub mod one_run;
#[cfg(madsim)]
mod privacy;
#[cfg(madsim)]
mod run_end;
#[cfg(madsim)]
mod suspects;
#[cfg(madsim)]
pub mod trace;
#[cfg(madsim)]
pub mod workload;
