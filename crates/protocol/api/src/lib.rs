//! What clients and nodes share: the messages and services of the gRPC API, and its errors.
//!
//! The API is defined in `proto/`. The build script compiles it into [`v1`], the public API, and
//! [`internal`], the calls between nodes of one cluster. [`methods`] has what each method declares:
//! its deadline, permit, roles and more. Clients read a failed call with [`errors::ErrorView`].
//!
//! Every program that uses the Rust client compiles this crate. So it knows no account rules. The
//! crate `wire` converts the messages for the server.
#![forbid(unsafe_code)]

mod descriptors;
pub mod errors;
mod generated;
#[cfg(not(madsim))]
mod item_limits;
pub mod methods;
mod secrets;
#[cfg(test)]
mod tests;

pub use descriptors::{API_DESCRIPTOR_POOL, FILE_DESCRIPTOR_SET};
pub use generated::holdfast::{internal::v1 as internal, v1};

/// The maximum number of items in one batch.
pub const BATCH_ITEMS_MAX: usize = 100;

/// The gRPC metadata key for a cluster's ID. Every response includes it. If a request includes it,
/// the nodes of any other cluster refuse the request.
pub const CLUSTER_KEY: &str = "holdfast-cluster";

/// A header that nodes accept in place of `authorization`. Some HTTP/2 libraries send the whole
/// value of `authorization` with every call, but send other headers only once per connection.
pub const TOKEN_KEY: &str = "holdfast-authorization";

/// Maximum size of a bearer token. All headers of a call in HTTP/2 may have 16 KiB together.
pub const TOKEN_BYTES_MAX: usize = 12 << 10;

/// Decodes the request of a public method. Refuses one that has far too many items in its lists.
pub fn decode_request<M: prost::Name + Default>(bytes: bytes::Bytes) -> Result<M, tonic::Status> {
    #[cfg(not(madsim))]
    item_limits::check_request(M::full_name, &bytes)?;
    M::decode(bytes).map_err(|error| tonic::Status::invalid_argument(error.to_string()))
}
