//! Reads the tables of other programs. This module finds the cells of a row, and checks that they
//! are in their columns. [`providers`] makes an account of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::embedded_rows::check_no_embedded_rows;
use super::table::{
    COLUMNS_MAX, TRUNCATED_ROW_MESSAGE, check_column_count, detect_header, id_from_cells, skip_or_check_row,
    split_cells, unnamed_column_error,
};
use crate::Error;
use crate::json::AccountJson;
use crate::providers::{self, ExtraRecordData, Mapping, Service, TableLayout, firebase};
use crate::table::cell;
use crate::text::split::check_quotes;

/// Temporarily replaces Cognito's escaped commas while a row is split.
const ESCAPED_COMMA_PLACEHOLDER: &str = "\u{1f}";

/// The header of another program's table, and how its rows are converted.
#[derive(Debug, PartialEq)]
pub(super) struct ForeignTable {
    pub(super) separator: u8,
    /// Whether the first row names the columns. Firebase writes no such row.
    pub(super) has_header: bool,
    pub(super) names: Vec<String>,
    mapping: Arc<Mapping>,
    reader: RowConverter,
}

/// What converts a row into an account: a provider's reader, or a column layout.
#[derive(Debug, PartialEq)]
enum RowConverter {
    Service(Service),
    Layout(TableLayout),
}

impl ForeignTable {
    /// Reads the first line of a service's table, if this is one.
    pub(super) fn parse_service_header(
        line: &[u8],
        service: Service,
        mapping: &Arc<Mapping>,
    ) -> Option<ForeignTable> {
        let rows = |separator, has_header, names| ForeignTable {
            separator,
            has_header,
            names,
            mapping: mapping.clone(),
            reader: RowConverter::Service(service),
        };
        let headless = b",;\t".iter().find_map(|&separator| {
            Some((
                separator,
                firebase::detect_columns(&split_cells(line, separator))?,
            ))
        });
        if let Some((separator, names)) = headless {
            return Some(rows(separator, false, names));
        }
        let (separator, names) = detect_header(line, providers::is_service_field)?;
        Some(rows(separator, true, names))
    }

    /// Reads the header of a table whose columns have any names.
    pub(super) fn parse_mapped_header(line: &[u8], mapping: &Arc<Mapping>) -> Option<ForeignTable> {
        let (separator, names) = detect_header(line, |name| mapping.is_known_column(name))?;
        // Building a layout takes quadratic time, so skip it for a table that will be refused as
        // too wide.
        let compared = if names.len() > COLUMNS_MAX {
            &[]
        } else {
            &names[..]
        };
        Some(ForeignTable {
            reader: RowConverter::Layout(TableLayout::new(mapping, compared)),
            separator,
            has_header: true,
            names,
            mapping: mapping.clone(),
        })
    }

    /// The meanings of the columns, unless a service has written the table.
    pub(super) fn layout(&self) -> Option<&TableLayout> {
        match &self.reader {
            RowConverter::Layout(layout) => Some(layout),
            RowConverter::Service(_) => None,
        }
    }

    /// Refuses a table that lacks a column of the user's mapping, or that another program seems to
    /// have written.
    fn check_layout(&self, file: &str, layout: &TableLayout) -> Result<(), Error> {
        self.mapping.check_columns(file, &self.names)?;
        if self.mapping.has_no_mapped_columns() && self.names.iter().any(|name| name.starts_with("cognito:"))
        {
            let what = format!("{file} looks like a table of Amazon Cognito");
            return Err(Error::invalid(what).hint("use --from cognito, or name the columns with --map"));
        }
        match layout.detected_program_if_different() {
            Some(writer) => {
                let what = format!("{file} looks like a table of {writer}");
                Err(Error::invalid(what).hint(format!("use --from {writer}")))
            }
            None => Ok(()),
        }
    }

    /// Refuses a table with very many columns. In a service's table, no two may have the same name,
    /// because one value would replace the other.
    pub(super) fn check_header(&self, file: &str, line: u64) -> Result<(), Error> {
        check_column_count(file, line, self.names.len())?;
        for name in &self.names {
            self.mapping.mark_seen_and_get_meaning(name);
        }
        if let Some(layout) = self.layout() {
            return self.check_layout(file, layout);
        }
        let mut seen = BTreeSet::new();
        for name in self.names.iter().filter(|name| !name.is_empty()) {
            if !seen.insert(name) {
                let what = format!("{file}, line {line}: two columns have the name {name}");
                return Err(Error::invalid(what).hint("remove one of them"));
            }
        }
        Ok(())
    }

    /// The account in the row that begins in `line`, or `None` if the row has no values. `is_ended`
    /// is whether a line end follows the row.
    pub(super) fn parse_row(
        &self,
        row: &str,
        line: u64,
        is_ended: bool,
    ) -> Option<Result<(AccountJson, ExtraRecordData), String>> {
        let cells = match self.split_row(row, line) {
            Ok(cells) => cells,
            Err(why) => return Some(Err(why)),
        };
        if let Err(why) = check_no_embedded_rows(row, line, &cells, self.separator, self.names.len()) {
            return Some(Err(why));
        }
        let checked =
            skip_or_check_row(&cells, &self.names)?.and_then(|()| self.check_cells(&cells, is_ended));
        Some(checked.and_then(|()| match &self.reader {
            RowConverter::Service(service) => {
                service.check_and_convert_user(self.to_fields(cells)?, &self.mapping)
            }
            RowConverter::Layout(layout) => layout.convert_cells(cells),
        }))
    }

    /// The account's id in a row.
    pub(super) fn extract_account_id(&self, row: &str) -> Option<String> {
        let cells = self.split_row(row, 1).ok()?;
        match &self.reader {
            RowConverter::Layout(layout) => id_from_cells(&cells, layout.id_column()?, &self.names),
            RowConverter::Service(service) => {
                self.check_cells(&cells, true).ok()?;
                Some(
                    service.extract_account_id(
                        self.names
                            .iter()
                            .cloned()
                            .zip(cells.into_iter().map(Value::from))
                            .collect(),
                    ),
                )
            }
        }
    }

    /// Splits a row as the program that wrote it does.
    fn split_row(&self, row: &str, line: u64) -> Result<Vec<String>, String> {
        let split = |text: &str| {
            check_quotes(text.as_bytes(), self.separator, line)?;
            Ok::<_, String>(split_cells(text.as_bytes(), self.separator))
        };
        if self.reader == RowConverter::Service(Service::Cognito) && row.contains("\\,") {
            let cells = split(&row.replace("\\,", ESCAPED_COMMA_PLACEHOLDER))?;
            return Ok(cells
                .iter()
                .map(|cell| cell.replace(ESCAPED_COMMA_PLACEHOLDER, ","))
                .collect());
        }
        let Some((row, claims)) = firebase::split_off_custom_claims(row).filter(|_| !self.has_header) else {
            return split(row);
        };
        let mut cells = split(&row)?;
        match cells.get_mut(firebase::CUSTOM_CLAIMS_COLUMN) {
            // The claims' cell must be empty here. Otherwise the cells have shifted, and it is left
            // as it is, so that `check_cells` rejects the row.
            Some(cell) if cell.is_empty() => claims.clone_into(cell),
            _ => {}
        }
        Ok(cells)
    }

    /// Rejects a row whose values may have shifted into the wrong columns.
    fn check_cells(&self, cells: &[String], is_ended: bool) -> Result<(), String> {
        // Firebase writes the columns of most providers only if a user has them.
        let count = match self.has_header {
            true => self
                .names
                .iter()
                .rposition(|name| !name.is_empty())
                .map_or(0, |last| last + 1),
            false => firebase::CUSTOM_CLAIMS_COLUMN + 1,
        };
        if cells.len() < count && !is_ended {
            return Err(TRUNCATED_ROW_MESSAGE.to_owned());
        }
        if !self.has_header {
            firebase::check_row(cells)?;
        }
        let is_nameless = |at: &usize| self.names.get(*at).is_none_or(String::is_empty);
        let mut values = (0..cells.len()).filter(|at| !cells[*at].is_empty());
        if let Some(at) = values.find(is_nameless) {
            return Err(unnamed_column_error(at));
        }
        let fits = !self.has_header || (count..=self.names.len()).contains(&cells.len());
        if fits
            || self
                .layout()
                .is_some_and(|layout| layout.tolerates_cell_count_mismatch(cells))
        {
            return Ok(());
        }
        Err(format!(
            "the row has {} cells, but the header has {count}: if a value contains a line end or a separator, \
             put it in quotation marks; otherwise give every row as many separators as the header",
            cells.len()
        ))
    }

    fn to_fields(&self, cells: Vec<String>) -> Result<Map<String, Value>, String> {
        let mut fields = Map::new();
        for (name, text) in self.names.iter().zip(cells) {
            if !text.is_empty() && !cell::is_null(&text) {
                cell::check_spreadsheet_damage(&text, providers::field_content_kind(name))
                    .map_err(|why| format!("{name}: {why}"))?;
                fields.insert(name.clone(), Value::from(text));
            }
        }
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &[u8], service: Service) -> Option<ForeignTable> {
        ForeignTable::parse_service_header(line, service, &Arc::default())
    }

    fn account(rows: &ForeignTable, row: &str) -> AccountJson {
        rows.parse_row(row, 2, true).unwrap().unwrap().0
    }

    #[test]
    fn a_table_saved_by_a_spreadsheet_is_read() {
        let rows = read(
            b"\"email\";email_verified;phone_number;cognito:username;",
            Service::Cognito,
        )
        .unwrap();
        assert!(rows.has_header);
        let user = account(&rows, "ann@example.org;WAHR;;ann;");
        assert_eq!(user.identifiers.len(), 2);
        assert_eq!(rows.parse_row(";;;;", 2, true), None);
        for (row, words) in [
            (
                "ann@example.org;;3,51211E+11;;",
                "phone_number: `3,51211E+11` is a number whose last digits",
            ),
            (
                "ann@example.org;;;;x",
                "cell 5 has a value, but its column has no name",
            ),
            ("#REF!;;;;", "email: `#REF!` is not a value"),
            (
                "ann@example.org;;351211234567.0;;",
                "phone_number: `351211234567.0` is a number that a program has changed",
            ),
            (
                "ann@example.org;;;\"ann\nben@example.org;;;\"ben\";",
                "quotation mark in line 2 is closed before",
            ),
        ] {
            let why = rows.parse_row(row, 2, true).unwrap().unwrap_err();
            assert!(why.contains(words), "{row}: {why}");
        }
        let cut = rows.parse_row("ann@example.org;WAHR", 2, false).unwrap();
        assert!(cut.unwrap_err().contains("no line end"));
        assert_eq!(read(b"Our customers", Service::Cognito), None);
    }

    #[test]
    fn cognito_writes_a_backslash_before_a_comma() {
        let rows = read(b"cognito:username,name,address,email", Service::Cognito).unwrap();
        let kim = account(&rows, r"kim,Roe\, Kim,2 Elm Road\, Leeds,kim@example.org");
        assert_eq!(
            (kim.display_name.as_str(), kim.identifiers.len()),
            ("Roe, Kim", 2)
        );
        let short = rows.parse_row("kim,Kim", 2, true).unwrap().unwrap_err();
        assert!(short.contains("2 cells, but the header has 4"), "{short}");
    }

    #[test]
    fn columns_with_the_same_name_are_refused() {
        let check = |header: &str| {
            let rows = read(header.as_bytes(), Service::Cognito).unwrap();
            rows.check_header("f", 1)
        };
        assert!(check("email,name,,").is_ok());
        let refused = check("email,name,name").unwrap_err();
        assert!(
            refused.message.contains("two columns have the name name"),
            "{}",
            refused.message
        );
    }

    #[test]
    fn a_table_of_firebase_has_no_header() {
        let empty = ",".repeat(19);
        let row = format!("Zk3Q,ann@example.org,true{empty},1601998535000,,+12025550119,false,");
        let rows = read(row.as_bytes(), Service::Firebase);
        assert_eq!(rows, None, "too few cells");
        let empty = ",".repeat(20);
        let row = format!("Zk3Q,ann@example.org,true{empty},1601998535000,,+12025550119,false,");
        let rows = read(format!("{row},").as_bytes(), Service::Firebase).unwrap();
        assert!(!rows.has_header);
        for claims in [
            r#""{""role"":""admin"",""level"":3}""#,
            r#"{"role":"admin","level":3}"#,
        ] {
            let user = account(&rows, &format!("{row}{claims},"));
            assert_eq!(user.identifiers.len(), 2);
            assert!(user.attributes.contains_key("custom_claims.level"), "{claims}");
        }
    }
}
