//! Checks that every message of the API survives JSON, and that mistakes in JSON are explained.

use holdfast_types::FieldViolation;
use holdfast_wire::json::{self, Method};
use holdfast_wire::status::{MESSAGE, Problem, Reason};
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use tonic::{Code, Status};

/// A message with all its fields set, and one field of each oneof.
fn filled_message(message: &MessageDescriptor) -> DynamicMessage {
    let mut filled = DynamicMessage::new(message.clone());
    for field in message.fields() {
        let chosen_otherwise = field
            .containing_oneof()
            .is_some_and(|choice| choice.fields().any(|other| filled.has_field(&other)));
        if !chosen_otherwise {
            let value = match field.kind() {
                Kind::Message(entry) if field.is_map() => {
                    let value = sample_value(&entry.map_entry_value_field());
                    Value::Map([(MapKey::String("tier".into()), value)].into())
                }
                _ if field.is_list() => Value::List(vec![sample_value(&field), sample_value(&field)]),
                _ => sample_value(&field),
            };
            filled.set_field(&field, value);
        }
    }
    filled
}

fn sample_value(field: &FieldDescriptor) -> Value {
    match field.kind() {
        Kind::Bool => Value::Bool(true),
        Kind::Int32 => Value::I32(-7),
        Kind::Uint32 => Value::U32(u32::MAX),
        Kind::Int64 => Value::I64(i64::MIN),
        Kind::Uint64 => Value::U64(u64::MAX),
        Kind::Double => Value::F64(0.1),
        Kind::String => Value::String("\"É\"\n".into()),
        Kind::Bytes => Value::Bytes(vec![0xfb, 0xff, 0].into()),
        Kind::Enum(choices) => Value::EnumNumber(choices.values().last().unwrap().number()),
        Kind::Message(message) if message.full_name() == "google.protobuf.FieldMask" => {
            let mut mask = DynamicMessage::new(message);
            let path = Value::String("config.default_phone_region".into());
            mask.set_field_by_name("paths", Value::List(vec![path]));
            Value::Message(mask)
        }
        Kind::Message(message) if message.full_name() == "google.protobuf.Duration" => {
            let mut duration = DynamicMessage::new(message);
            duration.set_field_by_name("seconds", Value::I64(90));
            duration.set_field_by_name("nanos", Value::I32(500_000_000));
            Value::Message(duration)
        }
        Kind::Message(message) if message.full_name() == "google.protobuf.Timestamp" => {
            let mut timestamp = DynamicMessage::new(message);
            timestamp.set_field_by_name("seconds", Value::I64(1_700_000_000));
            timestamp.set_field_by_name("nanos", Value::I32(1_000_000));
            Value::Message(timestamp)
        }
        Kind::Message(message) => Value::Message(filled_message(&message)),
        other => panic!("{}: no value for {other:?}", field.full_name()),
    }
}

#[test]
fn every_message_survives_json() {
    let api = DescriptorPool::decode(holdfast_wire::FILE_DESCRIPTOR_SET).unwrap();
    let mut unary = 0;
    for service in api.services() {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let known = Method::at(&path).unwrap();
            assert_eq!(
                known.is_stream(),
                method.is_client_streaming() || method.is_server_streaming()
            );
            if known.is_stream() {
                continue;
            }
            unary += 1;
            let request = filled_message(&method.input());
            let json = serde_json::to_vec(&request).unwrap();
            let read = known.request_from_json(&json).unwrap();
            assert_eq!(read, request.encode_to_vec(), "{path}");

            let response = filled_message(&method.output());
            let json = known.response_to_json(&response.encode_to_vec()).unwrap();
            let mut reader = serde_json::Deserializer::from_slice(&json);
            let read = DynamicMessage::deserialize(method.output(), &mut reader).unwrap();
            assert_eq!(read, response, "{path}");
        }
    }
    assert!(unary > 15, "{unary}");
    assert!(Method::at("/holdfast.v1.AccountService/BlessAccount").is_none());
    assert!(Method::at("/").is_none());
}

fn violation(method: &str, json: &str) -> FieldViolation {
    let method = Method::at(&format!("/holdfast.v1.AccountService/{method}")).unwrap();
    let problem = method.request_from_json(json.as_bytes()).unwrap_err();
    assert_eq!(problem.reason, Reason::InvalidField);
    problem.violations.into_iter().next().unwrap()
}

#[test]
fn mistakes_name_their_field_and_what_is_right() {
    let table = [
        ("", MESSAGE, "not valid JSON"),
        ("[]", MESSAGE, "an object"),
        ("{} {}", MESSAGE, "not valid JSON"),
        (r#"{"nickname": 1}"#, "nickname", "not a field"),
        (
            r#"{"account": {"nickname": 1}}"#,
            "account.nickname",
            "not a field",
        ),
        (
            r#"{"account": {"displayName": 1}}"#,
            "account.display_name",
            "a string",
        ),
        (
            r#"{"account": {"display_name": 1}}"#,
            "account.display_name",
            "a string",
        ),
        (r#"{"account": {"labels": []}}"#, "account.labels", "an object"),
        (
            r#"{"account": {"identifiers": {}}}"#,
            "account.identifiers",
            "an array",
        ),
        (
            r#"{"account": {"identifiers": [{}, {"kind": "EMAIL"}]}}"#,
            "account.identifiers[1].kind",
            "IDENTIFIER_KIND_EMAIL",
        ),
        (
            r#"{"account": {"attributes": {"visits": {"int64Value": "many"}}}}"#,
            "account.attributes[\"visits\"].int64_value",
            "64 bits",
        ),
        (
            r#"{"account": {"attributes": {"x": {"boolValue": true, "int64Value": 1}}}}"#,
            "account.attributes[\"x\"]",
            "only one of string_value",
        ),
        (
            r#"{"account": {"identifiers": [{"verification": {"verifyTime": "today"}}]}}"#,
            "account.identifiers[0].verification.verify_time",
            "2026-01-31T12:30:00Z",
        ),
        (
            r#"{"account": {"locale": "de", "locale": "fr"}}"#,
            "account.locale",
            "twice",
        ),
    ];
    for (json, field, description) in table {
        let violation = violation("CreateAccount", json);
        assert_eq!(violation.field, field, "{json}: {violation:?}");
        assert!(
            violation.description.contains(description),
            "{json}: {violation:?}"
        );
    }
    let mask = violation("UpdateAccount", r#"{"updateMask": ["displayName"]}"#);
    assert_eq!(mask.field, "update_mask");
    assert!(mask.description.contains("displayName"), "{mask:?}");
}

/// Error messages must not repeat values, because they end up in logs.
#[test]
fn values_are_not_repeated() {
    let secret = violation(
        "CreateAccount",
        r#"{"account": {"identifiers": "ann@example.com"}}"#,
    );
    assert!(!secret.description.contains("ann"), "{secret:?}");
}

#[test]
fn errors_have_readable_details() {
    let status = Problem::new(Reason::Overloaded, "back off")
        .violation("name", "is long")
        .to_status();
    let error: serde_json::Value = serde_json::from_slice(&json::error(&status)).unwrap();
    assert_eq!(error["code"], "resource_exhausted");
    assert_eq!(error["message"], "back off");
    let detail = |name: &str| {
        let details = error["details"].as_array().unwrap();
        let found = details.iter().find(|detail| detail["type"] == name).unwrap();
        assert!(found["value"].is_string());
        found["debug"].clone()
    };
    assert_eq!(detail("google.rpc.ErrorInfo")["reason"], "OVERLOADED");
    assert_eq!(
        detail("google.rpc.BadRequest")["fieldViolations"][0]["field"],
        "name"
    );
    assert_eq!(detail("google.rpc.RetryInfo")["retryDelay"], "0.250s");

    let foreign = Status::cancelled("gone");
    let error: serde_json::Value = serde_json::from_slice(&json::error(&foreign)).unwrap();
    assert_eq!(
        error,
        serde_json::json!({ "code": "canceled", "message": "gone" })
    );
}

#[test]
fn each_code_has_the_http_status_of_the_connect_protocol() {
    let statuses: Vec<u16> = (0..=16)
        .map(|code| json::http_status(Code::from_i32(code)))
        .collect();
    assert_eq!(
        statuses,
        [
            200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401
        ]
    );
}
