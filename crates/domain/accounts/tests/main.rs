//! Tests of the account rules.
//!
//! They are one program, because each program would compile and link the same generic code again.

#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod intruder;
mod limits;
mod normalizer;
mod phones;
mod properties;
mod stories;
mod support;
mod version1;
