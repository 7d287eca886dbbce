//! Building blocks for all higher layers of a node. None of them depends on the node's state.
//!
//! A call has a `deadline`, a `trace` with `stages` and `spans`, and may end in a `failure`.
//! `admission` limits how many calls run at once. `disk` and `clock` guard against a full disk and
//! a wrong clock. `lifecycle` has the phase of the node, and `alarms` the conditions that need an
//! operator. `budget` throttles background work in favour of requests. `host` has the cores and
//! threads. `config` has the settings, and `transport` the sockets, TLS and HTTP.
#![forbid(unsafe_code)]

pub mod admission;
pub mod alarms;
pub mod budget;
pub mod clock;
pub mod config;
pub mod deadline;
pub mod disk;
pub mod failure;
pub mod host;
pub mod lifecycle;
pub mod metric_definitions;
pub mod random;
pub mod spans;
pub mod stages;
pub mod steady_time;
pub mod trace;
pub mod transport;
