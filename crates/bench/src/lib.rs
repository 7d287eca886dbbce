//! The load generator. It runs the same workloads against any store.
//!
//! A driver implements [`Store`] and [`Session`]. [`Holdfast`] is the driver for Holdfast, and
//! [`messages`] has its requests. Everything else is shared, so that differences between two
//! stores' results come from the stores:
//!
//! - `record`: accounts generated from a seed and a number, so that clients need not remember them;
//! - `profile`: the fields of realistic accounts, made from `names`;
//! - `line`: realistic accounts as lines of a file;
//! - `workload`: which operations clients run, and how often they use each account;
//! - `session_pool`: the login sessions of a run, and which one each request presents;
//! - `plan`: the options of a run, shared by the command lines of all drivers;
//! - `pace`: when operations start, in a closed or an open loop, with the precise timers of
//!   `timer`;
//! - `actor`: one client, which runs operations and checks results: a refusal, a wrong account or a
//!   wrong payload size is an error;
//! - `stats`: one client's results, in its own histograms;
//! - `seconds`: all clients' latencies for each second;
//! - `run`: connects the clients, starts them together and adds up their results;
//! - `measurement`: the result, as JSON and as a table.
//!
//! No client waits for another's call. They share the open loop's schedule, the newest version of
//! each account, the pool of login sessions, and the latencies for each second. Each result
//! includes the generator's own CPU time. If that is close to what its threads can provide, the
//! generator was the bottleneck rather than the store, and the table says so.
//!
//! This crate is not part of the simulation, so it may read the clock.
#![forbid(unsafe_code)]

mod actor;
mod holdfast;
mod issuer;
mod line;
mod measurement;
pub mod messages;
mod names;
mod pace;
mod plan;
mod profile;
mod record;
mod run;
mod seconds;
mod session_pool;
mod stats;
mod target;
mod timer;
mod workload;

pub use holdfast::{Holdfast, HoldfastSession, Sessions};
pub use issuer::IssuerKey;
pub use measurement::{Errors, Generator, Latency, Measurement, Prepared, Window};
pub use plan::{Load, Options, Plan};
pub use profile::Profile;
pub use record::{Population, Record, Shape};
pub use run::{Ended, Progress, Stage, prepare, prepare_logins, prepare_sessions, run, run_traced};
pub use target::{
    Change, Class, ExistingAccountPolicy, Extension, Failure, Found, Login, LoginResponseSummary, SearchPage,
    Session, Store, Updated,
};
pub use workload::{Distribution, Workload};
