//! The code that build/main.rs generates from `proto/`. The modules are nested like the packages,
//! because the generated code refers to other packages by relative paths.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::large_futures,
    clippy::too_many_lines
)]
#![allow(rustdoc::all)]

pub mod holdfast {
    /// The public API.
    pub mod v1 {
        tonic::include_proto!("holdfast.v1");
    }

    /// Calls between the nodes of one cluster.
    pub mod internal {
        pub mod v1 {
            tonic::include_proto!("holdfast.internal.v1");
        }
    }
}
