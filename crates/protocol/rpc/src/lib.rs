//! gRPC. The other crates import this crate under the name `tonic`. In a normal build it is tonic,
//! with connections that combine small writes (`write_coalescing`). In a simulation
//! (`--cfg madsim`) it is `holdfast-network`, which has the same interface.
#![forbid(unsafe_code)]

#[cfg(madsim)]
pub use holdfast_network::*;
#[cfg(not(madsim))]
pub use madsim_tonic::*;

#[cfg(not(madsim))]
mod connector;
#[cfg(not(madsim))]
pub mod write_coalescing;

#[cfg(not(madsim))]
pub use connector::connect_lazy;

/// Whether a call certainly did not arrive, because the other machine refused the connection.
pub fn was_refused(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    causes.any(|error| {
        let io = error.downcast_ref::<std::io::Error>();
        io.is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
    })
}
