//! gRPC. The other crates import this crate under the name `tonic`. In a normal build it is tonic,
//! with connections that combine small writes (`write_coalescing`).
//!
//! In a simulation (`--cfg madsim`) it has tonic's interface over its own simulated network.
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
//! direction of one call. Generated code and the other crates use [`client`] and [`transport`].
#![forbid(unsafe_code)]

pub use madsim_tonic::*;

#[cfg(madsim)]
pub mod bandwidth;
#[cfg(madsim)]
pub mod client;
#[cfg(madsim)]
mod connection;
#[cfg(not(madsim))]
mod connector;
#[cfg(madsim)]
pub mod network;
#[cfg(madsim)]
mod pipe;
#[cfg(madsim)]
pub mod transport;
#[cfg(not(madsim))]
pub mod write_coalescing;

#[cfg(not(madsim))]
pub use connector::connect_lazy;
#[cfg(madsim)]
pub use transport::connect_lazy;
// The module's name in release 0.1.0.
#[cfg(not(madsim))]
pub use write_coalescing as gathered;

/// Whether a call certainly did not arrive, because the other machine refused the connection.
pub fn was_refused(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    causes.any(|error| {
        let io = error.downcast_ref::<std::io::Error>();
        io.is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
    })
}
