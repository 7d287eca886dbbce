//! Tests of the protocol files: their style, their compatibility, and the files made from them.

#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod api_lint;
#[path = "../build/methods.rs"]
mod generator;
mod method_rules;
mod released_protocols;
mod service_config;
