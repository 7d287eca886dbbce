//! Refuses numbers that would lose digits.
//!
//! A JSON parser converts integers above 64 bits to floats, and rounds digits that a float cannot
//! hold. A card number, for example, would lose its last digits. Such numbers are found in the text
//! before it is parsed, and refused with the name of their field. Strings can contain any number of
//! digits.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

/// Number of digits that every float can hold.
const FLOAT_EXACT_DIGITS_MAX: usize = 15;
/// Maximum number of significant digits of a float.
const FLOAT_DIGITS_MAX: usize = 767;

/// Checks the attributes of an account. An error begins with the field. Invalid JSON is ignored
/// here, because the parser reports it.
pub(super) fn check_account_numbers(text: &str) -> Result<(), String> {
    #[derive(Deserialize)]
    struct Account<'a> {
        #[serde(borrow, default)]
        attributes: Option<BTreeMap<String, &'a RawValue>>,
    }
    if !has_long_number(text) {
        return Ok(());
    }
    let attributes = serde_json::from_str::<Account>(text)
        .ok()
        .and_then(|account| account.attributes);
    for (name, value) in attributes.unwrap_or_default() {
        check_attribute_precision(value.get()).map_err(|why| format!("attributes.{name}: {why}"))?;
    }
    Ok(())
}

/// Checks that the number in one attribute keeps all its digits. The attribute may be a bare value
/// or a typed object.
pub(super) fn check_attribute_precision(text: &str) -> Result<(), String> {
    match text.trim_start().as_bytes() {
        [b'-' | b'0'..=b'9', ..] => check_precision(text.trim(), false),
        [b'{', ..] => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).unwrap_or_default();
            for (name, value) in fields {
                if value
                    .get()
                    .starts_with(['-', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9'])
                {
                    check_precision(value.get(), name == "double")?;
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The JSON text with quotation marks around the numbers that would lose digits. They are then read
/// as text, with all their digits.
pub(super) fn quote_lossy_numbers(text: &str) -> Cow<'_, str> {
    if !has_long_number(text) {
        return Cow::Borrowed(text);
    }
    let mut kept = String::with_capacity(text.len() + 16);
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| matches!(c, '"' | '-' | '0'..='9')) {
        kept.push_str(&rest[..at]);
        rest = &rest[at..];
        let is_string = rest.starts_with('"');
        let length = if is_string {
            json_string_length(rest)
        } else {
            let is_behind = |c: char| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E');
            rest.find(is_behind).unwrap_or(rest.len())
        };
        let (token, behind) = rest.split_at(length);
        if is_string || check_precision(token, false).is_ok() {
            kept.push_str(token);
        } else {
            kept.push('"');
            kept.push_str(token);
            kept.push('"');
        }
        rest = behind;
    }
    kept.push_str(rest);
    Cow::Owned(kept)
}

/// The length of the string at the start of a JSON text, with its quotation marks.
fn json_string_length(text: &str) -> usize {
    let mut escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// Whether the text may contain a number that has to be checked. A false positive only costs time.
fn has_long_number(text: &str) -> bool {
    let mut digits = 0;
    let mut before = 0;
    for byte in text.bytes() {
        match byte {
            b'0'..=b'9' => digits += 1,
            b'.' => {}
            // A negative exponent means a tiny number, which may be rounded to 0.
            b'-' if matches!(before, b'e' | b'E') => return true,
            _ => digits = 0,
        }
        if digits > FLOAT_EXACT_DIGITS_MAX {
            return true;
        }
        before = byte;
    }
    false
}

/// Checks a number. An integer must fit into 64 bits, unless its type is float, because JavaScript
/// writes floats up to 1e21 without a decimal point. A float must keep all digits.
pub(super) fn check_precision(text: &str, float: bool) -> Result<(), String> {
    let remedy = "write it as a string, in quotation marks";
    if !float && !text.contains(['.', 'e', 'E']) {
        return match text.parse::<i64>() {
            Ok(_) => Ok(()),
            Err(_) => Err(format!(
                "{text} does not fit into a signed 64-bit integer; {remedy}"
            )),
        };
    }
    let digits = significant_digits(text);
    let Ok(value) = text.parse::<f64>() else {
        return Ok(());
    };
    let kept = match digits.len() {
        0 => return Ok(()),
        count if count > FLOAT_DIGITS_MAX => false,
        count => value.is_finite() && significant_digits(&format!("{value:.*e}", count - 1)) == digits,
    };
    if kept {
        Ok(())
    } else {
        Err(format!(
            "a 64-bit float cannot hold {text}: it would become {value:?}; {remedy}"
        ))
    }
}

/// The digits of a number without leading and trailing zeros.
fn significant_digits(text: &str) -> String {
    let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_would_lose_digits_are_refused() {
        for fine in [
            "0",
            "-0",
            "5",
            "-9223372036854775808",
            "9223372036854775807",
            "0.1",
            "1.50",
            "97.03530008941863",
            "1e21",
            "5e-324",
            "1.7976931348623157e308",
            "0.10000000000000000555",
            "-0.0",
            "0e-999",
        ] {
            assert_eq!(check_attribute_precision(fine), Ok(()), "{fine}");
        }
        for refused in [
            "9223372036854775808",
            "12345678901234567890123",
            "3.14159265358979323846",
            "12345678901234567.89",
            "1e400",
            "1e-400",
        ] {
            assert!(check_attribute_precision(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn a_float_may_have_the_form_that_javascript_writes() {
        for fine in ["3", "100000000000000000000", "123456789012345680000"] {
            assert_eq!(
                check_attribute_precision(&format!(r#"{{"double":{fine}}}"#)),
                Ok(()),
                "{fine}"
            );
        }
        for refused in ["9007199254740993", "12345678901234567890123"] {
            assert!(check_attribute_precision(&format!(r#"{{"double":{refused}}}"#)).is_err());
        }
        assert!(check_attribute_precision(r#"{"int64":12345678901234567890123}"#).is_err());
    }

    #[test]
    fn numbers_that_would_lose_digits_can_be_read_as_text() {
        for (text, kept) in [
            (r#"{"a":5,"b":[-1.5,12]}"#, r#"{"a":5,"b":[-1.5,12]}"#),
            (
                r#"{"id": 109876543210987654321, "at":1601998535000}"#,
                r#"{"id": "109876543210987654321", "at":1601998535000}"#,
            ),
            (
                r#"{"a":"\"12345678901234567890123","b":3.14159265358979323846}"#,
                r#"{"a":"\"12345678901234567890123","b":"3.14159265358979323846"}"#,
            ),
        ] {
            assert_eq!(quote_lossy_numbers(text), kept);
        }
    }

    #[test]
    fn errors_name_the_field_and_strings_are_not_checked() {
        let why = check_account_numbers(r#"{"attributes":{"card":12345678901234567890123}}"#).unwrap_err();
        assert!(
            why.starts_with("attributes.card: 12345678901234567890123 does not fit"),
            "{why}"
        );
        for fine in [
            r#"{"attributes":{"card":"12345678901234567890123"}}"#,
            r#"{"identifiers":[{"kind":"external","issuer":"a","value":"109876543210987654321"}]}"#,
            r#"{"attributes":{"card":12345678901234567890123}"#,
        ] {
            assert_eq!(check_account_numbers(fine), Ok(()), "{fine}");
        }
    }
}
