//! Detects rows that were swallowed by a quoted CSV cell. Two stray quotation marks turn all lines
//! between them into one value, and the table stays valid. The accounts in those lines would be
//! lost without an error.

use holdfast_accounts::hash::{self, Reading};

/// Rejects the row that begins in `line`, if one of its later lines looks like a row itself.
/// `columns` is the width of the table.
pub(super) fn check_no_embedded_rows(
    row: &str,
    line: u64,
    cells: &[String],
    separator: u8,
    columns: usize,
) -> Result<(), String> {
    let separator = char::from(separator);
    let is_number = |text: &str| {
        text.split(separator)
            .next()
            .is_some_and(|id| id.parse::<u64>().is_ok())
    };
    // Check only the multi-line values. Text after their closing quotation mark belongs to this
    // row.
    let inside = || {
        let values = cells
            .iter()
            .filter(|cell| cell.contains(['\n', '\r']) && cell.contains(separator));
        values
            .flat_map(|value| value.split([separator, '\n', '\r']))
            .map(str::trim)
    };
    let has_hash = inside().any(|part| matches!(hash::read(part), Reading::Whole(_)));
    let has_address = inside().any(|part| part.contains('@') && !part.contains(' '));
    let is_row = |line: &str| {
        let count = line.split(separator).count();
        count > 1
            && (has_hash
                || (count >= columns && has_address)
                || (count == columns && is_number(row) && is_number(line)))
    };
    let lines = row.lines().flat_map(|line| line.split('\r'));
    match (line..).zip(lines).skip(1).find(|(_, text)| is_row(text)) {
        Some((line, _)) => Err(format!(
            "line {line} looks like another user, but is inside a value of this row: a quotation mark is \
             missing or too many. Correct it, or remove the line end from the value"
        )),
        None => Ok(()),
    }
}
