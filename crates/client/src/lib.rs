//! The Rust SDK.
//!
//! ```no_run
#![doc = include_str!("../examples/look_up.rs")]
//! ```
//!
//! `examples/rust/sign_up.rs` shows how to create an account, use certificates and handle errors.
//!
//! A [`Client`] knows several nodes. It sends calls to the leader if it knows it, otherwise to any
//! node. A call makes one or more attempts ([`retry`]) within one deadline. All attempts of a
//! mutation have the same request id, and the cluster remembers the result for each id, so retries
//! are safe. An error's [`Outcome`] is therefore `Unknown` in only two cases. Either the deadline
//! passed first, and then retrying the call with [`Failure::request_id`] returns the result. Or the
//! id is so old that the cluster may have forgotten it.
//!
//! With [`Client::connect_near`], reads stay in the caller's zone or region instead. With
//! [`Client::spreading_reads`], they go to all voters.
//!
//! An [`Import`] gives the same guarantee for each item. An [`Export`] that breaks must be started
//! again. A [`Watch`] follows all changes and resumes by itself. Concurrent calls are batched. A
//! [`Gather`] has shorthands for some calls in one realm. [`Sessions`] begins, checks, refreshes,
//! lists and ends sessions, also those of a login with a second factor.
//!
//! The same code runs in production and in the simulation, except for opening connections.
#![forbid(unsafe_code)]

mod backoff;
mod batch;
mod batching;
mod call;
mod changes;
mod client;
mod cluster;
mod config;
mod endpoints;
mod error;
mod export;
mod gather;
mod identity;
mod import;
mod methods;
mod near;
mod personal_export;
mod request_id;
pub mod retry;
mod sessions;
mod state_export;
mod stream;
mod token;
mod trace;
mod transport;

pub use backoff::Backoff;
pub use changes::Watch;
pub use client::Client;
pub use cluster::NodeClient;
pub use config::{CallOptions, ClientConfig, TlsOptions};
pub use error::{ClientError, Failure, Outcome};
pub use export::Export;
pub use gather::Gather;
pub use holdfast_api::v1;
pub use import::{Import, ImportEvent, ImportOptions};
pub use near::Near;
pub use personal_export::PersonalExport;
pub use request_id::new_request_id;
pub use sessions::{SessionToken, Sessions};
pub use state_export::StateExport;
pub use token::TokenSource;
pub use transport::InvalidEndpoint;
