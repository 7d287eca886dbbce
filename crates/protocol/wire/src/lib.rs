//! The server's side of the gRPC API: converts its messages to the types of the other crates.
//!
//! The crate `api` generates the messages: [`v1`], the public API, and [`internal`], the calls
//! between nodes of one cluster. Services read requests and build responses with [`convert`]. They
//! turn every failure into a gRPC status with [`status`]. No other crate builds the details of a
//! status itself.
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
pub mod json;
pub mod status;

pub use holdfast_api::{FILE_DESCRIPTOR_SET, internal, v1};
