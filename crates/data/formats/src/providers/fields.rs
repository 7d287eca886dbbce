//! The fields of a user, as another service writes them.
//!
//! The reader of a service takes the fields that it knows. The remaining ones can then be reported.
//! Values may have their type in JSON, or be text, as in a table.

use std::collections::BTreeMap;

use prost_types::Timestamp;
use serde_json::{Map, Value};

use super::names::normalize;
use crate::json;
use crate::table::cell;

/// Fields by name. The spelling of a name does not matter: `created_at` also finds `Created At`.
#[derive(Default)]
pub(super) struct Fields(BTreeMap<String, (String, Value)>);

impl Fields {
    pub(super) fn new(fields: Map<String, Value>) -> Self {
        let mut known = Fields::default();
        for (name, value) in fields {
            known.add(name, value);
        }
        known
    }

    /// Adds a field. Two fields whose names differ only in spelling are both kept.
    pub(super) fn add(&mut self, name: String, value: Value) {
        let mut key = normalize(&name);
        while self.0.contains_key(&key) {
            // Normalized names contain no spaces, so the new key is unique.
            key.push(' ');
        }
        self.0.insert(key, (name, value));
    }

    /// Removes a field and returns its value. An empty value counts as absent.
    pub(super) fn take(&mut self, name: &str) -> Option<Value> {
        let (_, value) = self.0.remove(&normalize(name))?;
        (!is_empty(&value)).then_some(value)
    }

    /// Removes and returns the fields whose original names match, including empty fields.
    pub(super) fn take_matching(&mut self, is_wanted: impl Fn(&str) -> bool) -> Vec<(String, Value)> {
        let taken = self.0.extract_if(.., |_, (name, _)| is_wanted(name));
        taken.map(|(_, field)| field).collect()
    }

    /// Removes a field that may have either of two names, and returns its text.
    pub(super) fn take_text_with_alias(&mut self, names: [&str; 2]) -> Result<Option<String>, String> {
        self.take_text(names[0])?
            .map_or_else(|| self.take_text(names[1]), |text| Ok(Some(text)))
    }

    /// Removes a string or number field, and returns it as text.
    pub(super) fn take_text(&mut self, name: &str) -> Result<Option<String>, String> {
        let Some(value) = self.take(name) else {
            return Ok(None);
        };
        match scalar_text(&value) {
            Some(text) => Ok(Some(text.trim().to_owned())),
            None => Err(format!("{name}: expected text")),
        }
    }

    /// Removes a field if it is a scalar. A list stays, so that it becomes an attribute.
    pub(super) fn take_scalar(&mut self, name: &str) -> Option<String> {
        let (_, value) = self.0.get(&normalize(name))?;
        let text = scalar_text(value)?;
        self.take(name).map(|_| text)
    }

    /// Removes a field, and parses it as a boolean.
    pub(super) fn take_bool(&mut self, name: &str) -> Result<Option<bool>, String> {
        let Some(text) = self.take_text(name)? else {
            return Ok(None);
        };
        cell::parse_bool(&text)
            .map(Some)
            .map_err(|why| format!("{name}: {why}"))
    }

    /// Removes a field that is an object or a list of objects, also as JSON in a string.
    pub(super) fn take_objects(&mut self, name: &str) -> Result<Vec<Fields>, String> {
        let value = match self.take(name) {
            None => return Ok(Vec::new()),
            Some(Value::String(text)) => {
                serde_json::from_str(&text).map_err(|_| format!("{name}: expected a list in JSON"))?
            }
            Some(value) => value,
        };
        let list = match value {
            Value::Array(list) => list,
            one => vec![one],
        };
        let fields = list.into_iter().map(|one| match one {
            Value::Object(fields) => Ok(Fields::new(fields)),
            _ => Err(format!("{name}: expected a list of objects")),
        });
        fields.collect()
    }

    /// Removes the apostrophe that Auth0 writes before every text of a CSV file, so that no
    /// spreadsheet evaluates it as a formula.
    pub(super) fn strip_spreadsheet_apostrophes(&mut self) {
        let is_marked = |name: &str| {
            let text = self.0.get(name).and_then(|(_, value)| value.as_str());
            text.is_some_and(|text| text.starts_with('\''))
        };
        if !["userid", "id", "email"].into_iter().any(is_marked) {
            return;
        }
        for (_, value) in self.0.values_mut() {
            if let Value::String(text) = value
                && text.starts_with('\'')
            {
                text.remove(0);
            }
        }
    }

    /// The fields that were not taken, with their original names.
    pub(super) fn into_remaining(self) -> impl Iterator<Item = (String, Value)> {
        self.0.into_values().filter(|(_, value)| !is_empty(value))
    }
}

/// Whether a value counts as absent: many programs write `null`, `""` or `[]` for a missing field.
pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(_) | Value::Number(_) => false,
        Value::String(text) => text.trim().is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// A string, number or boolean as text. `None` for other values.
pub(super) fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(truth) => Some(truth.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Any value as text: lists and objects as JSON. Empty if the value counts as absent.
pub(super) fn value_text(value: &Value) -> String {
    match is_empty(value) {
        true => String::new(),
        false => scalar_text(value).unwrap_or_else(|| value.to_string()),
    }
}

/// Converts a timestamp to RFC 3339. Accepts RFC 3339, seconds or milliseconds since 1970,
/// MongoDB's `{"$date":…}`, and the formats of SQL databases, LDAP, Windows and email headers.
pub(super) fn parse_time(value: &Value) -> Option<String> {
    match value {
        Value::Object(fields) => parse_time(fields.get("$date").or_else(|| fields.get("$numberLong"))?),
        Value::Number(number) => parse_epoch_time(number.as_f64()?),
        Value::String(text) => match text.trim().parse() {
            Ok(number) => parse_epoch_time(number),
            Err(_) => parse_time_text(text).map(json::time_text),
        },
        Value::Null | Value::Bool(_) | Value::Array(_) => None,
    }
}

fn parse_time_text(text: &str) -> Option<Timestamp> {
    if text.len() == 15
        && let Ok(ldap) = jiff::civil::DateTime::strptime("%Y%m%d%H%M%SZ", text)
    {
        return json::time(&format!("{ldap}Z")).ok();
    }
    let joined = text.replace(" +", "+").replace(" -", "-").replace(" UTC", "Z");
    json::time(&joined).ok().or_else(|| {
        let time = jiff::fmt::rfc2822::parse(text).ok()?;
        json::time(&time.timestamp().to_string()).ok()
    })
}

fn parse_epoch_time(number: f64) -> Option<String> {
    /// The limit for numbers that are read as seconds since 1970 (after the year 5000). A larger
    /// one counts milliseconds.
    const EPOCH_SECONDS_MAX: f64 = 1e11;
    /// The smallest number that is read as seconds since 1970 (a time in 1973). A smaller one is a
    /// spreadsheet's date: 45352 means 2024-03-01.
    const EPOCH_SECONDS_MIN: f64 = 1e8;
    /// Windows counts tenths of microseconds since 1601. These are the years 1981 to 2234.
    const PLAUSIBLE_WINDOWS_FILETIMES: std::ops::Range<f64> = 1.2e17..2e17;
    if PLAUSIBLE_WINDOWS_FILETIMES.contains(&number) {
        return parse_epoch_time(number / 1e7 - 11_644_473_600.0);
    }
    if number.abs() < EPOCH_SECONDS_MIN {
        return None;
    }
    let ms = if number.abs() < EPOCH_SECONDS_MAX {
        number * 1_000.0
    } else {
        number
    };
    if !ms.is_finite() {
        return None;
    }
    let ms = ms.round() as i64;
    let text = json::time_text(Timestamp {
        seconds: ms.div_euclid(1_000),
        nanos: ms.rem_euclid(1_000) as i32 * 1_000_000,
    });
    // Outside the years 1 to 9999, `time_text` prints seconds, which is not RFC 3339.
    text.ends_with('Z').then_some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(value: Value) -> Fields {
        match value {
            Value::Object(fields) => Fields::new(fields),
            _ => panic!("an object"),
        }
    }

    #[test]
    fn times_are_read_in_the_form_of_each_service() {
        for (value, expected) in [
            (json!("2020-10-06T15:35:35.000Z"), "2020-10-06T15:35:35Z"),
            (
                json!("2020-10-06T17:35:35.361000+02:00"),
                "2020-10-06T15:35:35.361Z",
            ),
            (json!({ "$date": "2020-10-06T15:35:35Z" }), "2020-10-06T15:35:35Z"),
            (
                json!({ "$date": { "$numberLong": "1601998535000" } }),
                "2020-10-06T15:35:35Z",
            ),
            (json!("2020-10-06 16:35:35 +01:00"), "2020-10-06T15:35:35Z"),
            (json!("Tue, 06 Oct 2020 15:35:35 GMT"), "2020-10-06T15:35:35Z"),
            (json!("1601998535000"), "2020-10-06T15:35:35Z"),
            (json!(1_601_998_535_000_i64), "2020-10-06T15:35:35Z"),
            (json!(1_601_998_535), "2020-10-06T15:35:35Z"),
            (json!(1_601_998_535.683), "2020-10-06T15:35:35.683Z"),
        ] {
            assert_eq!(parse_time(&value).as_deref(), Some(expected), "{value}");
        }
        for value in [
            json!("06.10.2020"),
            json!("45352"),
            json!("inf"),
            json!(1e300),
            json!(true),
        ] {
            assert_eq!(parse_time(&value), None, "{value}");
        }
    }

    #[test]
    fn the_spelling_of_a_name_does_not_matter() {
        let mut fields = fields(json!({
            "Email Verified": "TRUE", "createdAt": 5, "plan": "a", "Plan": "b", "none": "", "list": [],
        }));
        assert_eq!(fields.take_bool("email_verified"), Ok(Some(true)));
        assert_eq!(fields.take_text("created_at"), Ok(Some("5".to_owned())));
        assert_eq!(fields.take_bool("absent"), Ok(None));
        let rest: Vec<_> = fields.into_remaining().map(|(name, _)| name).collect();
        assert_eq!(rest, ["Plan", "plan"], "no value is lost");
    }

    #[test]
    fn a_wrong_type_is_reported_with_the_field() {
        let mut fields = fields(json!({ "email": ["a"], "blocked": "maybe", "identities": "a,b" }));
        assert_eq!(fields.take_text("email").unwrap_err(), "email: expected text");
        let why = fields.take_bool("blocked").unwrap_err();
        assert!(
            why.starts_with("blocked: `maybe` is neither true nor false"),
            "{why}"
        );
        assert!(fields.take_objects("identities").is_err());
    }
}
