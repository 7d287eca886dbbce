//! Field masks with underscores.
//!
//! In protobuf's JSON format, a field mask writes an underscore and the following letter as a
//! capital letter. But masks also name attributes, and `attributes.line_1` has no such spelling. So
//! underscores are replaced by a placeholder for prost-reflect, which would reject them.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage};
use serde_json::Value;

const MASK_TYPE: &str = "google.protobuf.FieldMask";
/// The placeholder for an underscore. No valid path contains it.
const ESCAPED_UNDERSCORE: &str = "\0";

/// A function that rewrites the text of a mask or of a path.
type RewriteFn = fn(&str) -> String;

/// Replaces the underscores of a mask by the placeholder.
pub(super) fn escape_underscores(text: &str) -> String {
    text.replace('_', ESCAPED_UNDERSCORE)
}

/// Undoes [`escape_underscores`].
pub(super) fn unescape_underscores(text: &str) -> String {
    text.replace(ESCAPED_UNDERSCORE, "_")
}

/// Rewrites all field masks in the JSON of a message of this type.
pub(super) fn rewrite_masks_in_json(json: &mut Value, message: &MessageDescriptor, change: RewriteFn) {
    match json {
        Value::String(text) if message.full_name() == MASK_TYPE => *text = change(text),
        Value::Array(values) => values
            .iter_mut()
            .for_each(|value| rewrite_masks_in_json(value, message, change)),
        Value::Object(fields) => {
            for (name, value) in fields {
                let field = message.get_field_by_json_name(name);
                let field = field.or_else(|| message.get_field_by_name(name));
                if let Some(Kind::Message(inner)) = field.map(|field| field.kind()) {
                    rewrite_masks_in_json(value, &inner, change);
                }
            }
        }
        _ => {}
    }
}

/// Rewrites all field masks in a message.
pub(super) fn rewrite_masks_in_message(message: &mut DynamicMessage, change: RewriteFn) {
    use prost_reflect::Value::{List, Message, String};
    let is_mask = message.descriptor().full_name() == MASK_TYPE;
    for (_, value) in message.fields_mut() {
        let values = match value {
            List(values) => values.as_mut_slice(),
            one => std::slice::from_mut(one),
        };
        for value in values {
            match value {
                String(path) if is_mask => *path = change(path),
                Message(inner) => rewrite_masks_in_message(inner, change),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use crate::json::Method;
    use crate::v1;

    fn method(name: &str) -> Method {
        Method::at(&format!("/holdfast.v1.AccountService/{name}")).unwrap()
    }

    #[test]
    fn a_mask_may_have_names_as_they_are_stored_and_in_camel_case() {
        let json =
            r#"{"name":"a_b","readMask":"displayName,time_zone,attributes.line_1,attributes.givenName"}"#;
        let encoded = method("GetAccount").request_from_json(json.as_bytes()).unwrap();
        let request = v1::GetAccountRequest::decode(encoded.as_slice()).unwrap();
        let paths = [
            "display_name",
            "time_zone",
            "attributes.line_1",
            "attributes.given_name",
        ];
        assert_eq!(request.read_mask.unwrap().paths, paths);
        assert_eq!(request.name, "a_b");
        // The audit log shows such a request, too.
        let described = method("GetAccount").describe(&encoded).request;
        assert!(described.contains(&paths.join(",")), "{described}");

        let batch = |mask: &str| {
            let json = format!(r#"{{"changes":[{{"update":{{"update_mask":"{mask}"}}}}]}}"#);
            method("BatchChangeAccounts")
                .request_from_json(json.as_bytes())
                .unwrap()
        };
        assert_eq!(batch("display_name"), batch("displayName"));
    }

    #[test]
    fn other_mistakes_are_still_found_beside_such_a_mask() {
        for json in [
            r#"{"readMask":"time_zone","name":"a","name":"b"}"#,
            r#"{"readMask":"time_zone","nmae":"a"}"#,
            r#"{"readMask":"time_zone""#,
        ] {
            assert!(
                method("GetAccount").request_from_json(json.as_bytes()).is_err(),
                "{json}"
            );
        }
    }
}
