//! What `holdfast watch` and `holdfast move` share, to keep another system in step with a cluster.
//!
//! An [`Address`] is the URL of such a system, and a [`PostgresServer`] connects to one. Each
//! failure is an [`AttemptError`]. An [`Outage`] waits after a transient one, and an [`Error`] ends
//! the command. An [`Acknowledger`] tells the cluster which changes the other system has stored.
//!
//! The crate prints nothing. It reports what is no error through [`Notify`].
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod acknowledge;
mod address;
mod error;
mod outage;
mod postgres;

pub use self::acknowledge::Acknowledger;
pub use self::address::{Address, read_password_file};
pub use self::error::{Error, ErrorKind};
pub use self::outage::{AttemptError, Outage};
pub use self::postgres::Server as PostgresServer;

/// Shows a line to the user, for example that a server is down and the command waits for it.
pub type Notify = fn(&str);
