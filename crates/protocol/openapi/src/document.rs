//! The OpenAPI document: methods, errors, and what they have in common.

use std::collections::BTreeMap;

use holdfast_api::methods;
use prost_reflect::{DescriptorPool, MethodDescriptor, ServiceDescriptor};
use serde_json::{Map, Value, json};

use crate::schema::{Schemas, unwrapped_comment};

const API_DESCRIPTION: &str = "\
Stores customer accounts. Any node answers any request.

Each method is a POST with a JSON object, as the Connect protocol specifies. Streams need gRPC and are not listed here.

JSON has the names of this document, such as `displayName`. The descriptions call the same field `display_name`, and requests \
may use either name. Fields that are empty, zero or false are left out of responses.";

/// The codes of errors in the Connect protocol.
const ERROR_CODES: [&str; 16] = [
    "canceled",
    "unknown",
    "invalid_argument",
    "deadline_exceeded",
    "not_found",
    "already_exists",
    "permission_denied",
    "resource_exhausted",
    "failed_precondition",
    "aborted",
    "out_of_range",
    "unimplemented",
    "internal",
    "unavailable",
    "data_loss",
    "unauthenticated",
];

/// Generates the OpenAPI document from the API's protobuf descriptors.
///
/// # Errors
/// If the API lacks something that the document needs.
pub(crate) fn generate(api: &DescriptorPool) -> Result<Value, String> {
    let mut schemas = Schemas::new(api)?;
    let mut paths = Map::new();
    let mut tags = BTreeMap::new();
    for service in api.services() {
        let about = unwrapped_comment(&service.parent_file(), service.path());
        tags.insert(
            service.name().to_owned(),
            json!({ "name": service.name(), "description": about }),
        );
        for method in service.methods() {
            if !method.is_client_streaming() && !method.is_server_streaming() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                paths.insert(path, operation_object(&service, &method, &mut schemas));
            }
        }
    }
    let mut schemas = schemas.into_map();
    schemas.insert("Reason".to_owned(), reason_schema(api)?);
    schemas.insert("Error".to_owned(), error_schema());
    schemas.insert("ErrorDetail".to_owned(), error_detail_schema());
    let tags: Vec<Value> = tags.into_values().collect();
    Ok(json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast",
            "version": "v1",
            "description": API_DESCRIPTION,
            "license": { "name": "Apache 2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{
            "url": "http://127.0.0.1:7101",
            "description": "The client port of node 1, if it runs on this machine.",
        }],
        "tags": tags,
        "paths": paths,
        "components": {
            "parameters": { "TimeLimit": {
                "name": "connect-timeout-ms",
                "in": "header",
                "description": "How long the caller waits, in milliseconds.",
                "schema": { "type": "integer", "minimum": 0, "maximum": 9_999_999_999_u64 },
            } },
            "responses": { "Error": {
                "description": "The method failed.",
                "content": json_content(&json!({ "$ref": "#/components/schemas/Error" })),
            } },
            "schemas": schemas,
        },
    }))
}

fn operation_object(service: &ServiceDescriptor, method: &MethodDescriptor, schemas: &mut Schemas) -> Value {
    let about = unwrapped_comment(&method.parent_file(), method.path());
    let summary = about.lines().next().and_then(|line| line.split(". ").next());
    let mut item = json!({ "post": {
        "operationId": method.name(),
        "tags": [service.name()],
        "summary": summary.unwrap_or_default().trim_end_matches('.'),
        "description": about,
        "parameters": [{ "$ref": "#/components/parameters/TimeLimit" }],
        "requestBody": { "required": true, "content": json_content(&schemas.message_ref(&method.input())) },
        "responses": {
            "200": {
                "description": "The method succeeded.",
                "content": json_content(&schemas.message_ref(&method.output())),
            },
            "default": { "$ref": "#/components/responses/Error" },
        },
    } });
    let mut on_admin_port = methods::ALL.iter().filter(|one| !one.is_on_client_port());
    if on_admin_port.any(|one| one.service_and_verb().0 == service.full_name()) {
        item["servers"] = json!([{
            "url": "http://127.0.0.1:7201",
            "description": "The admin port of node 1, if it runs on this machine.",
        }]);
    }
    item
}

fn json_content(schema: &Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

/// The schema of an error's reason. Reasons appear in errors without the prefix `REASON_`. They are
/// described but not listed as an enum, because later releases may add some.
fn reason_schema(api: &DescriptorPool) -> Result<Value, String> {
    let reasons = api
        .get_enum_by_name("holdfast.v1.Reason")
        .ok_or("the API has no reasons")?;
    let mut about = vec![
        unwrapped_comment(&reasons.parent_file(), reasons.path()),
        String::new(),
    ];
    for reason in reasons.values().skip(1) {
        let name = reason.name().trim_start_matches("REASON_");
        let meaning = unwrapped_comment(&reason.parent_file(), reason.path());
        about.push(format!("- `{name}`: {meaning}"));
    }
    Ok(json!({ "type": "string", "description": about.join("\n") }))
}

fn error_schema() -> Value {
    json!({
        "type": "object",
        "description": "Why a call failed.",
        "required": ["code"],
        "properties": {
            "code": {
                "type": "string",
                "enum": ERROR_CODES,
                "description": "The kind of error. Each has its HTTP status.",
            },
            "message": { "type": "string", "description": "A sentence for people." },
            "details": {
                "type": "array",
                "items": { "$ref": "#/components/schemas/ErrorDetail" },
                "description": "What a program needs to know.",
            },
        },
    })
}

fn error_detail_schema() -> Value {
    let debug = "The detail in JSON. `google.rpc.ErrorInfo` has a `reason` (see the schema `Reason`) and `metadata`, with \
                 the `outcome` of the call. `google.rpc.BadRequest` has `fieldViolations`, and `google.rpc.RetryInfo` has \
                 a `retryDelay`.";
    json!({
        "type": "object",
        "description": "One fact about an error.",
        "required": ["type", "value"],
        "properties": {
            "type": {
                "type": "string",
                "examples": ["google.rpc.ErrorInfo"],
                "description": "The protobuf type of the detail.",
            },
            "value": {
                "type": "string",
                "contentEncoding": "base64",
                "description": "The detail in protobuf.",
            },
            "debug": { "type": "object", "description": debug },
        },
    })
}
