//! The messages of the gRPC API, and their conversion to the types of the other crates.
//!
//! The API is defined in `proto/`, which build.rs compiles into [`v1`], the public API, and
//! [`internal`], the calls between nodes of one cluster. Services read requests and build responses
//! with [`convert`]. They turn every failure into a gRPC status with [`status`], and clients read
//! it with [`status::ErrorView`]. No other crate builds or reads the details of a public message
//! itself.
//!
//! - [`convert`] checks the *form* of a request: names, enums, masks and required fields. It
//!   reports all violations at once, each with the path of its field. The accounts crate checks
//!   whether the values follow the account rules, and reports paths of the same form.
//! - [`status`] alone decides the code, reason, outcome and retry hint of a failure.
//! - [`json`] writes messages and errors as JSON, for clients without gRPC.
//!
//! Nothing here does I/O, reads a clock or draws a random number. The same code works with both
//! runtimes, because the simulator's tonic has the same `Status` as the real one.
#![forbid(unsafe_code)]

pub mod convert;
mod descriptors;
mod generated;
#[cfg(not(madsim))]
mod item_limits;
pub mod json;
mod secrets;
pub mod status;

pub use generated::holdfast::{internal::v1 as internal, v1};

/// The public API as an encoded `FileDescriptorSet`, with comments, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/public.bin"));
