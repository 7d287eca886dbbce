//! Messages on standard error.

use std::fmt::Arguments;
use std::io::Write;

/// Writes a line to standard error, like `eprintln!`, but ignores write errors instead of
/// panicking. A closed pipe or a full disk must not affect a command's work or its exit code.
macro_rules! note {
    ($($text:tt)*) => {
        crate::terminal::note::write(format_args!($($text)*))
    };
}

/// Writes a line for `note!`.
pub(crate) fn write(text: Arguments<'_>) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
