//! Reads tables of accounts as saved by spreadsheets: a header that names the columns, then one row
//! per account.
//!
//! Columns can be in any order, and their names in upper or lower case. An unknown column ends the
//! import before it begins, because its values would be lost. Attributes are text unless their
//! column names a type. Values damaged by a spreadsheet, such as a phone number that became
//! `4.9E+11`, are rejected with the cause.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::embedded_rows::check_no_embedded_rows;
use crate::Error;
use crate::json::{AccountJson, IdentifierJson, VerificationJson};
use crate::table::column::{self, COLUMN_NAMES};
use crate::table::{Column, cell, restriction_ends};
use crate::text::split::check_quotes;

/// Possible separators of cells. If several fit equally well, the first one is used.
const SEPARATORS: [u8; 4] = *b",;\t|";

/// Maximum number of columns, which is also that of common spreadsheets.
pub(super) const COLUMNS_MAX: usize = 16_384;

/// The error for the last row of a text if it has too few cells and no line end.
pub(super) const TRUNCATED_ROW_MESSAGE: &str = "the last row has too few cells and no line end: the file seems to be truncated, and accounts may be \
     missing; if it is complete, add the line end";

/// The row that names the columns.
#[derive(Debug, PartialEq)]
pub(super) struct Header {
    pub(super) separator: u8,
    names: Vec<String>,
    columns: Vec<Result<Column, String>>,
    /// The columns of the primary identifiers, to which flags such as `email_verified` apply.
    primaries: Vec<usize>,
}

/// Words that begin a row of totals.
const TOTAL_ROW_WORDS: [&str; 9] = [
    "total", "totals", "sum", "summe", "gesamt", "somme", "suma", "totale", "合計",
];

impl Header {
    /// Reads a line as a header if at least one of its cells is a known column name.
    pub(super) fn parse(line: &[u8]) -> Option<Header> {
        let known = |name: &str| matches!(Column::parse(name), Ok(column) if column != Column::Nameless);
        let (separator, names) = detect_header(line, known)?;
        let columns: Vec<_> = names.iter().map(|name| Column::parse(name)).collect();
        let named = names.iter().zip(&columns);
        Some(Header {
            primaries: column::primary_identifier_positions(
                named.map(|(name, column)| (name.as_str(), column.as_ref().ok())),
            ),
            separator,
            names,
            columns,
        })
    }

    /// Refuses unknown columns, because their values would be lost, duplicate columns, and more
    /// columns than an account can need.
    pub(super) fn check(&self, name: &str, line: u64) -> Result<(), Error> {
        check_column_count(name, line, self.columns.len())?;
        let unknown: Vec<&str> = self
            .columns
            .iter()
            .filter_map(|column| column.as_ref().err())
            .map(String::as_str)
            .collect();
        if !unknown.is_empty() {
            let what = format!("{name}, line {line}: unknown columns: {}", unknown.join(", "));
            return Err(Error::invalid(what).hint(format!(
                "rename or remove them, or use `holdfast import --from csv`, which accepts any columns; valid \
                 names are {COLUMN_NAMES}"
            )));
        }
        let mut fields = BTreeSet::new();
        for (at, column) in self.columns.iter().flatten().enumerate() {
            let is_repeatable = matches!(column, Column::Identifier(..) | Column::Nameless);
            if !is_repeatable && !fields.insert(column.field()) {
                let what = format!("{name}, line {line}: column {} duplicates an earlier one", at + 1);
                return Err(Error::invalid(what).hint("remove one of them"));
            }
        }
        Ok(())
    }

    /// Whether a column has the account ids.
    pub(super) fn has_account_ids(&self) -> bool {
        self.columns.contains(&Ok(Column::AccountId))
    }

    /// The account's id in a row.
    pub(super) fn extract_account_id(&self, row: &str) -> Option<String> {
        let at = self
            .columns
            .iter()
            .position(|column| *column == Ok(Column::AccountId))?;
        id_from_cells(&split_cells(row.as_bytes(), self.separator), at, &self.names)
    }

    /// The account in the row that begins in `line`, or `None` if the row has no values. `is_ended`
    /// is whether a line end follows the row.
    pub(super) fn parse_row(
        &self,
        row: &str,
        line: u64,
        is_ended: bool,
    ) -> Option<Result<AccountJson, String>> {
        if let Err(why) = check_quotes(row.as_bytes(), self.separator, line) {
            return Some(Err(why));
        }
        let (cells, columns) = (split_cells(row.as_bytes(), self.separator), self.columns.len());
        if let Err(why) = check_no_embedded_rows(row, line, &cells, self.separator, columns) {
            return Some(Err(why));
        }
        let is_truncated = !is_ended && cells.len() < columns;
        let account = skip_or_check_row(&cells, &self.names)?.and_then(|()| self.read_row(cells));
        if account.is_ok() && is_truncated {
            return Some(Err(TRUNCATED_ROW_MESSAGE.to_owned()));
        }
        Some(account)
    }

    fn read_row(&self, cells: Vec<String>) -> Result<AccountJson, String> {
        let mut account = AccountJson::default();
        let mut verified: BTreeMap<&str, bool> = BTreeMap::new();
        let mut lists: Vec<(&'static str, Vec<String>)> = Vec::new();
        let mut ends = String::new();
        let mut primaries = Vec::new();
        for (at, text) in cells.into_iter().enumerate() {
            if text.is_empty() {
                continue;
            }
            let column = self.columns.get(at).and_then(|column| column.as_ref().ok());
            let Some(column) = column.filter(|column| **column != Column::Nameless) else {
                return Err(unnamed_column_error(at));
            };
            let in_column = |why: String| format!("{}: {why}", column.name());
            let text = match cell::unescape(&text) {
                Some(text) => text.to_owned(),
                None => {
                    cell::check_spreadsheet_damage(&text, column.content_kind()).map_err(in_column)?;
                    text
                }
            };
            match column {
                Column::Verified(kind) => {
                    verified.insert(kind, cell::parse_bool(&text).map_err(in_column)?);
                }
                Column::Identifiers(kind) => lists.push((*kind, cell::parse_list(&text).map_err(in_column)?)),
                Column::RestrictionEnds => ends = text,
                _ => column.set(&mut account, text).map_err(in_column)?,
            }
            if self.primaries.contains(&at) {
                primaries.push(account.identifiers.len() - 1);
            }
        }
        // Apply `restriction_ends` last, because the column `restrictions` may come after it.
        cell::parse_list(&ends)
            .and_then(|ends| restriction_ends::apply_expiry_times(&mut account.restrictions, &ends))
            .map_err(|why| format!("{}: {why}", Column::RestrictionEnds.name()))?;
        for at in primaries {
            let identifier = &mut account.identifiers[at];
            if verified.get(identifier.kind.as_str()) == Some(&true) {
                identifier.verification = Some(VerificationJson {
                    state: "VERIFIED".to_owned(),
                    method: "import".to_owned(),
                    verify_time: None,
                });
            }
        }
        // In an exported table, the first entry of a list of identifiers is also in the column
        // `email`, `phone` or `username`. Skip that duplicate, which lacks the verification state.
        for (kind, values) in lists {
            for value in values {
                let known = |one: &IdentifierJson| one.kind == kind && one.value == value;
                if !account.identifiers.iter().any(known) {
                    Column::Identifier(kind, String::new()).set(&mut account, value)?;
                }
            }
        }
        Ok(account)
    }
}

/// The account ID in the cell at index `at`. `None` if the cells may have shifted to other columns,
/// because the value could then be another account's ID.
pub(super) fn id_from_cells(cells: &[String], at: usize, names: &[String]) -> Option<String> {
    let id = cells.get(at).filter(|_| cells.len() == names.len())?;
    Some(cell::unescape(id).unwrap_or(id).to_owned())
}

/// Rejects a spreadsheet's row of totals. Returns `None` for a row to skip: a blank row, a border
/// or a repeated header. `names` are the column names.
pub(super) fn skip_or_check_row(cells: &[String], names: &[String]) -> Option<Result<(), String>> {
    // Skip rows that have only empty cells, or only border characters such as `---`.
    let drawn = |cell: &String| {
        cell.chars()
            .all(|c| matches!(c, '-' | '=' | '_' | '*' | '`' | '~'))
    };
    // Concatenated tables repeat the header in the middle.
    if cells.iter().all(drawn) || cells == names {
        return None;
    }
    let first = cells.iter().find(|cell| !cell.is_empty());
    Some(
        match first.filter(|cell| TOTAL_ROW_WORDS.contains(&cell.to_lowercase().trim_end_matches(':'))) {
            Some(sum) => Err(format!("`{sum}` begins a row of totals, not an account")),
            None => Ok(()),
        },
    )
}

/// The separator and the cells of a header. `None` if none of its cells is a known name.
pub(super) fn detect_header(line: &[u8], known: impl Fn(&str) -> bool) -> Option<(u8, Vec<String>)> {
    let mut best = (0, None);
    for separator in SEPARATORS {
        let names = split_cells(line, separator);
        let count = names.iter().filter(|name| known(name)).count();
        if count > best.0 {
            best = (count, Some((separator, names)));
        }
    }
    best.1
}

/// The error for a value in a column without a name.
pub(super) fn unnamed_column_error(at: usize) -> String {
    format!(
        "cell {} has a value, but its column has no name: a separator or a quotation mark may be missing",
        at + 1
    )
}

/// The cells of a row without surrounding white space. A cell `="0049"` becomes `0049`: people
/// write such formulas to keep a spreadsheet from converting text to a number.
pub(super) fn split_cells(row: &[u8], separator: u8) -> Vec<String> {
    let (bytes, ends) = unquote_cells(row, separator);
    let text = |cell: &[u8]| {
        let cell = String::from_utf8_lossy(cell);
        let cell = cell.trim();
        let formula = cell.strip_prefix("=\"").and_then(|inner| inner.strip_suffix('"'));
        formula.unwrap_or(cell).to_owned()
    };
    let starts = std::iter::once(&0).chain(&ends);
    starts
        .zip(&ends)
        .map(|(start, end)| text(&bytes[*start..*end]))
        .collect()
}

/// The unquoted cells of a row, concatenated, and the end offset of each.
fn unquote_cells(row: &[u8], separator: u8) -> (Vec<u8>, Vec<usize>) {
    thread_local! {
        /// Cached, because building a CSV reader takes longer than all other work on an account.
        static READERS: RefCell<BTreeMap<u8, csv_core::Reader>> = const { RefCell::new(BTreeMap::new()) };
    }
    // Both buffers are large enough for any result, so the reader never stops early.
    let cells_max = row.iter().filter(|byte| **byte == separator).count() + 1;
    let (mut bytes, mut ends) = (vec![0; row.len() + 1], vec![0; cells_max + 1]);
    READERS.with_borrow_mut(|readers| {
        let build = || csv_core::ReaderBuilder::new().delimiter(separator).build();
        let reader = readers.entry(separator).or_insert_with(build);
        reader.reset();
        let (result, _, written, mut cells) = reader.read_record(row, &mut bytes, &mut ends);
        if result == csv_core::ReadRecordResult::InputEmpty {
            cells += reader
                .read_record(&[], &mut bytes[written..], &mut ends[cells..])
                .3;
        }
        ends.truncate(cells);
    });
    (bytes, ends)
}

/// Refuses a table with more columns than an account can need.
pub(super) fn check_column_count(file: &str, line: u64, count: usize) -> Result<(), Error> {
    match count > COLUMNS_MAX {
        true => Err(Error::invalid(format!(
            "{file}, line {line}: {count} columns, but a table can have only {COLUMNS_MAX}"
        ))),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn header(line: &str) -> Header {
        Header::parse(line.as_bytes()).unwrap()
    }

    #[test]
    fn columns_have_any_order_case_and_separator() {
        for line in [
            "E-Mail,Display Name,account_id",
            "email;DISPLAY_NAME;Account ID",
            "\"Email\"\t\"displayName\"\t\"id\"",
        ] {
            let header = header(line);
            header.check("f", 1).unwrap();
            let separator = char::from(header.separator);
            let row = format!("ann@example.org{separator}\"Ann \"\"A\"\" Smith\"{separator}ann");
            let account = header.parse_row(&row, 2, true).unwrap().unwrap();
            assert_eq!(account.account_id, "ann", "{line}");
            assert_eq!(account.display_name, "Ann \"A\" Smith");
            assert_eq!(account.identifiers[0].value, "ann@example.org");
        }
        assert_eq!(Header::parse(b"Our customers"), None);
        assert_eq!(Header::parse(b";;;"), None);
    }

    #[test]
    fn every_field_of_an_account_has_its_column() {
        let header = header(
            "id,email,email_verified,email 2,external:https://id.example,labels.team,restrictions,attributes.zip,\
             attributes.visits:int64,attributes.since:timestamp,attributes.tags:string_list,",
        );
        header.check("f", 1).unwrap();
        let row = "7,a@b.example,TRUE,c@d.example,42,blue,fraud,01234,12,2026-01-31T12:00:00Z,\"a, b\",";
        let account = serde_json::to_value(header.parse_row(row, 2, true).unwrap().unwrap()).unwrap();
        let verification = json!({ "state": "VERIFIED", "method": "import" });
        assert_eq!(
            account,
            json!({
                "account_id": "7",
                "identifiers": [
                    { "kind": "email", "value": "a@b.example", "verification": verification },
                    { "kind": "email", "value": "c@d.example" },
                    { "kind": "external", "issuer": "https://id.example", "value": "42" },
                ],
                "labels": { "team": "blue" },
                "restrictions": [{ "code": "fraud" }],
                "attributes": {
                    "zip": "01234", "visits": { "int64": 12 }, "since": { "timestamp": "2026-01-31T12:00:00Z" },
                    "tags": ["a", "b"],
                },
            })
        );
        assert!(header.parse_row(",,,,,,,,,,,", 2, true).is_none());
    }

    #[test]
    fn only_the_primary_identifier_of_an_export_is_verified() {
        let header = header("state,revision,update_time,email,emails,email_verified");
        header.check("f", 1).unwrap();
        let row = "ACTIVE,3,2026-01-31T12:00:00Z,a@b.example,a@b.example;c@d.example,true";
        let account = serde_json::to_value(header.parse_row(row, 2, true).unwrap().unwrap()).unwrap();
        let verification = json!({ "state": "VERIFIED", "method": "import" });
        assert_eq!(
            account,
            json!({
                "revision": 3,
                "state": "ACTIVE",
                "identifiers": [
                    { "kind": "email", "value": "a@b.example", "verification": verification },
                    { "kind": "email", "value": "c@d.example" },
                ],
            })
        );
    }

    #[test]
    fn a_flag_verifies_only_the_identifier_of_its_own_column() {
        let header = header("email 2,email,email_verified");
        for (row, verified) in [
            ("b@b.example,a@b.example,t", &[false, true][..]),
            ("b@b.example,,t", &[false]),
        ] {
            let identifiers = header.parse_row(row, 2, true).unwrap().unwrap().identifiers;
            let found: Vec<bool> = identifiers.iter().map(|one| one.verification.is_some()).collect();
            assert_eq!(found, verified, "{row}");
        }
    }

    #[test]
    fn a_table_with_very_many_columns_is_refused() {
        let columns = |count: usize| {
            let attributes: Vec<String> = (1..count).map(|number| format!("attributes.a{number}")).collect();
            header(&format!("id,{}", attributes.join(",")))
        };
        assert!(columns(COLUMNS_MAX).check("f", 1).is_ok());
        let refused = columns(200_000).check("f", 1).unwrap_err();
        assert!(refused.message.contains("200000 columns"), "{}", refused.message);
    }

    #[test]
    fn nothing_is_lost_or_guessed_silently() {
        let unknown = header("email,Vorname,attributes.a:float")
            .check("f", 3)
            .unwrap_err();
        assert!(
            unknown.message.contains("line 3") && unknown.message.contains("Vorname, attributes.a:float"),
            "{}",
            unknown.message
        );
        for twice in [
            "email,id,ID",
            "id,attributes.x,Attributes.X : int64",
            "labels.a,label.a",
        ] {
            let refused = header(twice).check("f", 1).unwrap_err();
            assert!(refused.message.contains("duplicates an earlier one"), "{twice}");
        }

        let header = header("phone,id,attributes.score:double,");
        for (row, words) in [
            (
                "4.9E+11,",
                "phone: `4.9E+11` is a number whose last digits were removed",
            ),
            ("\"4,915E+12\",", "removed by a spreadsheet"),
            (
                "41446681842.0,",
                "phone: `41446681842.0` is a number that a program has changed",
            ),
            (",7.0", "account_id: `7.0` is a number that a program has changed"),
            (",NULL", "what a database writes for no value"),
            ("#REF!,", "the spreadsheet had an error"),
            ("+49,a,1,5", "has no name"),
            (
                "+49,a,\"1,5\"",
                "attributes.score:double: `1,5` is not a number such as",
            ),
        ] {
            let why = header.parse_row(row, 2, true).unwrap().unwrap_err();
            assert!(why.contains(words), "{row}: {why}");
        }
        assert!(
            header
                .parse_row("Total:,,12", 2, true)
                .unwrap()
                .unwrap_err()
                .contains("totals")
        );
        assert!(
            header.parse_row("----,---,", 2, true).is_none() && header.parse_row("```", 2, true).is_none()
        );
        let fine = header
            .parse_row("=\"+4930123456\",,1.5", 2, true)
            .unwrap()
            .unwrap();
        assert_eq!(fine.identifiers[0].value, "+4930123456");
    }

    #[test]
    fn a_reused_reader_finds_the_cells_that_a_new_one_finds() {
        let parts: [&[u8]; 7] = [b"a", b",", b";", b"\"", b"\n", b"\r", b"\xef\xbb\xbf"];
        for length in 0..=4 {
            for number in 0..parts.len().pow(length) {
                let part = |at| parts[number / parts.len().pow(at) % parts.len()];
                let row = Vec::from_iter((0..length).map(part)).concat();
                let separator = b",;"[number % 2];
                let mut builder = csv::ReaderBuilder::new();
                let mut reader = builder
                    .has_headers(false)
                    .delimiter(separator)
                    .from_reader(&row[..]);
                let mut expected = csv::ByteRecord::new();
                reader.read_byte_record(&mut expected).unwrap();
                let (bytes, ends) = unquote_cells(&row, separator);
                let expected_ends = (0..expected.len()).map(|at| expected.range(at).unwrap().end);
                assert_eq!(ends, Vec::from_iter(expected_ends), "{row:?}");
                assert!(bytes.starts_with(expected.as_slice()), "{row:?}");
            }
        }
    }
}
