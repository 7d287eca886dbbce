//! Reads one account from its text. Errors name the path of the field and use JSON's terms for
//! expected and actual types.

use serde::de::DeserializeOwned;
use serde_json::error::Category;
use serde_json::{Map, Value};

use super::{AccountJson, numbers};

/// Parses an account from JSON text.
pub(crate) fn account(text: &str) -> Result<AccountJson, String> {
    // serde would accept an array as the list of fields in order.
    if !text.trim_start().starts_with('{') {
        return Err("this is not a JSON object, as in {\"account_id\":\"ada\"}".to_owned());
    }
    numbers::check_account_numbers(text).map_err(|why| field_error(&why))?;
    // Tracking the JSON path copies each field name, so it is used only after a parse error.
    let mut account = serde_json::from_str(text).or_else(|_| parse_with_error_paths(text))?;
    check_resource_name(&mut account).map_err(|why| field_error(&why))?;
    Ok(account)
}

fn parse_with_error_paths(text: &str) -> Result<AccountJson, String> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let account =
        serde_path_to_error::deserialize(&mut parser).map_err(|error| describe_parse_error(&error, false))?;
    parser.end().map_err(|error| syntax_error_message(&error))?;
    Ok(account)
}

/// Parses a JSON array in a table cell. An error message contains no value.
pub(crate) fn parse_list<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, String> {
    let mut parser = serde_json::Deserializer::from_str(text);
    // An outer join gives `[null]` for no entries.
    let list: Option<Vec<Option<T>>> = serde_path_to_error::deserialize(&mut parser).map_err(|error| {
        describe_parse_error(&error, true)
            .replace("field ``: ", "")
            .replace('`', "")
    })?;
    parser.end().map_err(|error| syntax_error_message(&error))?;
    Ok(list.into_iter().flatten().flatten().collect())
}

/// Parses any JSON object into its fields. A number that would lose digits becomes a string.
pub(crate) fn parse_object(text: &str) -> Result<Map<String, Value>, String> {
    if !text.trim_start().starts_with('{') {
        return Err("this is not a JSON object".to_owned());
    }
    serde_json::from_str(&numbers::quote_lossy_numbers(text)).map_err(|error| syntax_error_message(&error))
}

/// Checks that `name` is a resource name, because any other text in it would be lost. If there is
/// no `account_id`, the id is taken from `name`. Otherwise `name` is ignored, so an exported line
/// can be imported under another id.
fn check_resource_name(account: &mut AccountJson) -> Result<(), String> {
    if account.name.is_empty() {
        return Ok(());
    }
    let id = account.name.strip_prefix("realms/");
    let id = id.and_then(|rest| Some(rest.split_once("/accounts/")?.1));
    let Some(id) = id.filter(|id| !id.is_empty()) else {
        return Err(
            "name: must be a resource name such as realms/default/accounts/ada; a person's name belongs \
             in `display_name`"
                .to_owned(),
        );
    };
    if account.account_id.is_empty() {
        account.account_id = id.to_owned();
    }
    Ok(())
}

/// Rewrites a serde error in JSON's terms, with the path of the field.
fn describe_parse_error(error: &serde_path_to_error::Error<serde_json::Error>, hides_values: bool) -> String {
    let inner = error.inner();
    if inner.classify() != Category::Data {
        return syntax_error_message(inner);
    }
    let path = match error.path().to_string() {
        root if root == "." => String::new(),
        path => path,
    };
    let message = inner.to_string();
    let message = message.split(" at line ").next().unwrap_or(&message);
    if let Some((name, known)) = split_field_name(message, "unknown field ") {
        let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
        return format!(
            "unknown field `{}`; valid fields are {}",
            join_path(&path, name),
            known.join(", ")
        );
    }
    if let Some((name, _)) = split_field_name(message, "missing field ") {
        return format!("field `{}` is missing", join_path(&path, name));
    }
    if let Some((name, _)) = split_field_name(message, "duplicate field ") {
        return format!("field `{}` occurs twice", join_path(&path, name));
    }
    let expectation = message
        .strip_prefix("invalid type: ")
        .or_else(|| message.strip_prefix("invalid value: "))
        .and_then(|rest| rest.rsplit_once(", expected "));
    let is_secret = path.starts_with("credentials") || path.starts_with("consent_keys");
    match expectation {
        Some((_, expected)) if hides_values || is_secret => {
            format!("field `{path}`: expected {}", describe_expected_type(expected))
        }
        Some((found, expected)) => format!(
            "field `{path}`: expected {}, found {}",
            describe_expected_type(expected),
            describe_actual_value(found)
        ),
        None => field_error(&format!("{path}: {message}")),
    }
}

/// The message for text that is truncated or not JSON.
fn syntax_error_message(error: &serde_json::Error) -> String {
    // The text is a single line, so its line number is always 1.
    let message = error.to_string().replace(" at line 1 column", " at column");
    format!("not valid JSON: {message}")
}

/// Formats `path: why` as an error of a field.
pub fn field_error(why: &str) -> String {
    match why.split_once(": ") {
        Some((path, why)) if !path.is_empty() => format!("field `{path}`: {why}"),
        _ => why.trim_start_matches(": ").to_owned(),
    }
}

/// The name in a message such as "unknown field `name`, ...", and the rest of the message.
fn split_field_name<'a>(message: &'a str, what: &str) -> Option<(&'a str, &'a str)> {
    message.strip_prefix(what)?.strip_prefix('`')?.split_once('`')
}

/// The path of the field `name` in the object at `path`. `path` may already include the field.
fn join_path(path: &str, name: &str) -> String {
    if path.is_empty() || path == name || path.ends_with(&format!(".{name}")) {
        if path.is_empty() { name } else { path }.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

fn describe_expected_type(expected: &str) -> &str {
    match expected {
        "a sequence" => "an array",
        "a map" => "an object",
        "a boolean" => "true or false",
        "u32" | "u64" | "i64" => "an integer",
        "f64" => "a number",
        other if other.starts_with("struct ") => "an object",
        other => other,
    }
}

fn describe_actual_value(found: &str) -> String {
    let (kind, value) = found.split_once(' ').unwrap_or((found, ""));
    match kind {
        "sequence" => "an array".to_owned(),
        "map" => "an object".to_owned(),
        "string" => format!("the string {value}"),
        "integer" => format!("the number {}", value.trim_matches('`')),
        "boolean" => value.trim_matches('`').to_owned(),
        "floating" => format!(
            "the number {}",
            value.trim_start_matches("point ").trim_matches('`')
        ),
        _ => found.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::ServerFields;

    /// Lines that are refused, and how the message begins.
    const INVALID_LINES: &[(&str, &str)] = &[
        (
            r#"{"identifiers":[{"kind":"mail","value":"a@b.example"}]}"#,
            r#"field `identifiers[0].kind`: unknown kind "mail"; use email, phone, username or external"#,
        ),
        (
            r#"{"identifiers":[{"kind":"email"}]}"#,
            "field `identifiers[0].value` is missing",
        ),
        (
            r#"{"identifiers":[{"kind":"email","valeu":"a@b.example"}]}"#,
            "unknown field `identifiers[0].valeu`; valid fields are kind, issuer, value,",
        ),
        (
            r#"{"nonsense":1}"#,
            "unknown field `nonsense`; valid fields are account_id,",
        ),
        (r#"{"locale":"a","locale":"b"}"#, "field `locale` occurs twice"),
        (
            r#"{"attributes":{"plan":"free","plan":"premium"}}"#,
            "field `attributes.plan` occurs twice",
        ),
        (
            r#"{"labels":{"team":"a","team":null}}"#,
            "field `labels.team` occurs twice",
        ),
        (
            r#"{"attributes":{"plan":{"string":"free","string":"premium"}}}"#,
            "field `attributes.plan.string` occurs twice",
        ),
        (
            r#"{"attributes":{"card":12345678901234567890123}}"#,
            "field `attributes.card`: 12345678901234567890123 does not fit into a signed 64-bit integer",
        ),
        (
            r#"{"attributes":{"card":{"int64":12345678901234567890123}}}"#,
            "field `attributes.card`: 12345678901234567890123 does not fit into a signed 64-bit integer",
        ),
        (
            r#"{"attributes":{"score":{"double":"n/a"}}}"#,
            "field `attributes.score.double`: expected a number, found the string \"n/a\"",
        ),
        (
            r#"{"attributes":{"score":{"int64":1.5}}}"#,
            "field `attributes.score.int64`: expected an integer, found the number 1.5",
        ),
        (
            r#"{"display_name":5}"#,
            "field `display_name`: expected a string, found the number 5",
        ),
        (
            r#"{"identifiers":{}}"#,
            "field `identifiers`: expected an array, found an object",
        ),
        (
            r#"{"labels":["a"]}"#,
            "field `labels`: expected an object, found an array",
        ),
        (
            r#"{"account_id":"ann","name":"Ann Lee"}"#,
            "field `name`: must be a resource name",
        ),
        (
            r#"{"identifiers":[{"kind":"email","value":"a@b.example","primary":"yes"}]}"#,
            "field `identifiers[0].primary`: expected true or false, found the string \"yes\"",
        ),
        (
            r#"{"attributes":{"plan":{}}}"#,
            "field `attributes.plan`: needs exactly one of string,",
        ),
        (
            r#"{"attributes":{"since":{"timestamp":"31.01.2026"}}}"#,
            "field `attributes.since`: `31.01.2026` is not a time such as",
        ),
        (
            r#"{"display_name":"a" "locale":"b"}"#,
            "not valid JSON: expected `,` or `}` at column 21",
        ),
        (r#"{"display_name":"a""#, "not valid JSON: "),
        (
            r#"{"display_name":"a"} x"#,
            "not valid JSON: trailing characters at column 22",
        ),
        ("[]", "this is not a JSON object"),
        (r#"["ann"]"#, "this is not a JSON object"),
    ];

    #[test]
    fn errors_use_the_terms_of_json() {
        for (line, words) in INVALID_LINES {
            let why = match account(line) {
                Err(why) => why,
                Ok(account) => field_error(&account.into_account(ServerFields::State).unwrap_err()),
            };
            assert!(why.starts_with(words), "{line}\n{why}\n{words}");
            assert!(!why.contains("line 1") && !why.contains("struct"), "{why}");
        }
    }

    #[test]
    fn a_resource_name_supplies_a_missing_account_id() {
        for line in [
            r#"{"name":"realms/default/accounts/ann"}"#,
            r#"{"name":"realms/default/accounts/ben","account_id":"ann"}"#,
            r#"{"name":null,"account_id":"ann"}"#,
        ] {
            assert_eq!(account(line).unwrap().account_id, "ann", "{line}");
        }
    }
}
