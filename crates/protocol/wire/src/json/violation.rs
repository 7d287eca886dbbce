//! Says what is wrong with a request in JSON: which field, and what it must be.
//!
//! Fields are named as in all other violations, as in `account.display_name`. The parser's own
//! messages are not passed on, because they contain values, and messages end up in logs.

use holdfast_types::FieldViolation;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_path_to_error::{Path, Segment};

use super::unique::DUPLICATE_KEY_ERROR_PREFIX;
use crate::status::{MESSAGE, Problem};

/// The type that the JSON value at some path must have.
enum ExpectedType {
    One(Kind),
    List(Kind),
    Map(Kind),
}

/// Converts an error of the JSON parser into an API error. `path` is where the parser stopped.
pub(super) fn to_problem(request: &MessageDescriptor, path: &Path, error: &serde_json::Error) -> Problem {
    if !error.is_data() {
        // It is safe to quote a syntax error, because its message has a position but no value from
        // the request.
        let description = format!("is not valid JSON: {error}");
        return Problem::invalid(vec![FieldViolation::new(MESSAGE, description)]);
    }
    let mut field = String::new();
    let mut expected = ExpectedType::One(Kind::Message(request.clone()));
    for segment in path {
        match expected.descend(segment, &mut field) {
            Some(inner) => expected = inner,
            None => break,
        }
    }
    let said = error.to_string();
    let description = if let Some(unknown) = quoted_word_after(&said, "unrecognized field name") {
        push_segment(&mut field, unknown);
        "is not a field of this message".to_owned()
    } else if let Some(choice) = quoted_word_after(&said, "multiple fields provided for oneof") {
        expected.describe_oneof(choice)
    } else if let Some(name) = quoted_word_after(&said, DUPLICATE_KEY_ERROR_PREFIX) {
        push_segment(&mut field, name);
        "occurs twice".to_owned()
    } else {
        expected.description()
    };
    if field.is_empty() {
        field.push_str(MESSAGE);
    }
    Problem::invalid(vec![FieldViolation::new(field, description)])
}

/// The word in quotes that follows `before`.
fn quoted_word_after<'a>(said: &'a str, before: &str) -> Option<&'a str> {
    let (_, rest) = said.strip_prefix(before)?.split_once('\'')?;
    rest.rsplit_once('\'').map(|(word, _)| word)
}

fn push_segment(path: &mut String, name: &str) {
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(name);
}

impl ExpectedType {
    fn of(field: &FieldDescriptor) -> Self {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => ExpectedType::Map(entry.map_entry_value_field().kind()),
            kind if field.is_list() => ExpectedType::List(kind),
            kind => ExpectedType::One(kind),
        }
    }

    /// The expected type one level deeper, at `segment`. Appends the segment to `path`.
    fn descend(&self, segment: &Segment, path: &mut String) -> Option<Self> {
        match (self, segment) {
            (ExpectedType::List(kind), Segment::Seq { index }) => {
                path.push_str(&format!("[{index}]"));
                Some(ExpectedType::One(kind.clone()))
            }
            (ExpectedType::Map(kind), Segment::Map { key }) => {
                path.push_str(&format!("[\"{key}\"]"));
                Some(ExpectedType::One(kind.clone()))
            }
            (ExpectedType::One(Kind::Message(message)), Segment::Map { key }) => {
                let field = message
                    .get_field_by_json_name(key)
                    .or_else(|| message.get_field_by_name(key))?;
                push_segment(path, field.name());
                Some(ExpectedType::of(&field))
            }
            _ => None,
        }
    }

    fn describe_oneof(&self, choice: &str) -> String {
        let ExpectedType::One(Kind::Message(message)) = self else {
            return self.description();
        };
        let names: Vec<String> = message
            .oneofs()
            .filter(|oneof| oneof.name() == choice)
            .flat_map(|oneof| {
                oneof
                    .fields()
                    .map(|field| field.name().to_owned())
                    .collect::<Vec<_>>()
            })
            .collect();
        format!("must have only one of {}, and only once", names.join(", "))
    }

    fn description(&self) -> String {
        let kind = match self {
            ExpectedType::One(kind) => kind,
            ExpectedType::List(_) => return "must be an array".to_owned(),
            ExpectedType::Map(_) => return "must be an object".to_owned(),
        };
        let text = match kind {
            Kind::Double | Kind::Float => "must be a number",
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => "must be a whole number of 32 bits",
            Kind::Uint32 | Kind::Fixed32 => "must be a whole number of 32 bits, not negative",
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                "must be a whole number of 64 bits, which may be in quotes"
            }
            Kind::Uint64 | Kind::Fixed64 => {
                "must be a whole number of 64 bits, not negative, which may be in quotes"
            }
            Kind::Bool => "must be true or false",
            Kind::String => "must be a string",
            Kind::Bytes => "must be a string in base64",
            Kind::Message(message) => match message.full_name() {
                "google.protobuf.Timestamp" => "must be a time such as \"2026-01-31T12:30:00Z\"",
                "google.protobuf.Duration" => "must be seconds such as \"1.5s\"",
                "google.protobuf.FieldMask" => "must be field names such as \"displayName,locale\"",
                _ => "must be an object",
            },
            Kind::Enum(choices) => {
                // Skip the enum's first value, which means "unspecified".
                let names: Vec<String> = choices
                    .values()
                    .skip(1)
                    .map(|value| value.name().to_owned())
                    .collect();
                return format!("must be one of {}", names.join(", "));
            }
        };
        text.to_owned()
    }
}
