//! Finds the accounts in a text, one at a time, and parses them.

mod items;
mod parser;

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use holdfast_text::{DecodeError, UTF_8};

use self::items::OpenJsonContainer;
use self::parser::RecordContent;
pub use self::parser::{Parser, UnparsedRecord};
use super::form::{self, TableColumns, TextFormat};
use super::users;
use crate::Error;
use crate::json::{self, AccountJson};
use crate::providers::{
    self, ColumnMeanings, ExtraRecordData, JsonLayout, JsonPaths, MAPPED_COLUMNS_MAX, Mapping, MappingStats,
    Origin, Service, TableLayout, USERS_IN_OPTION_HINT,
};
use crate::text::encoding::{Content, NamedEncoding, TextReader, refusal};
use crate::text::split::{CsvRowSplitter, LineCounter, LineSplitter, RecordBytes, read_record};
use crate::text::{RECORD_BYTES_MAX, open};

/// One record of the input: its text and position, and the account that was parsed from it.
#[derive(Debug, PartialEq)]
pub struct Record {
    /// The record's position in the text: its line number or, if the text is not one record per
    /// line, its number. It is the same when the text is read again.
    pub index: u64,
    /// The line in which the record begins, counted from 1.
    pub line: u64,
    /// Number of bytes of the input that had been read when the record was found.
    pub end: u64,
    /// The record's text without surrounding white space. Empty if it is too long.
    pub text: Vec<u8>,
    /// The account, or the error.
    pub account: Result<AccountJson, String>,
    /// What a record from another system has besides the account, such as credentials.
    pub rest: ExtraRecordData,
}

/// The accounts in a text.
pub struct Records {
    pub(super) name: String,
    text: TextReader,
    lines: LineCounter,
    parser: Arc<Parser>,
    /// The first record of a service's export. It was read in advance, to check which program wrote
    /// the file.
    first: Option<Record>,
    /// Number of records found, if the text is not one record per line.
    items: u64,
    /// The arrays and objects that have not ended, outermost first.
    open: Vec<OpenJsonContainer>,
    /// The pagination fields of the latest object with a list of users.
    paging: users::PaginationFields,
}

impl Records {
    /// Opens a file (`-`: standard input) and detects its format, for which it waits for the first
    /// line. `encoding` applies if the text has no byte order mark.
    pub(crate) fn open(path: &Path, encoding: Option<NamedEncoding>) -> Result<Self, Error> {
        Self::open_with_origin(path, encoding, Origin::Holdfast)
    }

    /// Opens a file that `origin` has written. If that is a service such as Auth0, waits for the
    /// first user, and refuses the file if its fields show that another program wrote it.
    pub fn open_with_origin(
        path: &Path,
        encoding: Option<NamedEncoding>,
        origin: Origin,
    ) -> Result<Self, Error> {
        let (name, input) = open(path)?;
        Self::from_reader(name, input, encoding, origin)
    }

    /// Builds the [`Origin`] for a JSON file of any program. Without a mapping file, this reads the
    /// whole file, so that a JSON path has the same meaning for all users.
    pub fn build_origin_for_json_file(
        path: &Path,
        encoding: Option<NamedEncoding>,
        mapping: &Mapping,
    ) -> Result<Origin, Error> {
        let mut paths = JsonPaths::default();
        let known = Arc::new(JsonLayout::new(mapping, &paths));
        if mapping.is_confirmed() {
            return Ok(Origin::Json(known));
        }
        let mut records = Self::open_with_origin(path, encoding, Origin::Json(known.clone()))?;
        while let Some(record) = records.next_record()? {
            // Skip a record that is not a JSON object. The import reports it later.
            if let Ok(object) = json::parse_object(&String::from_utf8_lossy(&record.text))
                && !paths.add(&known, object)
            {
                let what = format!(
                    "{} has more than {MAPPED_COLUMNS_MAX} different paths",
                    records.name
                );
                let hint = format!(
                    "take a long list or object as a whole with --map attributes.NAME=PATH; {USERS_IN_OPTION_HINT}"
                );
                return Err(Error::invalid(what).hint(hint));
            }
        }
        Ok(Origin::Json(Arc::new(JsonLayout::new(mapping, &paths))))
    }

    /// The service that seems to have written a file, judging by the fields of its first user.
    /// `None` also if the file cannot be read.
    pub fn guess_service(path: &Path, encoding: Option<NamedEncoding>) -> Option<Service> {
        let (name, input) = open(path).ok()?;
        // Any service works here, because the list of users is found in the same way for all
        // services.
        let origin = Origin::Service(Service::Auth0, Arc::default());
        let records = Self::open_without_origin_check(name, input, encoding, origin).ok()?;
        providers::detect_service(&records.field_names())
    }

    /// Like [`open_with_origin`](Self::open_with_origin), for an input that is open. `name` is for
    /// messages.
    pub fn from_reader(
        name: String,
        input: Box<dyn Read + Send>,
        encoding: Option<NamedEncoding>,
        origin: Origin,
    ) -> Result<Self, Error> {
        let records = Self::open_without_origin_check(name, input, encoding, origin)?;
        if let Origin::Service(service, _) = records.parser.origin {
            service.check_file_is_from_service(&records.name, &records.field_names())?;
        }
        Ok(records)
    }

    /// Detects the format, but not whether the service of `origin` wrote the text.
    fn open_without_origin_check(
        name: String,
        input: Box<dyn Read + Send>,
        encoding: Option<NamedEncoding>,
        origin: Origin,
    ) -> Result<Self, Error> {
        let mut text = TextReader::open(name.clone(), input, encoding)?;
        let mut form = loop {
            if let Some(form) = form::detect_format(text.buffered(), text.ended(), &origin) {
                break form;
            }
            text.read_more()?;
        };
        let is_service = matches!(origin, Origin::Service(..));
        let may_have_list = is_service || matches!(origin, Origin::Json(_));
        if may_have_list
            && form == TextFormat::Lines
            && users::first_line_has_user_list(text.buffered(), &origin)
        {
            form = TextFormat::Items;
        }
        let mut records = Records {
            name,
            text,
            lines: LineCounter::default(),
            parser: Arc::new(Parser { form, origin }),
            first: None,
            items: 0,
            open: Vec::new(),
            paging: users::PaginationFields::default(),
        };
        records.read_header()?;
        if is_service {
            records.first = records.next_record()?;
        }
        Ok(records)
    }

    /// Checks the header of a table, and refuses a text in no known format.
    fn read_header(&mut self) -> Result<(), Error> {
        let is_blank = self.text.buffered().iter().all(u8::is_ascii_whitespace);
        let above = match &self.parser.form {
            TextFormat::Unknown if matches!(self.parser.origin, Origin::Json(_)) => {
                return Err(Error::invalid(format!("{} contains no JSON", self.name))
                    .hint("for a table, use --from csv"));
            }
            TextFormat::Unknown => {
                let what = format!("{} contains neither JSON nor a table with a header", self.name);
                return Err(Error::invalid(what).hint(
                    "write one JSON object per line, such as {\"account_id\":\"ada\"}, or a table whose \
                     first row names the columns, such as account_id,email,display_name. If the file \
                     has that form, check --encoding: UTF-16 without a byte order mark needs utf-16le or utf-16be",
                ));
            }
            TextFormat::Lines | TextFormat::Items | TextFormat::ItemsAfterPreamble(_)
                if let Origin::Table(mapping) = &self.parser.origin
                    && !is_blank =>
            {
                let what = format!("{} contains JSON, not a table", self.name);
                return Err(Error::invalid(what).hint(match mapping.program {
                    Some(program) => format!("use --from json, or export the users as CSV with a header ({})", program.about),
                    None => "leave out --from if the file has the format of Holdfast, name the service that wrote it, or use --from json".to_owned(),
                }));
            }
            TextFormat::ItemsAfterPreamble(above) => {
                self.lines.advance(&self.text.buffered()[..*above]);
                let what = format!(
                    "{}, line {}: JSON begins here, but the text above it is not JSON",
                    self.name,
                    self.lines.line_number()
                );
                return Err(Error::invalid(what).hint("remove that text, even if it is only a comment"));
            }
            TextFormat::Lines | TextFormat::Items => return Ok(()),
            TextFormat::Table(above, _) => *above,
        };
        self.lines.count_returns = true;
        self.lines.advance(&self.text.buffered()[..above]);
        self.text.consume(above);
        self.read_column_names()
    }

    /// Consumes and checks the header of a table, if it has one.
    fn read_column_names(&mut self) -> Result<(), Error> {
        let TextFormat::Table(_, table) = &self.parser.form else {
            return Ok(());
        };
        let line = self.lines.line_number();
        if table.has_header() {
            let row = read_record(
                &mut self.text,
                &mut self.lines,
                CsvRowSplitter::new(table.separator()),
            )?;
            // A header must be a single line. If the row goes on, a quotation mark is missing, and
            // the next lines may be accounts.
            if self.lines.line_number() > line + 1 {
                let what = format!(
                    "{}, line {line}: the column names continue in the next line",
                    self.name
                );
                return Err(Error::invalid(what)
                    .hint("add the missing quotation mark, or remove the line ends from the names"));
            }
            match row.map(|row| row.text) {
                Some(None) => {
                    return Err(Error::invalid(format!(
                        "{}, line {line}: the column names have more than {RECORD_BYTES_MAX} bytes",
                        self.name
                    )));
                }
                Some(Some(names)) if std::str::from_utf8(&names).is_err() => {
                    return Err(refusal(&self.name, DecodeError::Malformed(line)));
                }
                _ => {}
            }
        }
        match table {
            TableColumns::Accounts(header) => header.check(&self.name, line),
            TableColumns::Users(rows) => rows.check_header(&self.name, line),
        }
    }

    /// The names of the fields in a file of another service: the columns of a table, or the fields
    /// of the first user.
    fn field_names(&self) -> Vec<String> {
        if let TextFormat::Table(_, TableColumns::Users(rows)) = &self.parser.form {
            return rows.names.clone();
        }
        let text = self
            .first
            .as_ref()
            .and_then(|first| std::str::from_utf8(&first.text).ok());
        let user = text.and_then(|text| json::parse_object(text).ok());
        user.into_iter().flatten().map(|(name, _)| name).collect()
    }

    /// The guessed or mapped meaning of each column. `None` if the format has fixed fields.
    pub fn column_meanings(&self) -> Option<ColumnMeanings> {
        self.layout().map(TableLayout::column_meanings)
    }

    /// Empty statistics for the columns. `None` if the format has fixed fields.
    pub fn mapping_stats(&self) -> Option<MappingStats> {
        self.layout().map(TableLayout::mapping_stats)
    }

    fn layout(&self) -> Option<&TableLayout> {
        match (&self.parser.form, &self.parser.origin) {
            (TextFormat::Table(_, TableColumns::Users(rows)), _) => rows.layout(),
            (_, Origin::Json(objects)) => Some(&objects.layout),
            _ => None,
        }
    }

    /// Reads the file again, to its end, to check its encoding before anything is imported.
    ///
    /// - If the user names another encoding, the file must not be UTF-8, because `ü` would be
    ///   stored as `Ã¼`.
    /// - If no encoding is named, a table must be UTF-8. Otherwise only its rows in plain ASCII
    ///   would be imported, and a second attempt with the right encoding would reject these as
    ///   existing accounts.
    pub fn check_encoding(&self, path: &Path, named: Option<NamedEncoding>) -> Result<(), Error> {
        let is_table = matches!(self.parser.form, TextFormat::Table(..));
        let may_be_wrong = named.map_or(is_table, |named| named != UTF_8 && named.is_ascii_compatible());
        if self.text.has_mark() || !may_be_wrong {
            return Ok(());
        }
        let (name, input) = open(path)?;
        match (TextReader::open(name.clone(), input, None)?.scan()?, named) {
            (Content::Malformed(line), None) => Err(refusal(&name, DecodeError::Malformed(line))),
            (Content::BeyondAscii, Some(_)) => {
                let what = format!("{name} is UTF-8, but --encoding names another encoding");
                Err(Error::invalid(what).hint(
                    "omit --encoding. If the file is not UTF-8 after all, convert it first, for example with iconv",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Whether the text is a table whose columns are fields of accounts. A table that another
    /// service exported does not count: its columns are fields of that service's users.
    pub fn is_table_of_accounts(&self) -> bool {
        matches!(self.parser.form, TextFormat::Table(_, TableColumns::Accounts(_))) || self.layout().is_some()
    }

    /// Whether this is a table of accounts with a column of their ids.
    pub fn has_account_ids(&self) -> bool {
        matches!(&self.parser.form, TextFormat::Table(_, TableColumns::Accounts(header)) if header.has_account_ids())
            || self.layout().and_then(TableLayout::id_column).is_some()
    }

    /// Whether records are numbered by their position instead of their line, because the text is
    /// not one record per line.
    pub fn has_item_numbers(&self) -> bool {
        self.parser.form == TextFormat::Items
    }

    /// How many bytes of the input have been read. That is a little more than the records so far.
    pub fn bytes_read(&self) -> u64 {
        self.text.bytes_read()
    }

    /// The next record, or `None` at the end.
    pub fn next_record(&mut self) -> Result<Option<Record>, Error> {
        while let Some(found) = self.next_unparsed_record()? {
            if let Some(record) = self.parser.parse(found) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// The parser for the results of [`next_unparsed_record`](Self::next_unparsed_record).
    pub fn parser(&self) -> Arc<Parser> {
        self.parser.clone()
    }

    /// The text of the next record, or `None` at the end.
    pub fn next_unparsed_record(&mut self) -> Result<Option<UnparsedRecord>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first.into()));
        }
        let line = self.lines.line_number();
        let piece = match &self.parser.form {
            TextFormat::Items => return self.next_json_object(),
            TextFormat::Table(_, table) => read_record(
                &mut self.text,
                &mut self.lines,
                CsvRowSplitter::new(table.separator()),
            )?,
            _ => read_record(&mut self.text, &mut self.lines, LineSplitter)?,
        };
        Ok(piece.map(|piece| self.unparsed_record(piece, line, line)))
    }

    fn unparsed_record(&self, piece: RecordBytes, line: u64, index: u64) -> UnparsedRecord {
        UnparsedRecord(RecordContent::Text {
            piece,
            index,
            line,
            end: self.text.bytes_read(),
        })
    }
}

#[cfg(test)]
mod tests;
