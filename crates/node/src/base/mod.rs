//! The small parts that all other folders use. None of them knows the node that it belongs to.
//!
//! A call has a `deadline`, a `trace` with `stages` and `spans`, and may end in a `failure`.
//! `admission` limits how many calls run at once. `disk` and `clock` guard against a full disk and
//! a wrong clock. `lifecycle` has the phase of the node, and `alarms` what an operator should look
//! at. `budget` makes all other work give way to requests. `host` has the cores and threads.

pub(crate) mod admission;
pub(crate) mod alarms;
pub(crate) mod budget;
pub(crate) mod clock;
pub(crate) mod deadline;
pub(crate) mod disk;
pub(crate) mod failure;
pub(crate) mod host;
pub(crate) mod lifecycle;
pub(crate) mod random;
pub(crate) mod spans;
pub(crate) mod stages;
pub(crate) mod steady_time;
pub(crate) mod trace;
