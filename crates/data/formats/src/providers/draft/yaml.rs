//! Finds the names and values in a text with YAML, as Rails writes it into a column.
//!
//! This is not a parser. The values are only examined, so it is enough to know the path of each.
//! A text that is cut off or has tags of Ruby, which a parser would refuse, must be examined too.

use std::sync::LazyLock;

use regex::Regex;

use crate::providers::names;

/// The start of an entry: `name: `, `:name: `, `- name: ` or `"name":`.
static KEY: LazyLock<Regex> =
    LazyLock::new(|| names::pattern(r#"^[\s-]*(?::?([\w.-]{1,64}):(?:\s|$)|:?["']([^"']{1,64})["']:)"#));

/// A line of the text.
pub(super) struct Line<'t> {
    /// With its line end.
    pub(super) text: &'t str,
    /// The path of each value in it, such as `settings.otp.secret`, and the value.
    pub(super) values: Vec<(String, &'t str)>,
}

/// Whether the text begins like a document, or with an entry.
pub(super) fn is_yaml(text: &str) -> bool {
    text.starts_with("---") || (text.contains(':') && KEY.is_match(text))
}

/// The lines of the text in the field `name`.
pub(super) fn lines<'t>(name: &str, text: &'t str) -> impl Iterator<Item = Line<'t>> {
    // The entries that the line is in, each with its indentation and its path.
    let mut open: Vec<(usize, String)> = Vec::new();
    text.split_inclusive('\n').map(move |text| {
        let indentation = text.len() - text.trim_start_matches([' ', '-']).len();
        if !text.trim().is_empty() {
            open.retain(|(outer, _)| *outer < indentation);
        }
        let outer = open.last().map_or(name, |(_, path)| path);
        let (path, rest) = entry(outer, text);
        let values = match rest.trim_start().starts_with(['{', '[']) {
            true => rest
                .split(['{', '}', '[', ']', ','])
                .map(|item| entry(&path, item))
                .collect(),
            false => vec![(path.clone(), rest)],
        };
        if rest.len() < text.len() {
            open.push((indentation, path));
        }
        let values = values.into_iter().map(|(path, value)| (path, bare(value)));
        Line {
            text,
            values: values.filter(|(_, value)| !value.is_empty()).collect(),
        }
    })
}

/// The path of an entry and the text after its name. Without a name, the path is `outer`.
fn entry<'t>(outer: &str, text: &'t str) -> (String, &'t str) {
    match KEY.captures(text).map(|found| found.extract()) {
        Some((start, [key])) => (format!("{outer}.{key}"), &text[start.len()..]),
        None => (outer.to_owned(), text),
    }
}

/// A value without the marks of lists, tags, symbols and quotations. Empty if there is none.
fn bare(value: &str) -> &str {
    let mut value = value
        .trim()
        .trim_start_matches("---")
        .trim_start_matches("- ")
        .trim_start();
    if value.starts_with('!') {
        value = value.split_once(' ').map_or("", |(_, rest)| rest);
    }
    match value {
        "|" | "|-" | ">" | ">-" | "~" | "null" | "..." => "",
        _ => value.trim_start_matches(':').trim_matches(['"', '\'']),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_has_its_path() {
        let text = "--- !ruby/hash:Settings\n:otp:\n  :secret: 'A B'\nroles:\n- :admin\nkey: !binary |-\n  QUJD\n\n  REVG\n\
                    mail: {daily: true, \"to\":\"x\"}\nnone: ~\n";
        let values: Vec<String> = lines("c", text)
            .flat_map(|line| line.values)
            .map(|(path, value)| format!("{path}={value}"))
            .collect();
        let expected = [
            "c.otp.secret=A B",
            "c.roles=admin",
            "c.key=QUJD",
            "c.key=REVG",
            "c.mail.daily=true",
            "c.mail.to=x",
        ];
        assert_eq!(values, expected);
        assert_eq!(lines("c", text).map(|line| line.text).collect::<String>(), text);
    }

    #[test]
    fn addresses_and_times_are_no_entries() {
        for text in ["https://example.org", "10:30", "Call at 10: she is in"] {
            assert!(!is_yaml(text), "{text}");
        }
    }
}
