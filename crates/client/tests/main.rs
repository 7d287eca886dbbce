//! Tests of the client against servers in this process.
//!
//! They are one program, because each program would compile and link the same generic code again.

#![cfg(not(madsim))]
#![allow(clippy::unwrap_used, reason = "tests and their helpers may panic")]

mod changes;
mod dependencies;
mod page;
mod scripted;
