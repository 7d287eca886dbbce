//! Reads JSON objects that are not one per line: objects in arrays, in lists of users, or
//! concatenated.

use super::{Record, Records, UnparsedRecord};
use crate::Error;
use crate::providers::{ExtraRecordData, Origin};
use crate::read::users::{PaginationFields, UserListScanner};
use crate::text::split::{JsonValueSplitter, RecordBytes, read_record};

/// A JSON array or object whose elements are read one by one, with the line in which it begins.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum OpenJsonContainer {
    Array(u64),
    /// An object with a list of users.
    Object(u64),
}

impl Records {
    /// The next JSON object, inside or outside an array.
    pub(super) fn next_json_object(&mut self) -> Result<Option<UnparsedRecord>, Error> {
        loop {
            let Some(byte) = self.text.buffered().first().copied() else {
                if !self.text.ended() {
                    self.text.read_more()?;
                    continue;
                }
                return Ok(self.truncation_error().map(UnparsedRecord::from));
            };
            if let Some(OpenJsonContainer::Object(_)) = self.open.last() {
                self.seek_user_list(UserListScanner::resume_inside_object())?;
                continue;
            }
            match byte {
                b'[' if self.open.is_empty() => {
                    self.open.push(OpenJsonContainer::Array(self.lines.line_number()))
                }
                b']' if !self.open.is_empty() => {
                    self.open.pop();
                }
                // White space, commas, and byte order marks that remain in concatenated files.
                b',' | b' ' | b'\t' | b'\r' | b'\n' | 0xef | 0xbb | 0xbf => {}
                _ => {
                    let line = self.lines.line_number();
                    let may_have_users = match self.parser.origin {
                        Origin::Service(..) => !self
                            .open
                            .iter()
                            .any(|open| matches!(open, OpenJsonContainer::Object(_))),
                        Origin::Json(_) => self.open.is_empty(),
                        Origin::Holdfast | Origin::Table(_) => false,
                    };
                    let piece = if may_have_users && byte == b'{' {
                        self.seek_user_list(UserListScanner::default())?
                    } else {
                        read_record(&mut self.text, &mut self.lines, JsonValueSplitter::default())?
                    };
                    let Some(piece) = piece else { continue };
                    self.items += 1;
                    return Ok(Some(self.unparsed_record(piece, line, self.items)));
                }
            }
            self.lines.advance(&[byte]);
            self.text.consume(1);
        }
    }

    /// Advances inside a JSON object to its next list of users. An object without such a list is
    /// itself a user, and is returned.
    fn seek_user_list(&mut self, seek: UserListScanner) -> Result<Option<RecordBytes>, Error> {
        let mut seek = seek.for_origin(&self.parser.origin);
        let line = self.lines.line_number();
        let is_inside = matches!(self.open.last(), Some(OpenJsonContainer::Object(_)));
        let piece = read_record(&mut self.text, &mut self.lines, &mut seek)?;
        if seek.found && !is_inside {
            self.paging = PaginationFields::default();
        }
        if seek.found || is_inside {
            self.paging.add(&seek.paging);
        }
        if seek.found {
            if !is_inside {
                self.open.push(OpenJsonContainer::Object(line));
            }
            self.open.push(OpenJsonContainer::Array(self.lines.line_number()));
            return Ok(None);
        }
        if !is_inside {
            return Ok(piece);
        }
        // If the text ends inside the object, it stays in `open`, so the truncation is reported.
        if piece.is_some_and(|piece| piece.whole) {
            self.open.pop();
        }
        Ok(None)
    }

    /// Returns a final error record if the input is incomplete: it ends inside an array or an
    /// object, or its last page of users says that more pages follow.
    fn truncation_error(&mut self) -> Option<Record> {
        let endless = |what: &str, line: u64| {
            format!(
                "the {what} that begins in line {line} has no end: the file seems to be truncated, and \
                 accounts may be missing"
            )
        };
        let paging = std::mem::take(&mut self.paging);
        let why = match self.open.pop() {
            Some(OpenJsonContainer::Array(line)) => endless("array", line),
            Some(OpenJsonContainer::Object(line)) => endless("object", line),
            None => format!(
                "`{}` says that more users follow, so this is only a part of them; append the other pages \
                 to the file, or import them, too",
                paging.field_indicating_more_pages(self.items)?
            ),
        };
        self.open.clear();
        self.items += 1;
        Some(Record {
            index: self.items,
            line: self.lines.line_number(),
            end: self.text.bytes_read(),
            text: Vec::new(),
            account: Err(why),
            rest: ExtraRecordData::default(),
        })
    }
}
