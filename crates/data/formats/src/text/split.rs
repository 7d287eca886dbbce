//! Finds the end of a record: the end of its line, the closing bracket of a JSON value, or the end
//! of a row outside quotation marks. A record that is longer than any account can be is skipped
//! without being kept in memory.

use super::RECORD_BYTES_MAX;
use super::encoding::TextReader;
use crate::Error;

/// The position of a byte relative to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PositionInRecord {
    /// The byte is part of the record.
    Inside,
    /// The byte is the last one of the record.
    Last,
    /// The byte is the first one after the record.
    AfterEnd,
}

/// Finds the end of a record, byte by byte.
pub(crate) trait Splitter {
    fn classify_byte(&mut self, byte: u8) -> PositionInRecord;

    /// The number of these bytes that belong to the record, or `None` if the record continues after
    /// them.
    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, byte) in bytes.iter().enumerate() {
            match self.classify_byte(*byte) {
                PositionInRecord::Inside => {}
                PositionInRecord::Last => return Some(at + 1),
                PositionInRecord::AfterEnd => return Some(at),
            }
        }
        None
    }
}

impl<S: Splitter> Splitter for &mut S {
    fn classify_byte(&mut self, byte: u8) -> PositionInRecord {
        (**self).classify_byte(byte)
    }
}

/// The bytes of one record, as a [`Splitter`] has delimited it.
#[derive(Debug, PartialEq)]
pub(crate) struct RecordBytes {
    /// The bytes of the record, or `None` if there were more than [`RECORD_BYTES_MAX`].
    pub(crate) text: Option<Vec<u8>>,
    /// Whether the record is complete, and not truncated by the end of the text.
    pub(crate) whole: bool,
}

/// Counts lines by their ends: `\n` and `\r\n`, and in tables also a single `\r`.
#[derive(Debug, Default)]
pub(crate) struct LineCounter {
    ended: u64,
    pub(crate) count_returns: bool,
    after_return: bool,
}

impl LineCounter {
    /// The line number of the next byte, counted from 1.
    pub(crate) fn line_number(&self) -> u64 {
        // If the last record ended with `\r`, that counts as a line end. A following `\n` would
        // have been consumed with the record, so the next byte is in a new line.
        self.ended + 1 + u64::from(self.after_return)
    }

    pub(crate) fn advance(&mut self, bytes: &[u8]) {
        if !self.count_returns {
            self.ended += bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
            return;
        }
        for byte in bytes {
            if self.after_return && *byte != b'\n' {
                self.ended += 1;
            }
            self.ended += u64::from(*byte == b'\n');
            self.after_return = *byte == b'\r';
        }
    }
}

/// Consumes the next record's bytes. Returns `None` at the end of the text.
pub(crate) fn read_record(
    text: &mut TextReader,
    lines: &mut LineCounter,
    mut splitter: impl Splitter,
) -> Result<Option<RecordBytes>, Error> {
    let mut kept = Vec::new();
    let mut too_long = false;
    loop {
        let ahead = text.buffered();
        let end = splitter.find_end(ahead);
        let count = end.unwrap_or(ahead.len());
        too_long |= kept.len() + count > RECORD_BYTES_MAX;
        if too_long {
            kept = Vec::new();
        } else {
            kept.extend_from_slice(&ahead[..count]);
        }
        lines.advance(&ahead[..count]);
        text.consume(count);
        let whole = end.is_some();
        if whole || text.ended() {
            if !whole && kept.is_empty() && !too_long {
                return Ok(None);
            }
            let text = (!too_long).then_some(kept);
            return Ok(Some(RecordBytes { text, whole }));
        }
        text.read_more()?;
    }
}

/// Splits a text into lines.
pub(crate) struct LineSplitter;

impl Splitter for LineSplitter {
    fn classify_byte(&mut self, byte: u8) -> PositionInRecord {
        if byte == b'\n' {
            PositionInRecord::Last
        } else {
            PositionInRecord::Inside
        }
    }

    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        bytes.iter().position(|byte| *byte == b'\n').map(|at| at + 1)
    }
}

/// Finds the end of the JSON value that begins with the next byte.
#[derive(Default)]
pub(crate) struct JsonValueSplitter {
    depth: usize,
    in_text: bool,
    escaped: bool,
    begun: bool,
}

impl Splitter for JsonValueSplitter {
    fn classify_byte(&mut self, byte: u8) -> PositionInRecord {
        let first = !std::mem::replace(&mut self.begun, true);
        if self.in_text {
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = true,
                b'"' => {
                    self.in_text = false;
                    if self.depth == 0 {
                        return PositionInRecord::Last;
                    }
                }
                _ => {}
            }
            return PositionInRecord::Inside;
        }
        match byte {
            b'"' => self.in_text = true,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' if self.depth > 0 => {
                self.depth -= 1;
                if self.depth == 0 {
                    return PositionInRecord::Last;
                }
            }
            // A number or a literal such as `true` ends only when a delimiter follows it.
            b',' | b']' | b'}' | b' ' | b'\t' | b'\r' | b'\n' if self.depth == 0 && !first => {
                return PositionInRecord::AfterEnd;
            }
            _ => {}
        }
        PositionInRecord::Inside
    }
}

/// Finds the end of a table's row. A quotation mark is special only at the beginning of a cell, as
/// in RFC 4180.
pub(crate) struct CsvRowSplitter {
    separator: u8,
    place: CsvState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CsvState {
    /// At the beginning of a cell, or after blanks there.
    CellBegins,
    InCell,
    InQuotes,
    /// After a quotation mark inside a quoted cell. It closes the cell unless it is doubled.
    AfterInnerQuote,
    /// After blanks that follow a cell's closing quotation mark.
    AfterClosingQuote,
    /// After a `\r`. Only a `\n` can still belong to the row.
    AfterCarriageReturn,
}

impl CsvRowSplitter {
    pub(crate) fn new(separator: u8) -> Self {
        CsvRowSplitter {
            separator,
            place: CsvState::CellBegins,
        }
    }
}

impl Splitter for CsvRowSplitter {
    fn classify_byte(&mut self, byte: u8) -> PositionInRecord {
        self.place = match (self.place, byte) {
            (CsvState::AfterCarriageReturn, b'\n') => return PositionInRecord::Last,
            (CsvState::AfterCarriageReturn, _) => return PositionInRecord::AfterEnd,
            (CsvState::InQuotes, b'"') => CsvState::AfterInnerQuote,
            (CsvState::InQuotes, _) | (CsvState::CellBegins | CsvState::AfterInnerQuote, b'"') => {
                CsvState::InQuotes
            }
            (_, b'\n') => return PositionInRecord::Last,
            (_, b'\r') => CsvState::AfterCarriageReturn,
            (_, byte) if byte == self.separator => CsvState::CellBegins,
            (CsvState::CellBegins, b' ') => CsvState::CellBegins,
            (CsvState::AfterInnerQuote | CsvState::AfterClosingQuote, b' ') => CsvState::AfterClosingQuote,
            _ => CsvState::InCell,
        };
        PositionInRecord::Inside
    }
}

/// Checks the quotation marks of a row that begins in `line`, and returns the error. Where one is
/// missing, the next rows are taken for a part of the cell, and their accounts would be lost.
pub(crate) fn check_quotes(row: &[u8], separator: u8, line: u64) -> Result<(), String> {
    let Some((at, why)) = find_invalid_quote(row, separator) else {
        return Ok(());
    };
    let mut lines = LineCounter {
        count_returns: true,
        ..LineCounter::default()
    };
    lines.advance(&row[..at]);
    let line = line + lines.line_number() - 1;
    Err(format!("the quotation mark in line {line} {why}"))
}

/// The position of the first quotation mark that opens a cell but does not enclose it, and what is
/// wrong with it.
fn find_invalid_quote(row: &[u8], separator: u8) -> Option<(usize, &'static str)> {
    let mut splitter = CsvRowSplitter::new(separator);
    let mut opened = 0;
    for (at, byte) in row.iter().enumerate() {
        let before = splitter.place;
        splitter.classify_byte(*byte);
        match (before, splitter.place) {
            (CsvState::CellBegins, CsvState::InQuotes) => {
                opened = at;
                if at > 0 && row[at - 1] != separator {
                    return Some((at, "follows a blank; remove the blank"));
                }
            }
            (CsvState::AfterInnerQuote | CsvState::AfterClosingQuote, CsvState::InCell) => {
                let why = "is closed before the end of its cell: a quotation mark is missing, or one inside \
                           the cell is not doubled";
                return Some((opened, why));
            }
            _ => {}
        }
    }
    let why = "is not closed: the file is truncated, or a quotation mark is missing";
    (splitter.place == CsvState::InQuotes).then_some((opened, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_records(content: &str, mut splitter: impl FnMut() -> Box<dyn Splitter>) -> Vec<(String, u64)> {
        let input = Box::new(std::io::Cursor::new(content.as_bytes().to_vec()));
        let mut text = TextReader::open("f".to_owned(), input, None).unwrap();
        let mut lines = LineCounter {
            count_returns: true,
            ..LineCounter::default()
        };
        let mut pieces = Vec::new();
        while let Some(piece) = read_record(&mut text, &mut lines, splitter()).unwrap() {
            let bytes = piece.text.unwrap();
            pieces.push((String::from_utf8(bytes).unwrap(), lines.line_number()));
        }
        pieces
    }

    impl Splitter for Box<dyn Splitter> {
        fn classify_byte(&mut self, byte: u8) -> PositionInRecord {
            self.as_mut().classify_byte(byte)
        }
    }

    #[test]
    fn a_value_ends_where_its_brackets_close() {
        let mut text = r#"{"a":"}\"{","b":[1,{}]}"#.to_owned();
        text.push_str(r#"{"c":2}"#);
        let found = split_records(&text, || Box::new(JsonValueSplitter::default()));
        assert_eq!(found[0].0, r#"{"a":"}\"{","b":[1,{}]}"#);
        assert_eq!(found[1].0, r#"{"c":2}"#);
    }

    #[test]
    fn a_row_ends_outside_quotation_marks() {
        let text = "a;\"b;\r\nb\";c\r\nd;5\" pipe;e\rf;\"\"\"g\"\"\n\"\n\"h\"";
        let found = split_records(text, || Box::new(CsvRowSplitter::new(b';')));
        assert_eq!(
            found,
            [
                ("a;\"b;\r\nb\";c\r\n".to_owned(), 3),
                ("d;5\" pipe;e\r".to_owned(), 4),
                ("f;\"\"\"g\"\"\n\"\n".to_owned(), 6),
                ("\"h\"".to_owned(), 6),
            ]
        );
    }

    #[test]
    fn quotation_marks_must_enclose_whole_cells() {
        for row in [
            "a;\"b\";c",
            "\"a\" ;\"\";\"\"\"b\"\"\"",
            "5\" pipe; a \"b\" ; ",
            "=\"0049\"",
        ] {
            assert_eq!(check_quotes(row.as_bytes(), b';', 7), Ok(()), "{row}");
        }
        for (row, words) in [
            ("z1;\"He said;1\nz2;hi;2\nz3;\"x\";3", "line 7 is closed before"),
            ("\"Ann \\\"Rex\\\" Lee\"", "line 7 is closed before"),
            ("\"a\r\nb\";\"Bob\" Smith", "line 8 is closed before"),
            ("\"a\rb\nc\"; \"d; e\"", "line 9 follows a blank"),
            ("a;\"b\"\"", "line 7 is not closed"),
        ] {
            let why = check_quotes(row.as_bytes(), b';', 7).unwrap_err();
            assert!(why.contains(words), "{row}: {why}");
        }
    }
}
