//! The Connect protocol: unary calls as `POST` with JSON or protobuf, over HTTP/1.1 or HTTP/2.
//!
//! Each becomes a gRPC call to the services of this port, and its answer is converted back. So
//! deadlines, certificates, limits, metrics and errors are the same, and a new RPC needs no entry
//! here. Any other HTTP request gets an error that says what to do instead.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::deadline::GRPC_TIMEOUT;
use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_types::FieldViolation;
use holdfast_wire::json;
use holdfast_wire::status::{Problem, Reason};
use http_body::Body as _;
use http_body_util::{BodyExt, Full};
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header,
};
use tonic::{Code, Status};
use tower_layer::Layer;

use super::ready_connection::ClientInfo;
use super::tonic_errors::count_rejection;

/// The header with a caller's deadline, milliseconds.
const TIMEOUT_HEADER: &str = "connect-timeout-ms";
/// The optional header with the version of the Connect protocol.
const VERSION_HEADER: &str = "connect-protocol-version";
/// The most time that a request body may take to arrive, whatever its caller's timeout.
const REQUEST_BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// The idle timeout while the body of a refused request is drained.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of gRPC's message prefix (flag and length), in bytes.
pub(super) const GRPC_PREFIX_BYTES: usize = 5;

type HttpResult = Result<Response<Body>, Infallible>;

/// Wraps all services of a port in [`Connect`].
#[derive(Debug, Clone, Copy)]
pub struct ConnectLayer {
    /// The largest message, bytes. `None`: only gRPC is served.
    pub(super) message_bytes_max: Option<usize>,
}

impl<S> Layer<S> for ConnectLayer {
    type Service = Connect<S>;

    fn layer(&self, inner: S) -> Connect<S> {
        Connect {
            inner,
            message_bytes_max: self.message_bytes_max,
        }
    }
}

/// A gRPC service that also accepts the Connect protocol.
#[derive(Debug, Clone)]
pub struct Connect<S> {
    inner: S,
    message_bytes_max: Option<usize>,
}

impl<S> Service<Request<Body>> for Connect<S>
where
    S: Service<
            Request<Body>,
            Response = Response<Body>,
            Error = Infallible,
            Future = BoxFuture<'static, HttpResult>,
        > + Clone
        + Send
        + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, HttpResult>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.message_bytes_max {
            Some(bytes_max) if !is_served_as_grpc(&request) => {
                // `self.inner` is ready, but its clone may not be. So this call uses the original,
                // and the next one the clone.
                let next = self.inner.clone();
                let services = std::mem::replace(&mut self.inner, next);
                serve_call(services, request, bytes_max).map(Ok).boxed()
            }
            _ => self.inner.call(request),
        }
    }
}

pub(super) fn is_served_as_grpc(request: &Request<Body>) -> bool {
    request.version() >= Version::HTTP_2 && is_grpc(request.headers())
}

/// Whether the content type belongs to gRPC, such as `application/grpc-web`, even if this node does
/// not support it.
fn is_grpc(headers: &HeaderMap) -> bool {
    let content = headers.get(header::CONTENT_TYPE);
    content.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

async fn serve_call<S>(mut services: S, request: Request<Body>, bytes_max: usize) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    let (mut head, mut body) = request.into_parts();
    let call = match ConnectCall::of(&head) {
        Ok(call) => call,
        Err(refusal) => {
            if !head.headers.contains_key(header::EXPECT) {
                drain_body(body, head.version).await;
            }
            return refusal.into_response();
        }
    };
    let began = Instant::now();
    let time_left = call
        .limit
        .map_or(REQUEST_BODY_TIMEOUT, |limit| limit.min(REQUEST_BODY_TIMEOUT));
    let message = match timeout(time_left, read_body(&mut body, bytes_max)).await {
        Ok(body) => body.and_then(|body| call.to_grpc_message(body)),
        Err(_) => Err(incomplete_request_error()),
    };
    let message = match message {
        Ok(message) => message,
        Err(problem) => {
            if problem.reason == Reason::Overloaded {
                drain_body(body, head.version).await;
            }
            return HttpRefusal::from(problem).into_response();
        }
    };
    // The request is charged to the pool until its body is dropped.
    drop(body);
    let _waiting = head
        .extensions
        .get::<ClientInfo>()
        .map(|info| info.calls.begin_call());
    call.rewrite_headers_to_grpc(&mut head, began.elapsed());
    let Ok(response) = services
        .call(Request::from_parts(head, Body::new(Full::new(message))))
        .await;
    call.response(response).await
}

/// Drains the body of a refused request. Many HTTP/1.1 clients read no response before they have
/// sent everything, so a slow one gets as much time as an accepted request.
async fn drain_body(mut body: Body, version: Version) {
    if version < Version::HTTP_2 {
        let rest = async { while let Ok(Some(Ok(_))) = timeout(DRAIN_IDLE_TIMEOUT, body.frame()).await {} };
        drop(timeout(REQUEST_BODY_TIMEOUT, rest).await);
    }
}

/// Reads a body of at most `bytes_max`. A larger one is read to its end, but not kept.
async fn read_body(body: &mut Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut kept = BytesMut::with_capacity(announced.min(bytes_max));
    let mut too_large = false;
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|status| Problem::from_grpc_status(&status).unwrap_or_else(incomplete_request_error))?;
        let Ok(data) = frame.into_data() else { continue };
        too_large |= kept.len() + data.len() > bytes_max;
        if too_large {
            kept = BytesMut::new();
        } else {
            kept.extend_from_slice(&data);
        }
    }
    if too_large {
        return Err(Problem::message_too_large(bytes_max as u64));
    }
    Ok(kept.freeze())
}

/// The error for a request that has not arrived completely, because its caller was too slow or has
/// disconnected. This call did nothing, but an earlier one with the same request ID may have.
fn incomplete_request_error() -> Problem {
    let why = "the request did not arrive completely; send it again";
    Problem::new(Reason::DeadlineExceeded, why).covering_earlier_attempts()
}

/// The encoding of a call's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Codec {
    Json,
    Protobuf,
}

impl Codec {
    /// No other content type is accepted, and none is assumed. Browsers send these two to another
    /// site only if that site agrees (CORS), which a node never does. So a web page cannot make the
    /// browsers of its readers call a node.
    fn of(headers: &HeaderMap) -> Option<Self> {
        let content = headers.get(header::CONTENT_TYPE)?.as_bytes();
        let media = content.split(|byte| *byte == b';').next()?.trim_ascii();
        if media.eq_ignore_ascii_case(b"application/json") {
            Some(Codec::Json)
        } else if media.eq_ignore_ascii_case(b"application/proto") {
            Some(Codec::Protobuf)
        } else {
            None
        }
    }

    fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Codec::Json => "application/json",
            Codec::Protobuf => "application/proto",
        })
    }
}

/// A unary call in the Connect protocol.
struct ConnectCall {
    method: json::Method,
    codec: Codec,
    /// The caller's timeout.
    limit: Option<Duration>,
}

impl ConnectCall {
    /// Parses the request line and the headers.
    fn of(head: &Parts) -> Result<Self, HttpRefusal> {
        let headers = &head.headers;
        if is_grpc(headers) {
            let why = "gRPC needs HTTP/2; if the client uses it, a proxy in between does not pass it on";
            return Err(HttpRefusal {
                status: StatusCode::HTTP_VERSION_NOT_SUPPORTED,
                problem: Problem::new(Reason::Unimplemented, why),
            });
        }
        let Some(method) = json::Method::at(head.uri.path()) else {
            let why =
                "no method has this path; call one with POST, as in /holdfast.v1.AccountService/GetAccount";
            return Err(HttpRefusal {
                status: StatusCode::NOT_FOUND,
                problem: Problem::new(Reason::Unimplemented, why),
            });
        };
        if head.method != Method::POST {
            return Err(HttpRefusal {
                status: StatusCode::METHOD_NOT_ALLOWED,
                problem: Problem::new(Reason::Unimplemented, "methods are called with POST"),
            });
        }
        if method.is_stream() {
            let why = "this method is a stream, which only gRPC clients can call";
            return Err(Problem::new(Reason::Unimplemented, why).into());
        }
        let Some(codec) = Codec::of(headers) else {
            let otherwise = "must be application/json or application/proto, or application/grpc with HTTP/2";
            return Err(HttpRefusal {
                status: StatusCode::UNSUPPORTED_MEDIA_TYPE,
                problem: invalid_field_error(header::CONTENT_TYPE.as_str(), otherwise),
            });
        };
        if headers.get(VERSION_HEADER).is_some_and(|version| version != "1") {
            return Err(invalid_field_error(VERSION_HEADER, "must be 1").into());
        }
        if headers
            .get(header::CONTENT_ENCODING)
            .is_some_and(|encoding| encoding != "identity")
        {
            let why = "compressed requests are not supported; the only content-encoding is identity";
            return Err(Problem::new(Reason::Unimplemented, why).into());
        }
        Ok(ConnectCall {
            method,
            codec,
            limit: parse_timeout(headers)?,
        })
    }

    /// Converts a request body into a framed gRPC message.
    fn to_grpc_message(&self, body: Bytes) -> Result<Bytes, Problem> {
        let message: Bytes = match self.codec {
            Codec::Json => self.method.request_from_json(&body)?.into(),
            Codec::Protobuf => body,
        };
        let mut framed = BytesMut::with_capacity(GRPC_PREFIX_BYTES + message.len());
        // The gRPC frame's compression flag: not compressed.
        framed.put_u8(0);
        framed.put_u32(message.len() as u32);
        framed.extend_from_slice(&message);
        Ok(framed.freeze())
    }

    /// Rewrites the headers into those of a gRPC request. `elapsed` is subtracted from the timeout.
    fn rewrite_headers_to_grpc(&self, head: &mut Parts, elapsed: Duration) {
        head.version = Version::HTTP_2;
        for name in [
            header::CONNECTION,
            header::CONTENT_ENCODING,
            header::CONTENT_LENGTH,
            header::EXPECT,
            header::TRANSFER_ENCODING,
        ] {
            head.headers.remove(name);
        }
        head.headers
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        head.headers
            .insert(header::TE, HeaderValue::from_static("trailers"));
        head.headers.remove(GRPC_TIMEOUT);
        if let Some(limit) = self.limit {
            let left = grpc_timeout(limit.saturating_sub(elapsed));
            head.headers.insert(GRPC_TIMEOUT, left);
        }
    }

    /// Converts a gRPC response into a Connect response.
    async fn response(&self, response: Response<Body>) -> Response<Body> {
        let (head, body) = response.into_parts();
        let (trailers, message) = match body.collect().await {
            Ok(body) => (body.trailers().cloned().unwrap_or_default(), body.to_bytes()),
            Err(status) => return error_response(&status),
        };
        let status = Status::from_header_map(&head.headers)
            .or_else(|| Status::from_header_map(&trailers))
            .unwrap_or_else(|| Status::unknown("the answer has no status"));
        let mut response = match status.code() {
            Code::Ok => self.success_response(&message),
            _ => error_response(&status),
        };
        copy_metadata(&head.headers, "", response.headers_mut());
        copy_metadata(&trailers, "trailer-", response.headers_mut());
        response
    }

    fn success_response(&self, framed: &Bytes) -> Response<Body> {
        let message = framed.slice(GRPC_PREFIX_BYTES.min(framed.len())..);
        let written = match self.codec {
            Codec::Json => self.method.response_to_json(&message).map(Bytes::from),
            Codec::Protobuf => Ok(message),
        };
        match written {
            Ok(written) => response_with_body(self.codec, written),
            Err(problem) => error_response(&problem.to_status()),
        }
    }
}

fn invalid_field_error(field: &str, otherwise: &str) -> Problem {
    Problem::invalid(vec![FieldViolation::new(field, otherwise)])
}

/// Parses the timeout header of a request.
fn parse_timeout(headers: &HeaderMap) -> Result<Option<Duration>, Problem> {
    let Some(value) = headers.get(TIMEOUT_HEADER) else {
        return Ok(None);
    };
    let digits = value
        .to_str()
        .ok()
        .filter(|text| (1..=10).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|digits| digits.parse().ok()) {
        Some(ms) => Ok(Some(Duration::from_millis(ms))),
        None => Err(invalid_field_error(
            TIMEOUT_HEADER,
            "must be milliseconds, with at most ten digits",
        )),
    }
}

/// A duration as gRPC writes it: at most eight digits and a unit.
fn grpc_timeout(limit: Duration) -> HeaderValue {
    let text = match limit.as_millis() {
        ms @ ..100_000_000 => format!("{ms}m"),
        _ => format!("{}S", limit.as_secs()),
    };
    HeaderValue::try_from(text).expect("digits and a letter are a valid header")
}

/// Why a request is refused, and its HTTP status.
struct HttpRefusal {
    status: StatusCode,
    problem: Problem,
}

impl From<Problem> for HttpRefusal {
    fn from(problem: Problem) -> Self {
        HttpRefusal {
            status: http_status(problem.code()),
            problem,
        }
    }
}

impl HttpRefusal {
    fn into_response(self) -> Response<Body> {
        let status = self.problem.to_status();
        count_rejection(&status);
        let mut response = error_response(&status);
        *response.status_mut() = self.status;
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            let allowed = HeaderValue::from_static("POST");
            response.headers_mut().insert(header::ALLOW, allowed);
        }
        response
    }
}

fn http_status(code: Code) -> StatusCode {
    StatusCode::from_u16(json::http_status(code)).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn response_with_body(codec: Codec, content: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(content)));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, codec.content_type());
    response
}

/// The response for a call that failed. Errors are always JSON.
pub(super) fn error_response(status: &Status) -> Response<Body> {
    let mut response = response_with_body(Codec::Json, json::error(status).into());
    *response.status_mut() = http_status(status.code());
    let pushback = status.metadata().get("grpc-retry-pushback-ms");
    if let Some(ms) = pushback.and_then(|ms| ms.to_str().ok()?.parse::<u64>().ok()) {
        let seconds = HeaderValue::from(ms.div_ceil(1000));
        response.headers_mut().insert(header::RETRY_AFTER, seconds);
    }
    response
}

/// Copies the headers that are not gRPC's own.
fn copy_metadata(from: &HeaderMap, prefix: &str, to: &mut HeaderMap) {
    for (name, value) in from {
        // The converted message has its own content type and length.
        let is_of_content = [header::CONTENT_TYPE, header::CONTENT_LENGTH].contains(name);
        if is_of_content || name.as_str().starts_with("grpc-") {
            continue;
        }
        if let Ok(name) = HeaderName::try_from(format!("{prefix}{name}")) {
            to.append(name, value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_upload_is_read_while_it_moves() {
        use futures::StreamExt;
        for (pause_s, frames, read_for_s) in [(1, 20, 20), (6, 20, 5), (1, 1_000, 60)] {
            let frames = futures::stream::iter(0..frames).then(move |_| async move {
                tokio::time::sleep(Duration::from_secs(pause_s)).await;
                Ok::<_, Status>(http_body::Frame::data(Bytes::from_static(b" ")))
            });
            let began = Instant::now();
            drain_body(
                Body::new(http_body_util::StreamBody::new(frames)),
                Version::HTTP_11,
            )
            .await;
            assert_eq!(began.elapsed().as_secs(), read_for_s);
        }
    }

    #[test]
    fn time_limits_are_passed_on_in_grpcs_form() {
        let limit = |text: &'static str| {
            let headers = HeaderMap::from_iter([(
                HeaderName::from_static(TIMEOUT_HEADER),
                HeaderValue::from_static(text),
            )]);
            parse_timeout(&headers)
        };
        for (given, passed_on) in [
            ("0", "0m"),
            ("2500", "2500m"),
            ("99999999", "99999999m"),
            ("9999999999", "9999999S"),
        ] {
            let read = limit(given).unwrap().unwrap();
            assert_eq!(grpc_timeout(read), passed_on, "{given}");
        }
        for bad in ["", "-1", "1s", "12345678901"] {
            assert_eq!(
                limit(bad).unwrap_err().violations[0].field,
                TIMEOUT_HEADER,
                "{bad:?}"
            );
        }
    }
}
