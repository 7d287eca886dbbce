//! JSON Schemas of messages and enums, as protobuf's JSON format writes them.

use std::collections::BTreeSet;

use prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
};
use serde_json::{Map, Value, json};

const BEHAVIOR_OPTION: &str = "google.api.field_behavior";

/// Values of `google.api.FieldBehavior`.
pub(crate) const BEHAVIOR_REQUIRED: i32 = 2;
pub(crate) const BEHAVIOR_OUTPUT_ONLY: i32 = 3;

/// Collects the schemas of all messages and enums that the document refers to.
pub(crate) struct Schemas {
    /// The names of the messages that occur in responses. Their schemas mark no field as
    /// `required`: that would apply to responses too, which may omit a field that a request needs,
    /// such as a secret.
    in_responses: BTreeSet<String>,
    made: Map<String, Value>,
}

impl Schemas {
    /// # Errors
    /// If the API does not know `google.api.field_behavior`.
    pub(crate) fn new(api: &DescriptorPool) -> Result<Self, String> {
        api.get_extension_by_name(BEHAVIOR_OPTION)
            .ok_or("the API does not say which fields are required")?;
        let mut in_responses = BTreeSet::new();
        for service in api.services() {
            for method in service.methods() {
                collect_message_names(&method.output(), &mut in_responses);
            }
        }
        Ok(Schemas {
            in_responses,
            made: Map::new(),
        })
    }

    /// The collected schemas, by name.
    pub(crate) fn into_map(self) -> Map<String, Value> {
        self.made
    }

    /// A reference to the schema of a message.
    pub(crate) fn message_ref(&mut self, message: &MessageDescriptor) -> Value {
        if !self.made.contains_key(message.name()) {
            // This placeholder ends the recursion if the message contains itself.
            self.made.insert(message.name().to_owned(), Value::Null);
            let schema = self.message_schema(message);
            self.made.insert(message.name().to_owned(), schema);
        }
        schema_ref(message.name())
    }

    fn message_schema(&mut self, message: &MessageDescriptor) -> Value {
        let mut properties = Map::new();
        let mut required = Vec::new();
        for field in message.fields() {
            let mut schema = self.field_schema(&field);
            if has_behavior(&field, BEHAVIOR_REQUIRED) && self.in_responses.contains(message.full_name()) {
                let about = schema["description"].as_str().unwrap_or_default();
                schema["description"] = format!("{about}\n\nRequired in requests.").into();
            } else if has_behavior(&field, BEHAVIOR_REQUIRED) {
                required.push(field.json_name().to_owned());
            }
            properties.insert(field.json_name().to_owned(), schema);
        }
        let mut about = vec![unwrapped_comment(&message.parent_file(), message.path())];
        for choice in message.oneofs() {
            // The compiler turns each `optional` field into a oneof with a single field. Leave
            // these out.
            let names: Vec<String> = choice
                .fields()
                .map(|field| format!("`{}`", field.json_name()))
                .collect();
            if names.len() > 1 {
                about.push(format!("Only one of {} may be set.", names.join(", ")));
            }
        }
        let mut schema = json!({
            "type": "object",
            "description": about.join("\n\n"),
            "properties": properties,
        });
        if !required.is_empty() {
            schema["required"] = required.into();
        }
        schema
    }

    fn field_schema(&mut self, field: &FieldDescriptor) -> Value {
        let mut schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let values = self.kind_schema(&entry.map_entry_value_field().kind());
                json!({ "type": "object", "additionalProperties": values })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.kind_schema(&kind) }),
            kind => self.kind_schema(&kind),
        };
        schema["description"] = unwrapped_comment(&field.parent_file(), field.path()).into();
        if has_behavior(field, BEHAVIOR_OUTPUT_ONLY) {
            schema["readOnly"] = true.into();
        }
        schema
    }

    fn kind_schema(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
            Kind::Float => json!({ "type": "number", "format": "float" }),
            Kind::Double => json!({ "type": "number", "format": "double" }),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Uint32 | Kind::Fixed32 => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
            // 64-bit integers are strings, because many languages read JSON numbers as doubles.
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({ "type": "string", "format": "int64" }),
            Kind::Uint64 | Kind::Fixed64 => json!({ "type": "string", "format": "uint64" }),
            Kind::Enum(choices) => self.enum_schema(choices),
            Kind::Message(message) => match message.full_name() {
                "google.protobuf.Timestamp" => json!({ "type": "string", "format": "date-time" }),
                "google.protobuf.Duration" => {
                    json!({ "type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$", "examples": ["1.5s"] })
                }
                "google.protobuf.FieldMask" => {
                    json!({ "type": "string", "examples": ["displayName,locale"] })
                }
                _ => self.message_ref(message),
            },
        }
    }

    fn enum_schema(&mut self, choices: &EnumDescriptor) -> Value {
        let file = choices.parent_file();
        let mut about = vec![unwrapped_comment(&file, choices.path()), String::new()];
        let mut names = Vec::new();
        for value in choices.values() {
            about.push(format!(
                "- `{}`: {}",
                value.name(),
                unwrapped_comment(&file, value.path())
            ));
            names.push(value.name().to_owned());
        }
        let schema = json!({ "type": "string", "enum": names, "description": about.join("\n") });
        self.made.insert(choices.name().to_owned(), schema);
        schema_ref(choices.name())
    }
}

/// Whether a field has this value of the option `google.api.field_behavior`.
pub(crate) fn has_behavior(field: &FieldDescriptor, behavior: i32) -> bool {
    let Some(option) = field.parent_pool().get_extension_by_name(BEHAVIOR_OPTION) else {
        return false;
    };
    let options = field.options();
    let behaviors = options.get_extension(&option);
    let behaviors = behaviors.as_list().unwrap_or_default();
    behaviors
        .iter()
        .any(|known| known.as_enum_number() == Some(behavior))
}

/// Adds the names of a message and of all messages in it.
fn collect_message_names(message: &MessageDescriptor, names: &mut BTreeSet<String>) {
    if names.insert(message.full_name().to_owned()) {
        for field in message.fields() {
            if let Kind::Message(inner) = field.kind() {
                collect_message_names(&inner, names);
            }
        }
    }
}

fn schema_ref(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// The comment above a protobuf definition, with its original line breaks.
pub(crate) fn raw_comment<'f>(file: &'f FileDescriptor, path: &[i32]) -> &'f str {
    let source = file.file_descriptor_proto().source_code_info.as_ref();
    let mut locations = source.into_iter().flat_map(|source| &source.location);
    locations
        .find(|location| location.path == path)
        .map_or("", |location| location.leading_comments())
}

/// The comment above a definition, with one line per paragraph.
pub(crate) fn unwrapped_comment(file: &FileDescriptor, path: &[i32]) -> String {
    let paragraphs = raw_comment(file, path).split("\n\n").map(|paragraph| {
        let words: Vec<&str> = paragraph.split_whitespace().collect();
        words.join(" ")
    });
    paragraphs.collect::<Vec<String>>().join("\n\n")
}
