//! Tables of accounts, as an export writes them and an import reads them.
//!
//! A [`Column`] names a field of an account. `cell` has the rules for a value's text, which must
//! survive a spreadsheet. Reading and writing share both, so an exported table can be imported.

pub(crate) mod cell;
pub(crate) mod column;
pub(crate) mod restriction_ends;

pub use self::column::Column;
