//! An attribute as JSON: a bare value if JSON determines its type, otherwise an object that names
//! the type.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_wire::v1;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use v1::attribute::Value as TypedValue;

use super::time::{time, time_text};
use super::{ServerFields, numbers, strict};

/// An attribute with its type, or a bare value whose type follows from JSON.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum AttributeForm {
    /// A bare boolean, such as `true`.
    Bool(bool),
    /// A bare integer, such as `5`.
    Int64(i64),
    /// A bare float, such as `5.5`.
    Double(f64),
    /// A bare string, such as `"premium"`.
    String(String),
    /// A bare list of strings, such as `["a","b"]`.
    StringList(Vec<String>),
    /// An object that names the type, such as `{"string":"premium"}`.
    Typed(AttributeJson),
}

/// An attribute with its type: exactly one of the first seven fields.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AttributeJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    string: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "strict::number")]
    int64: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "strict::number")]
    double: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bool: Option<bool>,
    /// A value of bytes, in Base64 with padding.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<String>,
    /// A timestamp value, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    string_list: Option<Vec<String>>,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    source: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    update_time: Option<String>,
}

impl<'de> Deserialize<'de> for AttributeForm {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AttributeVisitor)
    }
}

struct AttributeVisitor;

impl<'de> Visitor<'de> for AttributeVisitor {
    type Value = AttributeForm;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an attribute")
    }

    fn visit_bool<E>(self, value: bool) -> Result<AttributeForm, E> {
        Ok(AttributeForm::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<AttributeForm, E> {
        Ok(AttributeForm::Int64(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<AttributeForm, E> {
        i64::try_from(value)
            .map(AttributeForm::Int64)
            .map_err(|_| E::custom(format_args!("{value} does not fit into a signed 64-bit integer")))
    }

    fn visit_f64<E>(self, value: f64) -> Result<AttributeForm, E> {
        Ok(AttributeForm::Double(value))
    }

    fn visit_str<E>(self, text: &str) -> Result<AttributeForm, E> {
        Ok(AttributeForm::String(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<AttributeForm, E> {
        Ok(AttributeForm::String(text))
    }

    fn visit_unit<E: de::Error>(self) -> Result<AttributeForm, E> {
        Err(E::custom("an attribute cannot be null; omit it instead"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<AttributeForm, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element::<serde_json::Value>()? {
            let serde_json::Value::String(text) = value else {
                return Err(de::Error::custom("an array attribute can contain only strings"));
            };
            values.push(text);
        }
        Ok(AttributeForm::StringList(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<AttributeForm, A::Error> {
        AttributeJson::deserialize(MapAccessDeserializer::new(map)).map(AttributeForm::Typed)
    }
}

impl AttributeForm {
    /// A timestamp attribute. `time` is in RFC 3339.
    pub(crate) fn timestamp(time: String) -> Self {
        AttributeForm::Typed(AttributeJson {
            timestamp: Some(time),
            ..AttributeJson::default()
        })
    }

    /// An attribute from the command line: JSON if the value is valid JSON, otherwise text.
    pub fn from_argument(text: &str) -> Result<Self, String> {
        if serde_json::from_str::<de::IgnoredAny>(text).is_err() {
            return Ok(AttributeForm::String(text.to_owned()));
        }
        numbers::check_attribute_precision(text)?;
        serde_json::from_str(text).map_err(|error| {
            let why = error.to_string();
            why.split(" at line ").next().unwrap_or(&why).to_owned()
        })
    }

    /// Converts the attribute to its API message.
    pub fn into_proto(self, take: ServerFields) -> Result<v1::Attribute, String> {
        let bare = |value| v1::Attribute {
            value: Some(value),
            ..v1::Attribute::default()
        };
        Ok(match self {
            AttributeForm::Bool(value) => bare(TypedValue::BoolValue(value)),
            AttributeForm::Int64(value) => bare(TypedValue::Int64Value(value)),
            AttributeForm::Double(value) => bare(TypedValue::DoubleValue(value)),
            AttributeForm::String(value) => bare(TypedValue::StringValue(value)),
            AttributeForm::StringList(values) => bare(TypedValue::StringListValue(v1::StringList { values })),
            AttributeForm::Typed(mut typed) => v1::Attribute {
                source: std::mem::take(&mut typed.source),
                update_time: take.parse_time("update_time", typed.update_time.take())?,
                value: Some(typed.into_value()?),
            },
        })
    }
}

impl AttributeJson {
    /// The attribute's value as JSON, without its other fields.
    pub fn value_text(&self) -> String {
        let bare = AttributeJson {
            source: String::new(),
            update_time: None,
            ..self.clone()
        };
        match serde_json::to_value(bare) {
            Ok(serde_json::Value::Object(fields)) => fields.values().map(ToString::to_string).collect(),
            _ => String::new(),
        }
    }

    fn into_value(self) -> Result<TypedValue, String> {
        let candidates = [
            self.string.map(|value| Ok(TypedValue::StringValue(value))),
            self.int64.map(|value| Ok(TypedValue::Int64Value(value))),
            self.double.map(|value| Ok(TypedValue::DoubleValue(value))),
            self.bool.map(|value| Ok(TypedValue::BoolValue(value))),
            self.bytes.map(|text| {
                let bytes = STANDARD
                    .decode(&text)
                    .map_err(|error| format!("bytes: not base64: {error}"))?;
                Ok(TypedValue::BytesValue(bytes.into()))
            }),
            self.timestamp
                .map(|text| Ok(TypedValue::TimestampValue(time(&text)?))),
            self.string_list
                .map(|values| Ok(TypedValue::StringListValue(v1::StringList { values }))),
        ];
        let mut given = candidates.into_iter().flatten();
        match (given.next(), given.next()) {
            (Some(value), None) => value,
            _ => Err(
                "needs exactly one of string, int64, double, bool, bytes, timestamp, string_list".to_owned(),
            ),
        }
    }
}

impl From<v1::Attribute> for AttributeForm {
    fn from(attribute: v1::Attribute) -> Self {
        if !attribute.source.is_empty() {
            return AttributeForm::Typed(attribute.into());
        }
        match attribute.value {
            Some(TypedValue::StringValue(value)) => AttributeForm::String(value),
            Some(TypedValue::Int64Value(value)) => AttributeForm::Int64(value),
            // Only a float with a fraction is written without its type. Many tools write 3.0 as 3,
            // which would be read back as an integer.
            Some(TypedValue::DoubleValue(value)) if value.fract() != 0.0 => AttributeForm::Double(value),
            Some(TypedValue::BoolValue(value)) => AttributeForm::Bool(value),
            Some(TypedValue::StringListValue(list)) => AttributeForm::StringList(list.values),
            _ => AttributeForm::Typed(attribute.into()),
        }
    }
}

impl From<v1::Attribute> for AttributeJson {
    fn from(attribute: v1::Attribute) -> Self {
        let mut json = AttributeJson {
            source: attribute.source,
            update_time: attribute.update_time.map(time_text),
            ..AttributeJson::default()
        };
        match attribute.value {
            Some(TypedValue::StringValue(value)) => json.string = Some(value),
            Some(TypedValue::Int64Value(value)) => json.int64 = Some(value),
            Some(TypedValue::DoubleValue(value)) => json.double = Some(value),
            Some(TypedValue::BoolValue(value)) => json.bool = Some(value),
            Some(TypedValue::BytesValue(value)) => json.bytes = Some(STANDARD.encode(value)),
            Some(TypedValue::TimestampValue(value)) => json.timestamp = Some(time_text(value)),
            Some(TypedValue::StringListValue(list)) => json.string_list = Some(list.values),
            None => {}
        }
        json
    }
}
