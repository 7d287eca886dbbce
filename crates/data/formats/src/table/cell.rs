//! The text in the cells of a CSV file, as `export` writes it and `import` reads it.
//!
//! Spreadsheets change some text. They calculate text that looks like a formula, and take other
//! text for a number or a date: the phone number `+4930123456` loses its `+`, the postcode `01099`
//! its zero, and `3-4` becomes a day. An import refuses text that a spreadsheet seems to have
//! damaged, and takes an empty cell for a missing value. So an export marks all such text with an
//! apostrophe in front, and an import removes the apostrophe.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_wire::v1;
use serde_json::json;
use v1::attribute::Value;

use crate::json::time_text;

/// What spreadsheets show instead of a value that they cannot calculate.
const SPREADSHEET_ERRORS: [&str; 7] = ["#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NULL!", "#NUM!"];

/// What a column contains. It decides which changes by a spreadsheet can be recognized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContentKind {
    /// Account ids or identifiers.
    Ids,
    /// Attributes that are text.
    Text,
    /// Any other content, such as numbers, flags or times.
    Other,
}

/// Formats a value as a CSV cell, with an apostrophe if a spreadsheet would change it.
pub(crate) fn format(value: &Value) -> String {
    let text = value_text(value);
    match value {
        // A number may begin with a minus sign. Spreadsheets do not take it for a formula.
        Value::Int64Value(_) | Value::DoubleValue(_) => text,
        _ if needs_escape(&text) => format!("'{text}"),
        _ => text,
    }
}

/// The value as text.
pub(crate) fn value_text(value: &Value) -> String {
    match value {
        Value::StringValue(text) => text.clone(),
        Value::Int64Value(number) => number.to_string(),
        Value::DoubleValue(number) => json!(number).to_string(),
        Value::BoolValue(truth) => truth.to_string(),
        Value::BytesValue(bytes) => STANDARD.encode(bytes),
        Value::TimestampValue(time) => time_text(*time),
        Value::StringListValue(list) => join_list(&list.values),
    }
}

/// The text after an escaping apostrophe, or `None` if the cell is not escaped.
pub(crate) fn unescape(cell: &str) -> Option<&str> {
    cell.strip_prefix('\'').filter(|text| needs_escape(text))
}

/// Whether a spreadsheet or an import would change this text.
fn needs_escape(text: &str) -> bool {
    // Text that already looks escaped needs a second apostrophe, because an import removes the
    // first.
    let text = text.trim_start_matches('\'');
    text.is_empty()
        || text.starts_with(['=', '+', '-', '@'])
        || text.starts_with(char::is_whitespace)
        || is_spreadsheet_error(text)
        || is_null(text)
        || (looks_like_number_or_date(text) && !is_spreadsheet_safe_number(text))
}

/// Whether a spreadsheet may take this text for a number, a date or a time.
fn looks_like_number_or_date(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_digit() || b"+-/.,: eE".contains(&byte);
    text.bytes().any(|byte| byte.is_ascii_digit()) && text.bytes().all(is_part)
}

/// Whether a spreadsheet saves this number unchanged. Spreadsheets remove leading zeros and
/// trailing decimal zeros, and keep only fifteen digits.
fn is_spreadsheet_safe_number(text: &str) -> bool {
    let (whole, decimals) = match text.split_once('.') {
        Some((whole, decimals)) => (whole, Some(decimals)),
        None => (text, None),
    };
    text.len() <= 15
        && is_digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && decimals.is_none_or(|decimals| is_digits(decimals) && !decimals.ends_with('0'))
}

/// Checks that a spreadsheet has not damaged the value of a cell.
pub(crate) fn check_spreadsheet_damage(text: &str, content: ContentKind) -> Result<(), String> {
    if is_spreadsheet_error(text) {
        return Err(format!(
            "`{text}` is not a value: the spreadsheet had an error, or the column was too narrow"
        ));
    }
    if content != ContentKind::Other && is_scientific_notation(text) {
        return Err(format!(
            "`{text}` is a number whose last digits were removed by a spreadsheet: format the column as \
             text, enter the values again and save the table"
        ));
    }
    if content == ContentKind::Ids && is_null(text) {
        return Err(format!(
            "`{text}` is what a database writes for no value; empty the cell, or import with --from csv"
        ));
    }
    if content == ContentKind::Ids && has_added_decimals(text) {
        return Err(format!(
            "`{text}` is a number that a program has changed, and zeros or a + at its start may be missing; \
             save the column as text"
        ));
    }
    Ok(())
}

/// Whether the text is a database's spelling of NULL. `Null` is not, because it is a family name.
pub(crate) fn is_null(text: &str) -> bool {
    const NULLS: [&str; 7] = ["NULL", "null", "\\N", "(null)", "(NULL)", "<null>", "[NULL]"];
    NULLS.contains(&text) || text.starts_with("0000-00-00")
}

/// Whether a spreadsheet could not calculate or show the value.
pub(crate) fn is_spreadsheet_error(text: &str) -> bool {
    SPREADSHEET_ERRORS.contains(&text) || (text.len() > 2 && text.bytes().all(|byte| byte == b'#'))
}

/// Whether a spreadsheet removed the last digits of a number: `4.9E+11`, `4,915E+12`.
fn is_scientific_notation(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.split_once(['E', 'e']) else {
        return false;
    };
    exponent.strip_prefix('+').is_some_and(is_digits) && is_digits(&mantissa.replacen(['.', ','], "", 1))
}

/// Whether a program has added decimals to a whole number, as in `41446681842.0` or `7,00`.
fn has_added_decimals(text: &str) -> bool {
    let whole = [".0", ",0", ".00", ",00"]
        .into_iter()
        .find_map(|decimals| text.strip_suffix(decimals));
    whole.is_some_and(|whole| is_digits(whole.trim_start_matches(['+', '-'])))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads true or false. Spreadsheets write these words in the language of their user, and
/// databases write only the first letter.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" | "wahr" | "ja" | "vrai" | "oui" | "vero" | "sì" | "verdadero"
        | "sí" | "verdadeiro" | "sim" | "waar" | "prawda" | "tak" => Ok(true),
        "false" | "f" | "no" | "n" | "0" | "falsch" | "nein" | "faux" | "non" | "falso" | "não"
        | "onwaar" | "nee" | "fałsz" | "nie" => Ok(false),
        _ => Err(format!(
            "`{text}` is neither true nor false; write one of these words"
        )),
    }
}

/// Joins a list with semicolons. Uses a JSON array if [`parse_list`] would split the result
/// differently.
fn join_list(texts: &[String]) -> String {
    let joined = texts.join(";");
    let is_same = parse_list(&joined).is_ok_and(|read| read == texts);
    // An empty cell would be read as no value, so an empty list is written as JSON.
    if is_same && !joined.is_empty() {
        joined
    } else {
        json!(texts).to_string()
    }
}

/// Reads a list: a JSON array, or items with one kind of separator between them.
pub(crate) fn parse_list(text: &str) -> Result<Vec<String>, String> {
    let form = r#"write a JSON array, such as ["Paris, France","Rome"]"#;
    // `{a,b}` is how PostgreSQL exports a list.
    if text.starts_with(['[', '{']) {
        return serde_json::from_str(text).map_err(|_| format!("`{text}` is not a list of texts; {form}"));
    }
    if text.contains(',') && text.contains(';') {
        return Err(format!(
            "`{text}` has commas and semicolons, and only one of them can separate the items; {form}"
        ));
    }
    let items = text.split([',', ';']).map(str::trim);
    Ok(items.filter(|item| !item.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_identifiers_with_added_decimals_are_refused() {
        for text in ["41446681842.0", "+41446681842,0", "7.00", "-7,00"] {
            let why = check_spreadsheet_damage(text, ContentKind::Ids).unwrap_err();
            assert!(why.contains("save the column as text"), "{text}: {why}");
        }
        for text in ["41446681842", "044.668.18.00", "ann.0", "v1.0", ".0", "1.50"] {
            assert_eq!(check_spreadsheet_damage(text, ContentKind::Ids), Ok(()), "{text}");
        }
        // As an attribute, `2.0` may be the version of a program.
        assert_eq!(check_spreadsheet_damage("2.0", ContentKind::Text), Ok(()));
    }

    #[test]
    fn true_and_false_may_be_words_of_other_languages() {
        for text in ["TRUE", "WAHR", "ja", "Vrai", "SÌ", "1", "t", "Y"] {
            assert_eq!(parse_bool(text), Ok(true), "{text}");
        }
        for text in ["False", "FALSCH", "Nein", "faux", "Falso", "FAŁSZ", "0", "f", "N"] {
            assert_eq!(parse_bool(text), Ok(false), "{text}");
        }
        // An `x` is ambiguous, because it may also mean no.
        for text in ["x", "n/a", "2"] {
            assert!(parse_bool(text).unwrap_err().contains("neither true nor false"));
        }
    }

    #[test]
    fn text_that_would_change_is_marked() {
        let cell = |text: &str| format(&Value::StringValue(text.to_owned()));
        for text in [
            "=1+1",
            "+4930123456",
            "-5",
            "@SUM(A1)",
            "\tx",
            "\rx",
            "",
            "'",
            "'=1",
            "#N/A",
            "####",
            "4.9E+11",
            "12e4",
            "01099",
            "7.0",
            "4111111111111111",
            "3-4",
            "2026-12-24",
            "12:30",
            "NULL",
        ] {
            assert_eq!(cell(text), format!("'{text}"));
            assert_eq!(unescape(&cell(text)), Some(text));
        }
        for text in [
            "'t Hooft", "a=b", "Zoë", "#1", "0", "49", "1.5", "0.25", "12a", "e-mail",
        ] {
            assert_eq!(cell(text), text);
            assert_eq!(unescape(text), None);
        }
        assert_eq!(format(&Value::Int64Value(-5)), "-5");
        assert_eq!(format(&Value::DoubleValue(-1e21)), "-1e+21");
    }

    #[test]
    fn a_list_is_joined_if_it_can_be_split_again() {
        for (texts, cell) in [
            (&["a@b.example", "c@d.example"][..], "a@b.example;c@d.example"),
            (&["a b"][..], "a b"),
            (&["a;b"][..], r#"["a;b"]"#),
            (&[" a"][..], r#"[" a"]"#),
            (&["a, b", "c"][..], r#"["a, b","c"]"#),
            (&["{a}"][..], r#"["{a}"]"#),
            (&[r#"["a"]"#][..], r#"["[\"a\"]"]"#),
            (&[][..], "[]"),
        ] {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            assert_eq!(join_list(&texts), cell);
            assert_eq!(parse_list(cell).unwrap(), texts);
        }
    }

    #[test]
    fn the_items_of_a_list_are_separated_in_one_way() {
        for (text, items) in [
            ("a, b", &["a", "b"][..]),
            ("New York;Bern;", &["New York", "Bern"]),
            (r#"["Zürich, Schweiz","Bern"]"#, &["Zürich, Schweiz", "Bern"]),
            ("[]", &[]),
        ] {
            assert_eq!(parse_list(text).unwrap(), items, "{text}");
        }
        for text in ["Zürich, Schweiz;Bern", "['a', 'b']", "{a,b}", "[1,2]"] {
            assert!(
                parse_list(text).unwrap_err().contains("write a JSON array"),
                "{text}"
            );
        }
    }
}
