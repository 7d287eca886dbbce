//! Messages on standard error.

use std::fmt::Arguments;
use std::io::Write;

/// Writes a line to standard error, like `eprintln!`, but without a panic if that fails. The reader
/// of a pipe may have gone, or the disk may be full. Neither the work of a command nor its exit
/// code may depend on that.
macro_rules! note {
    ($($text:tt)*) => {
        crate::terminal::note::write(format_args!($($text)*))
    };
}

/// Writes a line for `note!`.
pub(crate) fn write(text: Arguments<'_>) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
