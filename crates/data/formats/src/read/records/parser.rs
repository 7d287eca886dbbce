//! Parses the text of a record. Records are independent, so any thread can do it.

use super::Record;
use crate::json::{self, AccountJson};
use crate::providers::{ExtraRecordData, Origin};
use crate::read::form::{TableColumns, TextFormat};
use crate::text::RECORD_BYTES_MAX;
use crate::text::split::RecordBytes;

/// A record that is not parsed yet.
pub struct UnparsedRecord(pub(super) RecordContent);

pub(super) enum RecordContent {
    /// A record's text. `index`, `line` and `end` are as in [`Record`].
    Text {
        piece: RecordBytes,
        index: u64,
        line: u64,
        end: u64,
    },
    /// A record that was read in advance, or one that reports a truncated text.
    Parsed(Box<Record>),
}

impl UnparsedRecord {
    /// The size of the record's text, in bytes.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            RecordContent::Text { piece, .. } => piece.text.as_ref().map_or(0, Vec::len),
            RecordContent::Parsed(record) => record.text.len(),
        }
    }
}

impl From<Record> for UnparsedRecord {
    fn from(record: Record) -> Self {
        UnparsedRecord(RecordContent::Parsed(Box::new(record)))
    }
}

/// Parses the records of one text.
pub struct Parser {
    pub(super) form: TextFormat,
    pub(super) origin: Origin,
}

impl Parser {
    /// Parses a record. Returns `None` if it is blank.
    pub fn parse(&self, found: UnparsedRecord) -> Option<Record> {
        match found.0 {
            RecordContent::Parsed(record) => Some(*record),
            RecordContent::Text {
                piece,
                index,
                line,
                end,
            } => self.parse_record(piece, line, index, end),
        }
    }

    /// The account's id in the text of a record that cannot be converted, if the id is certain.
    pub fn extract_account_id(&self, text: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(text);
        let object = || json::parse_object(&text).ok();
        let id = match (&self.form, &self.origin) {
            (TextFormat::Table(_, TableColumns::Users(rows)), _) => rows.extract_account_id(&text)?,
            (TextFormat::Table(_, TableColumns::Accounts(header)), _) => header.extract_account_id(&text)?,
            (_, Origin::Service(service, _)) => service.extract_account_id(object()?),
            (_, Origin::Json(objects)) => objects.extract_account_id(object()?)?,
            _ => {
                let mut object = object()?;
                object.retain(|field, value| match field.as_str() {
                    "name" => value.as_str().is_some_and(|name| name.starts_with("realms/")),
                    field => matches!(field, "account_id" | "id"),
                });
                json::read(&serde_json::Value::from(object).to_string())
                    .ok()?
                    .account_id
            }
        };
        holdfast_types::AccountId::new(id.as_str()).is_ok().then_some(id)
    }

    fn parse_record(&self, piece: RecordBytes, line: u64, index: u64, end: u64) -> Option<Record> {
        let record = |text: &[u8], account: Result<(AccountJson, ExtraRecordData), String>| {
            let (account, rest) = match account {
                Ok((account, rest)) => (Ok(account), rest),
                Err(why) => (Err(why), ExtraRecordData::default()),
            };
            Record {
                index,
                line,
                end,
                text: text.to_owned(),
                account,
                rest,
            }
        };
        let Some(bytes) = piece.text else {
            let what = if self.form == TextFormat::Lines {
                "the line"
            } else {
                "the record that begins here"
            };
            return Some(record(
                b"",
                Err(format!(
                    "{what} has more than {RECORD_BYTES_MAX} bytes: a line end, a quotation mark or a \
                     bracket may be missing"
                )),
            ));
        };
        let is_ended = piece.whole || bytes.ends_with(b"\r");
        // A tab at the start of a row may separate an empty cell from the next one.
        let separator = match &self.form {
            TextFormat::Table(_, table) => Some(table.separator()),
            _ => None,
        };
        let is_content = |byte: &u8| !byte.is_ascii_whitespace() || Some(*byte) == separator;
        let start = bytes.iter().position(is_content).unwrap_or(bytes.len());
        let end = bytes.iter().rposition(is_content).map_or(start, |last| last + 1);
        let bytes = &bytes[start..end];
        // Concatenated files have byte order marks in the middle.
        let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
        let Ok(text) = std::str::from_utf8(bytes) else {
            let why =
                "has bytes that do not fit the encoding; name the right one, as in --encoding windows-1252";
            return Some(record(bytes, Err(why.to_owned())));
        };
        // Some old editors end files with Ctrl-Z.
        if text.chars().all(|c| c.is_whitespace() || c == '\u{1a}') {
            return None;
        }
        let account = match &self.form {
            TextFormat::Items if !piece.whole => Err(
                "the record has no end: the file is truncated, or a quotation mark or a bracket is missing"
                    .to_owned(),
            ),
            _ => self.parse_account(text, line, is_ended)?,
        };
        Some(record(bytes, account))
    }

    /// Parses a record that begins in `line`: the account, and the data that is not part of it.
    /// `None` if the record is empty. `is_ended` says whether a line end follows the record.
    fn parse_account(
        &self,
        text: &str,
        line: u64,
        is_ended: bool,
    ) -> Option<Result<(AccountJson, ExtraRecordData), String>> {
        let alone = |account: AccountJson| (account, ExtraRecordData::default());
        match (&self.form, &self.origin) {
            (TextFormat::Table(_, TableColumns::Users(rows)), _) => rows.parse_row(text, line, is_ended),
            (TextFormat::Table(_, TableColumns::Accounts(header)), _) => {
                Some(header.parse_row(text, line, is_ended)?.map(alone))
            }
            (_, Origin::Service(service, mapping)) => Some(
                json::parse_object(text).and_then(|fields| service.check_and_convert_user(fields, mapping)),
            ),
            (_, Origin::Json(objects)) => {
                Some(json::parse_object(text).and_then(|object| objects.convert_to_account(object)))
            }
            _ => Some(json::read(text).map(alone)),
        }
    }
}
