//! Starts many runs, each in its own process. By default, as many run at a time as there are cores.
//!
//! Everything here runs outside the simulation, in real time. A run is this same program with `run`
//! as its first argument (see [`child`]). Its last line is a [`Summary`](crate::summary::Summary).

pub mod campaign;
pub mod child;
pub mod coverage;
pub mod pairs;
pub mod planted;
pub mod regressions;
pub mod shrink;
pub mod swarm;
mod totals;

pub use totals::Totals;

/// The message to show to the user when something fails.
pub type ErrorMessage = String;
