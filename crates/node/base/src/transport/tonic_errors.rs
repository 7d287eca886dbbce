//! Adds codes and details to the errors that tonic itself creates, so that callers get only one
//! kind of error. tonic creates errors for a message that it cannot decode, for an unknown method
//! or compression, and for a deadline that passes while the body is still arriving. Errors of this
//! node's handlers already have details and stay unchanged. Errors of the standard services for
//! health and reflection stay unchanged, too, because their clients do not know these details.
//!
//! Two headers are checked before the call. tonic ignores a `grpc-timeout` that it cannot read, so
//! a caller that asked for a short deadline would get a long one. It also decodes content of any
//! type as protobuf.
//!
//! Connect calls have been converted to gRPC before they arrive here (`super::connect_protocol`).

use std::convert::Infallible;
use std::task::{Context, Poll};

use crate::deadline::{self, GRPC_TIMEOUT};
use crate::metric_definitions::RPC_UNREAD_TOTAL;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_types::FieldViolation;
use holdfast_wire::status::{OutcomeView, Problem, code_name};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, Request, Response, header};
use tower_layer::Layer;

/// Services whose errors stay unchanged.
const STANDARD_SERVICES: [&str; 3] = [
    "/grpc.health.v1.Health/",
    "/grpc.reflection.v1.ServerReflection/",
    "/grpc.reflection.v1alpha.ServerReflection/",
];
const DETAILS_HEADER: &str = "grpc-status-details-bin";

/// Wraps all services of a port in [`TonicErrors`].
#[derive(Debug, Clone, Copy)]
pub struct TonicErrorsLayer {
    /// Whether clients call this port. Other nodes can interpret the errors of the transport
    /// without details.
    pub(super) public: bool,
}

impl<S> Layer<S> for TonicErrorsLayer {
    type Service = TonicErrors<S>;

    fn layer(&self, inner: S) -> TonicErrors<S> {
        TonicErrors {
            inner,
            public: self.public,
        }
    }
}

/// A service whose errors all have details.
#[derive(Debug, Clone)]
pub struct TonicErrors<S> {
    inner: S,
    public: bool,
}

impl<S> Service<Request<Body>> for TonicErrors<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        if !self.public
            || STANDARD_SERVICES
                .iter()
                .any(|standard| path.starts_with(standard))
        {
            return self.inner.call(request).boxed();
        }
        let limit = match check_headers(request.headers()) {
            Ok(limit) => limit,
            Err(violation) => {
                let answer = rejection_response(&Problem::invalid(vec![violation]));
                return std::future::ready(Ok(answer)).boxed();
            }
        };
        let call = self.inner.call(request);
        async move {
            let answered = match limit {
                None => call.await,
                // This timeout fires after the handler's own deadline but before tonic's, because
                // tonic's timeout error has no details.
                Some(limit) => match tokio::time::timeout(limit, call).await {
                    Ok(answered) => answered,
                    Err(_) => return Ok(rejection_response(&Problem::deadline(OutcomeView::Unknown))),
                },
            };
            answered.map(add_error_details)
        }
        .boxed()
    }
}

/// Validates the headers. Returns the time after which this layer answers the call itself.
fn check_headers(headers: &HeaderMap) -> Result<Option<std::time::Duration>, FieldViolation> {
    let content = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes());
    let content = content.and_then(|value| value.split(|byte| *byte == b';').next());
    if !matches!(
        content.map(<[u8]>::trim_ascii),
        Some(b"application/grpc" | b"application/grpc+proto")
    ) {
        return Err(FieldViolation::new(
            header::CONTENT_TYPE.as_str(),
            "must be application/grpc or application/grpc+proto",
        ));
    }
    let Some(value) = headers.get(GRPC_TIMEOUT) else {
        return Ok(None);
    };
    let given = value.to_str().ok().and_then(deadline::parse_grpc_timeout);
    match given {
        Some(given) => Ok(Some(deadline::transport_timeout(given))),
        None => Err(FieldViolation::new(
            GRPC_TIMEOUT,
            "must be at most eight digits and a unit, one of H, M, S, m, u and n",
        )),
    }
}

/// Adds details to an answer that has an error status without details.
fn add_error_details(response: Response<Body>) -> Response<Body> {
    let headers = response.headers();
    if headers.get("grpc-status").is_none_or(|code| code == "0") || headers.contains_key(DETAILS_HEADER) {
        return response;
    }
    let Some(status) = Status::from_header_map(headers) else {
        return response;
    };
    let mut detailed = Problem::from_transport(&status).to_status();
    // Keep the metadata, which may, for example, list the supported compressions.
    *detailed.metadata_mut() = status.metadata().clone();
    count_rejection(&detailed);
    detailed.into_http()
}

fn rejection_response(problem: &Problem) -> Response<Body> {
    let status = problem.to_status();
    count_rejection(&status);
    status.into_http()
}

/// Counts a call that is rejected before any method runs.
pub(super) fn count_rejection(status: &Status) {
    let code = code_name(status.code());
    metrics::counter!(RPC_UNREAD_TOTAL, "code" => code).increment(1);
}
