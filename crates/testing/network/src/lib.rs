//! tonic's interface over a simulated network. In a simulation (`--cfg madsim`), `holdfast-rpc`
//! exports it in place of tonic. In other builds this crate is empty.
//!
//! madsim's own network is too simple: it refuses connections at once where a real network would be
//! silent, passes messages as values, breaks streams only by killing a process, never loses the
//! response to a request that was carried out, and lets handlers continue after their callers have
//! gone. In the network of this crate
//!
//! - only what a real network carries is transferred: encoded messages, metadata and status;
//! - a call needs a connection, which must be opened first, is watched by pings, and can be reset;
//! - data sent into a cut link arrives once the link is restored, if both ends are still waiting;
//! - a process that dies closes its connections, so its peers soon learn of it, but a machine that
//!   loses power tells its peers nothing;
//! - when a caller goes away, its handler is dropped as soon as the cancellation arrives;
//! - a slow reader slows the writer down, and so does a link with a limited `bandwidth`.
//!
//! `network` simulates the network and its faults, `connection` one connection, and `pipe` one
//! direction of one call. Generated code and the other crates use `client` and `transport`.
#![cfg(madsim)]
#![forbid(unsafe_code)]

pub use madsim_tonic::*;

pub mod bandwidth;
pub mod client;
mod connection;
pub mod network;
mod pipe;
pub mod transport;

pub use transport::connect_lazy;
