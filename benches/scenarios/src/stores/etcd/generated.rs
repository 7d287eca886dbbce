//! Code generated from `proto/` by `build.rs`.
#![allow(
    missing_docs,
    unreachable_pub,
    dead_code,
    clippy::all,
    clippy::unwrap_used,
    clippy::large_futures,
    clippy::too_many_lines
)]
#![allow(rustdoc::all)]

/// The used part of etcd's API.
pub(crate) mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}
