//! Clusters of real processes on one machine, for trials, tests and benchmarks. A node can be
//! killed like a machine that fails.
//!
//! A [`Layout`] gives the nodes their addresses, and a [`LocalNode`] has the files and the command
//! of one node. There are two ways to run them:
//!
//! - A [`LocalCluster`] has three nodes, which it finds again by their pid files. `holdfast demo`
//!   runs one until Ctrl-C. `cargo xtask up` leaves one running until `cargo xtask down`.
//! - [`Processes`] end with their owner. The tests and the benchmarks use them.
//!
//! All files of a cluster are in one directory, its *home*. For node 1 they are `node1.toml` (the
//! configuration), `node1/` (the data), `node1.log` and `node1.pid`. All nodes share `root.key`. A
//! [`LocalCluster`] writes a configuration once, so users can change it. It only adds the root key
//! to one that does not mention any.
//!
//! This crate talks to running nodes only through the `holdfast` command, as a user would.
#![forbid(unsafe_code)]

mod cluster;
mod configuration;
mod environment;
mod error;
mod layout;
mod node;
pub mod postgres;
mod processes;
mod root_key;
mod wait;

pub use cluster::{FIRST_ACCOUNT, LocalCluster, Stopped};
pub use environment::client_command;
pub use error::LocalError;
pub use layout::{
    BASE_PORT_DEFAULT, BASE_PORT_MAX, Endpoint, INITIAL_MEMBERS_DEFAULT, Layout, find_occupied_port,
    free_base_port, free_base_port_from,
};
pub use node::LocalNode;
pub use processes::Processes;
pub use root_key::{ROOT_KEY_TABLE, ensure_root_key};
pub use wait::{wait_exit, wait_until};
