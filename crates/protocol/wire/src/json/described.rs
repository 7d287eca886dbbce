//! Renders requests in readable form for the audit log.

use prost_reflect::{DynamicMessage, ReflectMessage};
use serde_json::Value;

use super::{Method, masks};

/// What a request asks for, and the actor and the reason that the caller gave.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Described {
    /// The request as JSON, without its context. Empty if it cannot be written as JSON.
    pub request: String,
    /// `RequestContext.actor`.
    pub actor: String,
    /// `RequestContext.reason`.
    pub reason: String,
}

/// Audit records and log lines outlive a purge, so they leave out fields of these types.
const PERSONAL_MESSAGES: [&str; 2] = ["IdentifierReference", "KeptSession"];

impl Method {
    /// Describes an encoded request for the audit log. All requests have their actor and reason in
    /// the same field, so a new RPC needs no code here.
    pub fn describe(&self, request: &[u8]) -> Described {
        let message = DynamicMessage::decode(self.0.input(), request).ok();
        let Some(Value::Object(mut fields)) = message.and_then(to_json) else {
            return Described::default();
        };
        for field in self.0.input().fields() {
            if field
                .kind()
                .as_message()
                .is_some_and(|kind| PERSONAL_MESSAGES.contains(&kind.name()))
            {
                fields.remove(field.json_name());
            }
        }
        let context = fields.remove("context").unwrap_or_default();
        let text = |key: &str| context[key].as_str().unwrap_or_default().to_owned();
        Described {
            actor: text("actor"),
            reason: text("reason"),
            request: Value::Object(fields).to_string(),
        }
    }
}

/// Converts a message to JSON, even if a field mask has a path with no camelCase spelling.
fn to_json(mut message: DynamicMessage) -> Option<Value> {
    serde_json::to_value(&message).ok().or_else(|| {
        masks::rewrite_masks_in_message(&mut message, masks::escape_underscores);
        let mut json = serde_json::to_value(&message).ok()?;
        masks::rewrite_masks_in_json(&mut json, &message.descriptor(), masks::unescape_underscores);
        Some(json)
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::v1;

    #[test]
    fn a_request_is_described_without_identifiers() {
        let request = v1::SecureAccountRequest {
            name: "ann".into(),
            owner_identifiers: vec![v1::IdentifierReference {
                value: "ann@example.com".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let method = Method::at("/holdfast.v1.LifecycleService/SecureAccount").unwrap();
        assert_eq!(
            method.describe(&request.encode_to_vec()).request,
            r#"{"name":"ann"}"#
        );
    }

    #[test]
    fn a_request_is_described_without_its_context() {
        let request = v1::RemoveMemberRequest {
            node_id: 4,
            context: Some(v1::RequestContext {
                actor: "ann".into(),
                reason: "its disk is gone".into(),
                ..v1::RequestContext::default()
            }),
            ..v1::RemoveMemberRequest::default()
        };
        let method = Method::at("/holdfast.v1.ClusterService/RemoveMember").unwrap();
        let expected = Described {
            request: r#"{"nodeId":"4"}"#.into(),
            actor: "ann".into(),
            reason: "its disk is gone".into(),
        };
        assert_eq!(method.describe(&request.encode_to_vec()), expected);
        let empty = Method::at("/holdfast.v1.ClusterService/GetStatus").unwrap();
        assert_eq!(empty.describe(&[]).request, "{}");
        assert_eq!(method.describe(&[0xff]), Described::default());
    }
}
