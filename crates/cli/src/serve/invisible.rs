//! Finds invisible and look-alike characters. They get into a configuration that is copied from a
//! web page or a chat, and cause parse errors in text that looks correct.

use serde_json::Value;

/// Describes the first invisible or look-alike character in a file, with its line and column.
/// Comments are ignored.
pub(super) fn find_invisible_char_in_text(text: &str) -> Option<String> {
    let lines = text.trim_start_matches('\u{feff}').lines();
    lines.zip(1..).find_map(|(line, number)| {
        let code = line.split('#').next()?;
        let (what, column) = code
            .chars()
            .zip(1..)
            .find_map(|(c, at)| Some((describe_character(c)?, at)))?;
        Some(format!(
            "line {number} has {what} in column {column}; type this part again"
        ))
    })
}

/// Describes the first invisible or look-alike character in the names or values of the settings
/// below `path`.
pub(super) fn find_invisible_char_in_settings(path: &str, settings: &Value) -> Option<String> {
    let within = |path: &str, text: &str| {
        let what = text.chars().find_map(describe_character)?;
        Some(format!("{path} has {what}; type it again"))
    };
    match settings {
        Value::String(text) => within(path, text),
        Value::Array(entries) => entries
            .iter()
            .find_map(|entry| find_invisible_char_in_settings(path, entry)),
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            let path = format!("{path}.{name}");
            let path = path.trim_start_matches('.');
            within(path, name).or_else(|| find_invisible_char_in_settings(path, value))
        }),
        _ => None,
    }
}

fn describe_character(character: char) -> Option<String> {
    let name = match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}' => {
            "an invisible character"
        }
        '\u{2018}'..='\u{201f}' => "a typographic quotation mark",
        '\u{2010}'..='\u{2015}' | '\u{2212}' => "a dash that is not a hyphen",
        '\t' | '\n' | '\r' | ' ' => return None,
        other if other.is_control() => "a control character",
        other if other.is_whitespace() => "an unusual space",
        _ => return None,
    };
    Some(format!("{name} (U+{:04X})", u32::from(character)))
}
