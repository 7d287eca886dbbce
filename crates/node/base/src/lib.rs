//! The small parts that all higher layers use. None of them knows the node that it belongs to.
//!
//! A call has a `deadline`, a `trace` with `stages` and `spans`, and may end in a `failure`.
//! `admission` limits how many calls run at once. `disk` and `clock` guard against a full disk and
//! a wrong clock. `lifecycle` has the phase of the node, and `alarms` what an operator should look
//! at. `budget` makes all other work give way to requests. `host` has the cores and threads.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only the other layers of a node use this crate")]

pub mod admission;
pub mod alarms;
pub mod budget;
pub mod clock;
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
