//! Messages and errors as JSON, for clients that speak HTTP but not gRPC.
//!
//! Messages have protobuf's JSON format: field names in lowerCamelCase, 64-bit integers and bytes
//! as strings, times as in RFC 3339. Errors have the format of the Connect protocol. Both are
//! derived from the descriptors of the API, so a new RPC needs no entry here.

mod described;
mod masks;
mod unique;
mod violation;

use std::marker::PhantomData;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use holdfast_api::API_DESCRIPTOR_POOL;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};
use serde::de::DeserializeSeed;
use serde_json::{Value, json};
use serde_path_to_error::{Path, Track};
use tonic::{Code, Status};

pub use self::described::Described;
use self::unique::UniqueKeys;
use crate::status::{OutcomeView, Problem, Reason, code_name};

/// A method of the public API.
#[derive(Debug, Clone)]
pub struct Method(MethodDescriptor);

impl Method {
    /// The method with this HTTP path, such as `/holdfast.v1.AccountService/GetAccount`.
    pub fn at(path: &str) -> Option<Self> {
        let (service, name) = path.strip_prefix('/')?.split_once('/')?;
        let service = API_DESCRIPTOR_POOL.get_service_by_name(service)?;
        let found = service.methods().find(|method| method.name() == name);
        found.map(Method)
    }

    /// Whether its requests or responses are streams.
    pub fn is_stream(&self) -> bool {
        self.0.is_client_streaming() || self.0.is_server_streaming()
    }

    /// Converts a request from JSON to protobuf.
    ///
    /// # Errors
    /// If it is not JSON, or a field is unknown, has the wrong type or occurs twice.
    pub fn request_from_json(&self, json: &[u8]) -> Result<Vec<u8>, Problem> {
        // Some programs write a byte order mark at the start of a file.
        let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
        let request = self.0.input();
        let message = read_message(json, &request);
        let message = message.and_then(|message| {
            parse_json(json, PhantomData::<UniqueKeys>)?;
            Ok(message)
        });
        match message {
            Ok(message) => Ok(message.encode_to_vec()),
            Err((path, error)) => Err(violation::to_problem(&request, &path, &error)),
        }
    }

    /// Converts a response from protobuf to JSON.
    ///
    /// # Errors
    /// If the response does not have the type of this method, or a time in it is out of range.
    pub fn response_to_json(&self, response: &[u8]) -> Result<Vec<u8>, Problem> {
        let unwritable = |why: &dyn std::fmt::Display| {
            // Only the conversion has failed. The call itself succeeded, so it may have taken
            // effect.
            Problem::new(Reason::Internal, "the response cannot be written as JSON")
                .outcome(OutcomeView::Unknown)
                .fact("cause", why)
        };
        let message = DynamicMessage::decode(self.0.output(), response).map_err(|why| unwritable(&why))?;
        serde_json::to_vec(&message).map_err(|why| unwritable(&why))
    }
}

/// The public message that this JSON describes, if it is valid.
pub fn to_message<M: prost::Name + Default>(json: &Value) -> Option<M> {
    let message =
        DynamicMessage::deserialize(API_DESCRIPTOR_POOL.get_message_by_name(&M::full_name())?, json);
    message.ok()?.transcode_to().ok()
}

/// Parses a message from JSON, allowing underscores in its field masks.
fn read_message(
    json: &[u8],
    wanted: &MessageDescriptor,
) -> Result<DynamicMessage, (Path, serde_json::Error)> {
    match parse_json(json, wanted.clone()) {
        Err((_, error)) if error.to_string().starts_with("invalid field mask") => {
            let mut value = parse_json(json, PhantomData::<Value>)?;
            masks::rewrite_masks_in_json(&mut value, wanted, masks::escape_underscores);
            let mut message = parse_json(value.to_string().as_bytes(), wanted.clone())?;
            masks::rewrite_masks_in_message(&mut message, masks::unescape_underscores);
            Ok(message)
        }
        other => other,
    }
}

/// Parses a complete JSON document. An error includes the path at which parsing stopped.
fn parse_json<'de, T: DeserializeSeed<'de>>(
    json: &'de [u8],
    wanted: T,
) -> Result<T::Value, (Path, serde_json::Error)> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let mut track = Track::new();
    let value = wanted.deserialize(serde_path_to_error::Deserializer::new(&mut reader, &mut track));
    let value = value.and_then(|value| reader.end().map(|()| value));
    value.map_err(|error| (track.path(), error))
}

/// Encodes an error in the JSON format of the Connect protocol: code, message and details. Each
/// detail appears twice: encoded in `value`, and readable in `debug`.
pub fn error(status: &Status) -> Vec<u8> {
    let code = match status.code() {
        // gRPC and Connect spell this word differently.
        Code::Cancelled => "canceled".to_owned(),
        code => code_name(code).to_ascii_lowercase(),
    };
    let mut error = json!({ "code": code, "message": status.message() });
    let details = tonic_types::pb::Status::decode(status.details()).map_or_else(
        |_| Vec::new(),
        |status| status.details.iter().map(detail_to_json).collect::<Vec<Value>>(),
    );
    if !details.is_empty() {
        error["details"] = details.into();
    }
    error.to_string().into_bytes()
}

fn detail_to_json(detail: &prost_types::Any) -> Value {
    let name = detail.type_url.rsplit('/').next().unwrap_or_default();
    let mut written = json!({ "type": name, "value": STANDARD_NO_PAD.encode(&detail.value) });
    let readable = API_DESCRIPTOR_POOL
        .get_message_by_name(name)
        .and_then(|known| DynamicMessage::decode(known, detail.value.as_slice()).ok())
        .and_then(|message| serde_json::to_value(&message).ok());
    if let Some(readable) = readable {
        written["debug"] = readable;
    }
    written
}

/// The HTTP status that the Connect protocol has for this code.
pub fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    }
}
