//! Tests of the public messages: their form, their JSON, and their conversion.
//!
//! They are one program, because each program would compile and link the same generic code again.

#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod credentials;
mod identifiers;
mod json;
mod lifecycle;
mod many;
mod restore;
mod round_trips;
mod support;
mod validation;
