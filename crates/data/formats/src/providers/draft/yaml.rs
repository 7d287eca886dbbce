//! Finds the names and values in a text with YAML, as Rails writes it into a column.
//!
//! This is not a parser. The values are only examined, so it is enough to know the path of each.
//! A text that is cut off or has tags of Ruby, which a parser would refuse, must be examined too.

use std::sync::LazyLock;

use regex::Regex;

use crate::providers::names;

/// The start of an entry: `name: `, `:name: `, `- name: ` or `"name":`.
static KEY_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    names::compile_regex(r#"^[\s-]*(?::?([\w.-]{1,64}):(?:\s|$)|:?["']([^"']{1,64})["']:)"#)
});

/// A line of a YAML text.
pub(super) struct YamlLine<'t> {
    /// The line, including its line end.
    pub(super) text: &'t str,
    /// The path of each value in the line, such as `settings.otp.secret`, and the value.
    pub(super) values: Vec<(String, &'t str)>,
}

/// Whether the text begins with YAML's `---` or with a key.
pub(super) fn is_yaml(text: &str) -> bool {
    text.starts_with("---") || (text.contains(':') && KEY_PATTERN.is_match(text))
}

/// Splits the YAML text of the field `name` into lines, each with the paths of its values.
pub(super) fn parse_lines<'t>(name: &str, text: &'t str) -> impl Iterator<Item = YamlLine<'t>> {
    // The YAML keys that enclose the current line, each with its indentation and its path.
    let mut open: Vec<(usize, String)> = Vec::new();
    text.split_inclusive('\n').map(move |text| {
        let indentation = text.len() - text.trim_start_matches([' ', '-']).len();
        if !text.trim().is_empty() {
            open.retain(|(outer, _)| *outer < indentation);
        }
        let outer = open.last().map_or(name, |(_, path)| path);
        let (path, rest) = split_key(outer, text);
        let values = match rest.trim_start().starts_with(['{', '[']) {
            true => rest
                .split(['{', '}', '[', ']', ','])
                .map(|item| split_key(&path, item))
                .collect(),
            false => vec![(path.clone(), rest)],
        };
        if rest.len() < text.len() {
            open.push((indentation, path));
        }
        let values = values
            .into_iter()
            .map(|(path, value)| (path, strip_yaml_syntax(value)));
        YamlLine {
            text,
            values: values.filter(|(_, value)| !value.is_empty()).collect(),
        }
    })
}

/// The path of an entry and the text after its name. Without a name, the path is `outer`.
fn split_key<'t>(outer: &str, text: &'t str) -> (String, &'t str) {
    match KEY_PATTERN.captures(text).map(|found| found.extract()) {
        Some((start, [key])) => (format!("{outer}.{key}"), &text[start.len()..]),
        None => (outer.to_owned(), text),
    }
}

/// Strips YAML's list markers, tags, symbol colons and quotes from a value. Empty for null.
fn strip_yaml_syntax(value: &str) -> &str {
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
        let values: Vec<String> = parse_lines("c", text)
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
        assert_eq!(
            parse_lines("c", text).map(|line| line.text).collect::<String>(),
            text
        );
    }

    #[test]
    fn addresses_and_times_are_no_entries() {
        for text in ["https://example.org", "10:30", "Call at 10: she is in"] {
            assert!(!is_yaml(text), "{text}");
        }
    }
}
