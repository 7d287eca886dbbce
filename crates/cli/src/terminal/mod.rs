//! Options, output, exit codes and signals, which all commands share.
//!
//! Options come in through [`args`] and [`fields`]. Results go to standard output as text or JSON
//! ([`output`]). Everything else goes to standard error: `note!` and [`progress`]. A command ends
//! with an exit code for scripts and a message for people ([`exit`]).

#[macro_use]
pub(crate) mod note;

pub(crate) mod args;
pub(crate) mod exit;
pub(crate) mod fields;
pub(crate) mod output;
pub(crate) mod pem;
pub(crate) mod progress;
pub(crate) mod sent;
pub(crate) mod signals;
