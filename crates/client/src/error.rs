//! The error of a call: what happened, whether the call may have had an effect, and whether a retry
//! can help.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use holdfast_api::errors::{ErrorView, OutcomeView, THIS_CALL_KEY, TLS_NEEDED};
use holdfast_api::v1;
use holdfast_types::FieldViolation;
use tonic::{Code, Status};

use crate::transport::could_not_connect;

/// What every error about a server of an unsupported release says.
pub(crate) const SERVER_TOO_OLD: &str = "the server is older than this client; upgrade the servers first";

/// Whether a failed mutation may have been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The mutation was not applied and never will be.
    NotApplied,
    /// The mutation may have been applied, or may still be. Retrying it with the same request id
    /// returns the result.
    ///
    /// If the caller set the request ID, an earlier call with that ID may have been applied. So
    /// every failure then has this outcome, unless the cluster has looked up the ID.
    Unknown,
}

/// The error of a call. Boxed to keep results small.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub struct ClientError(Box<Failure>);

/// The details of a [`ClientError`].
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// The gRPC code.
    pub code: Code,
    /// Message for people.
    pub message: String,
    /// The stable reason, a name of `holdfast.v1.Reason`. Empty if the error did not come from
    /// a Holdfast service.
    pub reason: String,
    /// Whether the mutation may have been applied. Always `NotApplied` for reads.
    pub outcome: Outcome,
    /// How long the server asks the client to wait before a retry. `None` if the server did not
    /// suggest a retry.
    pub retry_after: Option<Duration>,
    /// The invalid fields of the request.
    pub violations: Vec<FieldViolation>,
    /// Details of the reason, such as `current_etag` or `state`.
    pub metadata: BTreeMap<String, String>,
    /// Number of attempts.
    pub attempts: u32,
    /// The request id of the mutation. With it, the call can be retried safely.
    pub request_id: Option<String>,
}

impl ClientError {
    /// An error that the client itself detected.
    pub fn local(code: Code, message: impl Into<String>, outcome: Outcome) -> Self {
        ClientError(Box::new(Failure {
            code,
            message: message.into(),
            reason: String::new(),
            outcome,
            retry_after: None,
            violations: Vec::new(),
            metadata: BTreeMap::new(),
            attempts: 0,
            request_id: None,
        }))
    }

    /// The error for a response that lacks a field which every supported server sets. `lack` says
    /// what is missing.
    pub fn server_too_old(lack: &str) -> Self {
        let message = format!("{lack}: {SERVER_TOO_OLD}");
        Self::local(Code::Unimplemented, message, Outcome::NotApplied)
    }

    /// Converts a gRPC status. A status without Holdfast's error details leaves the outcome
    /// unknown, unless no service can have handled the request.
    pub fn from_status(status: &Status) -> Self {
        let Some(view) = ErrorView::of(status) else {
            let message = transport_error_message(status);
            if let Some(why) = cert_refusal_reason(&message) {
                return Self::local(Code::Unavailable, why, Outcome::NotApplied);
            }
            let outcome = if was_never_handled(status) {
                Outcome::NotApplied
            } else {
                Outcome::Unknown
            };
            if is_transport_timeout(status) {
                let message = "the deadline passed before there was a response";
                return Self::local(Code::DeadlineExceeded, message, outcome);
            }
            return Self::local(status.code(), message, outcome);
        };
        Self::with_details(status.code(), status.message(), view)
    }

    /// Converts the error of one item of a batch.
    pub fn of_item(item: v1::BatchError) -> Self {
        let (code, message) = (Code::from_i32(item.code), item.message.clone());
        Self::with_details(code, message, ErrorView::of_item(item))
    }

    fn with_details(code: Code, message: impl Into<String>, view: ErrorView) -> Self {
        let mut error = Self::local(code, message, Outcome::NotApplied);
        if view.outcome == OutcomeView::Unknown {
            error.outcome = Outcome::Unknown;
        }
        error.reason = view.reason;
        error.retry_after = view.retry_after;
        error.violations = view.violations;
        error.metadata = view.metadata;
        error
    }

    /// Whether this call was not applied and never will be. [`Failure::outcome`] can still be
    /// unknown if the caller set the request id, because an earlier call with the same id may have
    /// been applied.
    pub fn had_no_effect(&self) -> bool {
        let said = self.metadata.get(THIS_CALL_KEY).map(String::as_str);
        self.outcome == Outcome::NotApplied || said == Some(OutcomeView::NotApplied.name())
    }

    /// Whether a retry with the same request id can succeed.
    pub fn is_retryable(&self) -> bool {
        crate::retry::can_help(self) && !self.is_about_certificate()
    }

    /// Whether this client's certificate was refused: it is missing, revoked, expired, or from
    /// another CA.
    pub fn is_about_certificate(&self) -> bool {
        match self.reason.as_str() {
            "" => self.message.starts_with(CERT_REFUSED_PREFIX),
            reason => matches!(reason, "CERTIFICATE_REVOKED" | "CERTIFICATE_EXPIRED"),
        }
    }
}

/// The prefix of the error message if a node aborted the TLS handshake because of this client's
/// certificate. The client still tries other nodes, because only the refusing node may be
/// misconfigured.
const CERT_REFUSED_PREFIX: &str = "the node does not accept this client";

/// The TLS alerts with which a node rejects a client certificate, and their explanations.
const TLS_ALERTS: [(&str, &str); 7] = [
    ("CertificateRequired", "it requires a client certificate"),
    ("UnknownCA", UNKNOWN_CA_MESSAGE),
    ("DecryptError", UNKNOWN_CA_MESSAGE),
    (
        "CertificateExpired",
        "its certificate, or that of its CA, has expired or is not valid yet",
    ),
    (
        "UnsupportedCertificate",
        "its certificate may not be used by a client",
    ),
    ("BadCertificate", BAD_CERT_MESSAGE),
    ("CertificateUnknown", BAD_CERT_MESSAGE),
];
const UNKNOWN_CA_MESSAGE: &str = "its certificate is not from a CA that the node trusts";
const BAD_CERT_MESSAGE: &str = "its certificate cannot be used; the node's log says why";

/// Why the node has refused the certificate, if the transport's message has such an alert.
fn cert_refusal_reason(message: &str) -> Option<String> {
    let (_, alert) = message.split_once("received fatal alert: ")?;
    let (_, why) = TLS_ALERTS.iter().find(|(name, _)| alert.starts_with(name))?;
    Some(format!("{CERT_REFUSED_PREFIX}: {why}"))
}

/// Whether a timeout of the transport expired, in the client or on the server. tonic reports that
/// as CANCELLED, as if the caller had cancelled the call.
fn is_transport_timeout(status: &Status) -> bool {
    status.code() == Code::Cancelled && status.message() == "Timeout expired"
}

/// Whether no service handled the request: the connection could not be opened, or the server
/// rejected the method or the caller.
fn was_never_handled(status: &Status) -> bool {
    could_not_connect(status)
        || matches!(
            status.code(),
            Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied
        )
}

/// The message for a transport error: tonic's message and its innermost cause, such as
/// `Connection refused`. If both are missing, the description of the gRPC code. If the port needs
/// TLS, the message says only that.
fn transport_error_message(status: &Status) -> String {
    let mut message = status.message().to_owned();
    let mut cause = std::error::Error::source(status);
    let mut innermost = None;
    while let Some(error) = cause {
        innermost = Some(error.to_string());
        cause = error.source();
    }
    if let Some(cause) = innermost
        && !message.contains(&cause)
    {
        message = if message.is_empty() {
            cause
        } else {
            format!("{message}: {cause}")
        };
    }
    if message.is_empty() {
        status.code().description().to_owned()
    } else if message.contains(TLS_NEEDED) {
        TLS_NEEDED.to_owned()
    } else {
        message
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        // Append only the field violations that the message lacks. The service's message already
        // contains the first one.
        for violation in self
            .violations
            .iter()
            .filter(|violation| !self.message.contains(&violation.field))
            .filter(|violation| !self.message.contains(&violation.description))
        {
            write!(f, "; {}: {}", violation.field, violation.description)?;
        }
        Ok(())
    }
}

impl Deref for ClientError {
    type Target = Failure;
    fn deref(&self) -> &Failure {
        &self.0
    }
}

impl DerefMut for ClientError {
    fn deref_mut(&mut self) -> &mut Failure {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_that_the_message_has_is_not_repeated() {
        let mut error = ClientError::local(Code::InvalidArgument, "codes: at most 32", Outcome::NotApplied);
        error.violations = vec![
            FieldViolation::new("identifier", "at most 32"),
            FieldViolation::new("etag", "is too long"),
        ];
        assert_eq!(error.to_string(), "codes: at most 32; etag: is too long");
    }

    #[test]
    fn an_alert_about_the_certificate_is_explained() {
        let error = ClientError::from_status(&Status::unknown("received fatal alert: UnknownCA"));
        assert!(error.message.ends_with(UNKNOWN_CA_MESSAGE), "{error}");
        assert!(error.is_about_certificate() && error.had_no_effect() && !error.is_retryable());
        let other = ClientError::from_status(&Status::unknown("received fatal alert: InternalError"));
        assert!(!other.is_about_certificate() && other.is_retryable());
    }
}
