//! Detects the format of a text: one record per line, records that span lines, or the rows of a
//! table.
//!
//! The decision uses as little text as possible, because the rest of a pipe may arrive much later.

use serde::de::IgnoredAny;

use super::rows::ForeignTable;
use super::table::Header;
use crate::providers::Origin;
use crate::text::RECORD_BYTES_MAX;

/// Maximum number of lines searched for a header or a JSON object. Tables often have titles above
/// them.
const PREAMBLE_LINES_MAX: usize = 20;

/// The format of a text.
#[derive(Debug, PartialEq)]
pub(super) enum TextFormat {
    /// JSON Lines. An invalid line does not affect the others.
    Lines,
    /// JSON objects in sequence or in arrays, over any number of lines.
    Items,
    /// Multi-line JSON that follows other text. The number is the length of that text in bytes.
    ItemsAfterPreamble(usize),
    /// A table, with the number of bytes above its first row.
    Table(usize, TableColumns),
    /// The format was not recognized.
    Unknown,
}

/// The columns of a table.
#[derive(Debug, PartialEq)]
pub(super) enum TableColumns {
    /// The columns are fields of accounts.
    Accounts(Header),
    /// The columns are fields of users, as another program names them.
    Users(ForeignTable),
}

impl TableColumns {
    /// Reads a line as the first one of a table.
    fn parse_header(line: &[u8], origin: &Origin) -> Option<TableColumns> {
        match origin {
            Origin::Holdfast => Header::parse(line).map(TableColumns::Accounts),
            Origin::Json(_) => None,
            Origin::Table(mapping) => {
                ForeignTable::parse_mapped_header(line, mapping).map(TableColumns::Users)
            }
            Origin::Service(service, mapping) => {
                ForeignTable::parse_service_header(line, *service, mapping).map(TableColumns::Users)
            }
        }
    }

    pub(super) fn separator(&self) -> u8 {
        match self {
            TableColumns::Accounts(header) => header.separator,
            TableColumns::Users(rows) => rows.separator,
        }
    }

    /// Whether the first row names the columns.
    pub(super) fn has_header(&self) -> bool {
        match self {
            TableColumns::Accounts(_) => true,
            TableColumns::Users(rows) => rows.has_header,
        }
    }
}

/// Detects the format of a text from its first bytes, `head`. Returns `None` if more text is
/// needed. `all` says that `head` is the whole text.
pub(super) fn detect_format(head: &[u8], all: bool, origin: &Origin) -> Option<TextFormat> {
    let start = head.iter().position(|byte| !is_blank(*byte));
    let Some(start) = start else {
        return all.then_some(TextFormat::Lines);
    };
    match head[start] {
        b'[' => Some(TextFormat::Items),
        b'{' => detect_json_object_format(&head[start..], all),
        _ => detect_format_from_leading_lines(head, all, origin),
    }
}

/// Whether the byte is white space, or part of a byte order mark left by concatenating files.
fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, 0xef | 0xbb | 0xbf)
}

/// The format of a text that begins with an object. If the object continues after the first line,
/// it spans several lines. If another object follows on the same line, the objects are not
/// separated by line ends.
fn detect_json_object_format(head: &[u8], all: bool) -> Option<TextFormat> {
    let line_end = head.iter().position(|byte| *byte == b'\n');
    let line = &head[..line_end.unwrap_or(head.len())];
    let mut values = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
    let first = values.next();
    match first {
        Some(Ok(_)) => {
            let behind = line[values.byte_offset()..]
                .iter()
                .find(|byte| !byte.is_ascii_whitespace());
            match behind {
                Some(b'{' | b'[') => Some(TextFormat::Items),
                Some(_) => Some(TextFormat::Lines),
                None => (all || line_end.is_some()).then_some(TextFormat::Lines),
            }
        }
        Some(Err(error)) if error.is_eof() => is_multiline_json(head, all).map(|continues| {
            if continues {
                TextFormat::Items
            } else {
                TextFormat::Lines
            }
        }),
        _ => Some(TextFormat::Lines),
    }
}

/// Whether the first line begins a JSON value that continues in the next lines, or `None` if more
/// text is needed.
fn is_multiline_json(head: &[u8], all: bool) -> Option<bool> {
    let Some(line_end) = head.iter().position(|byte| *byte == b'\n') else {
        // There is only one line, and it has not ended.
        let endless = head.len() > RECORD_BYTES_MAX;
        return (all || endless).then_some(false);
    };
    let next = head[line_end..]
        .iter()
        .position(|byte| !byte.is_ascii_whitespace());
    let with_next = match next {
        Some(next) => &head[..=line_end + next],
        None if all => head,
        None => return None,
    };
    Some(match serde_json::from_slice::<IgnoredAny>(with_next) {
        Ok(_) => true,
        Err(error) => error.is_eof(),
    })
}

/// Detects the format of a text that does not begin with JSON: its first line is a header, a title
/// above one, or an invalid line.
fn detect_format_from_leading_lines(head: &[u8], all: bool, origin: &Origin) -> Option<TextFormat> {
    let mut at = 0;
    let mut seen = 0;
    while at < head.len() {
        let rest = &head[at..];
        let end = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        if end.is_none() && !all && head.len() <= RECORD_BYTES_MAX {
            return None;
        }
        let line = &rest[..end.unwrap_or(rest.len())];
        let content = line.trim_ascii();
        // Detect JSON that spans several lines, each of which would be rejected as JSON Lines. A
        // line that is only `{`, or begins with `[`, never occurs in JSON Lines.
        if (content == b"{" || content.starts_with(b"[")) && is_multiline_json(rest, all)? {
            return Some(TextFormat::ItemsAfterPreamble(at));
        }
        if content.starts_with(b"{") {
            return Some(TextFormat::Lines);
        }
        if let Some(table) = TableColumns::parse_header(line, origin) {
            // Skip the lines above a header. If the table has no header, keep them, because they
            // may be the parts of a broken row.
            return Some(TextFormat::Table(if table.has_header() { at } else { 0 }, table));
        }
        seen += usize::from(!content.is_empty());
        if seen >= PREAMBLE_LINES_MAX {
            return Some(TextFormat::Unknown);
        }
        at += line.len() + 1;
    }
    (all || head.len() > RECORD_BYTES_MAX).then_some(TextFormat::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detect_format(head: &[u8], all: bool) -> Option<TextFormat> {
        super::detect_format(head, all, &Origin::Holdfast)
    }

    #[test]
    fn the_format_is_detected_from_the_first_lines() {
        for (text, form) in [
            ("", TextFormat::Lines),
            ("\n \r\n", TextFormat::Lines),
            ("{\"a\":1}\n{\"b\":1}\n", TextFormat::Lines),
            ("{\"a\":1}\r\n", TextFormat::Lines),
            ("{\"a\":1}", TextFormat::Lines),
            // An invalid first line does not affect the others.
            ("{\"a\":1\n{\"b\":1}\n", TextFormat::Lines),
            ("{\"a\":\"x\n{\"b\":1}\n", TextFormat::Lines),
            ("{\"a\":1} x\n{\"b\":1}\n", TextFormat::Lines),
            ("nonsense\n{\"b\":1}\n", TextFormat::Lines),
            ("[{\"a\":1}]", TextFormat::Items),
            ("\u{feff}[\n{\"a\":1}]", TextFormat::Items),
            ("{\n  \"a\": 1\n}\n", TextFormat::Items),
            ("{\"a\":[\n{\"b\":1}]}", TextFormat::Items),
            ("{\"a\":1}{\"b\":1}", TextFormat::Items),
            ("{\"a\":1}\r{\"b\":1}", TextFormat::Items),
            (
                "// all\n[\n  {\n    \"a\": 1\n  }\n]\n",
                TextFormat::ItemsAfterPreamble(7),
            ),
            (
                "# all\r\n\r\n[{\"a\":1},\r\n{\"b\":1}]",
                TextFormat::ItemsAfterPreamble(9),
            ),
            ("# one\n{\n  \"a\": 1\n}", TextFormat::ItemsAfterPreamble(6)),
            ("nonsense\n{\n{\"b\":1}\n", TextFormat::Lines),
            ("nonsense\n[INFO] x\n[1]\n{\"b\":1}\n", TextFormat::Lines),
            ("nonsense", TextFormat::Unknown),
            ("\"ann\"\n5\n", TextFormat::Unknown),
        ] {
            assert_eq!(detect_format(text.as_bytes(), true), Some(form), "{text:?}");
        }
        let Some(TextFormat::Table(above, _)) =
            detect_format(b"Our customers\n\nE-Mail;Display name\na@b.example;A\n", true)
        else {
            panic!("a title above the header");
        };
        assert_eq!(above, 15);
    }

    #[test]
    fn the_format_is_detected_from_as_little_text_as_possible() {
        assert_eq!(detect_format(b"{\"a\":1}\n", false), Some(TextFormat::Lines));
        assert_eq!(detect_format(b"{\"a\":1}", false), None);
        assert_eq!(detect_format(b"{\n", false), None);
        assert_eq!(detect_format(b"{\n\"", false), Some(TextFormat::Items));
        assert_eq!(detect_format(b"ema", false), None);
        assert!(matches!(
            detect_format(b"email\n", false),
            Some(TextFormat::Table(0, _))
        ));
        let endless = vec![b'a'; RECORD_BYTES_MAX + 1];
        assert_eq!(detect_format(&endless, false), Some(TextFormat::Unknown));
    }
}
