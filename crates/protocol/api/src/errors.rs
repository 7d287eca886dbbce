//! Reads the details of a failed call, for clients.
//!
//! Every status of a node has one `google.rpc.ErrorInfo` with a reason, an outcome and further
//! facts. `proto/holdfast/v1/errors.proto` documents them. This module has the names that nodes and
//! clients must agree on. The crate `wire` builds the statuses.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_types::FieldViolation;
use tonic::Status;
use tonic_types::StatusExt;

use crate::v1::{self, Reason};

/// `ErrorInfo.domain` of every error: the package in which the reasons are defined.
pub const DOMAIN: &str = "holdfast.v1";

/// The key of the outcome in `ErrorInfo.metadata`.
pub const OUTCOME_KEY: &str = "outcome";

/// A key of `ErrorInfo.metadata`. Its value is `NOT_APPLIED` if this attempt had no effect,
/// although the outcome of the request is unknown. Only an earlier attempt with the same request ID
/// can have taken effect.
pub const THIS_CALL_KEY: &str = "this_call";

/// The error message for an HTTP/2 client that connects without TLS to a port that requires it.
pub const TLS_NEEDED: &str = "this port needs TLS";

/// Whether a failed request may have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OutcomeView {
    /// The request had no effect and never will.
    NotApplied,
    /// The request may have taken effect, or may still do so.
    Unknown,
}

impl OutcomeView {
    /// This outcome as the value of [`OUTCOME_KEY`] in `ErrorInfo.metadata`.
    pub fn name(self) -> &'static str {
        match self {
            OutcomeView::NotApplied => "NOT_APPLIED",
            OutcomeView::Unknown => "UNKNOWN",
        }
    }
}

/// The details of a status from Holdfast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorView {
    /// The name of a [`Reason`] without its prefix. A newer server may send one that this build
    /// does not know.
    pub reason: String,
    /// Whether the request may have taken effect.
    pub outcome: OutcomeView,
    /// The time after which the same request may succeed, as estimated by the server.
    pub retry_after: Option<Duration>,
    /// The invalid fields of the request. A very long list is truncated.
    pub violations: Vec<FieldViolation>,
    /// The other entries of `ErrorInfo.metadata`, without the outcome.
    pub metadata: BTreeMap<String, String>,
}

impl ErrorView {
    /// Reads a status. `None` if it does not come from Holdfast, but from a proxy or the transport.
    pub fn of(status: &Status) -> Option<Self> {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN)?;
        let mut metadata: BTreeMap<String, String> = info.metadata.clone().into_iter().collect();
        let outcome = take_outcome(&mut metadata);
        let violations = details.bad_request().map_or_else(Vec::new, |bad| {
            bad.field_violations
                .iter()
                .map(|violation| FieldViolation::new(&violation.field, &violation.description))
                .collect()
        });
        Some(ErrorView {
            reason: info.reason.clone(),
            outcome,
            retry_after: details.retry_info().and_then(|retry| retry.retry_delay),
            violations,
            metadata,
        })
    }

    /// Reads the error of one item of a batch.
    pub fn of_item(error: v1::BatchError) -> Self {
        let mut metadata = error.metadata;
        let outcome = take_outcome(&mut metadata);
        let violations = error.violations.into_iter();
        ErrorView {
            reason: error.reason,
            outcome,
            retry_after: error.retry_delay.and_then(|delay| delay.try_into().ok()),
            violations: violations
                .map(|violation| FieldViolation::new(violation.field, violation.description))
                .collect(),
            metadata,
        }
    }

    /// Whether this call may have taken effect, or may still do so. [`ErrorView::outcome`] also
    /// covers earlier calls with the same request id.
    pub fn this_call_may_have_applied(&self) -> bool {
        let said = self.metadata.get(THIS_CALL_KEY).map(String::as_str);
        self.outcome == OutcomeView::Unknown && said != Some(OutcomeView::NotApplied.name())
    }

    /// The reason as a value; [`Reason::Unspecified`] if this build does not know it.
    pub fn known_reason(&self) -> Reason {
        Reason::from_str_name(&format!("REASON_{}", self.reason)).unwrap_or(Reason::Unspecified)
    }
}

/// Removes the outcome from the metadata and returns it. Any value other than `NOT_APPLIED`, or no
/// value, means that the outcome is unknown.
fn take_outcome(metadata: &mut BTreeMap<String, String>) -> OutcomeView {
    match metadata.remove(OUTCOME_KEY).as_deref() {
        Some("NOT_APPLIED") => OutcomeView::NotApplied,
        _ => OutcomeView::Unknown,
    }
}

/// The string that stands for this reason in `ErrorInfo.reason`.
pub fn reason_name(reason: Reason) -> &'static str {
    let name = reason.as_str_name();
    name.strip_prefix("REASON_").unwrap_or(name)
}

/// Whether this error reason decides the outcome for a request ID, regardless of earlier calls with
/// that ID. It does if the request is invalid whenever it is sent. It also does if the failure
/// follows from a quorum-confirmed state in which the ID's idempotency record was looked up. All
/// other reasons apply to one call only. For example, an expired ID decides nothing: an earlier
/// call may have taken effect, and its record may have been deleted since.
pub fn reason_is_final_for_request_id(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::InvalidField
            | Reason::RequestIdReused
            | Reason::LimitExceeded
            | Reason::AccountNotFound
            | Reason::AccountPurged
            | Reason::IdentifierNotFound
            | Reason::RealmNotFound
            | Reason::AccountExists
            | Reason::IdentifierUnavailable
            | Reason::StateForbids
            | Reason::EtagMismatch
            | Reason::CredentialNotFound
            | Reason::CredentialExists
            | Reason::CredentialUsed
            | Reason::VerificationCodeNotFound
            | Reason::VerificationCodeUsed
            | Reason::VerificationCodeExpired
            | Reason::RestrictionNotFound
            | Reason::LegalHoldNotFound
            | Reason::LegalHold
            | Reason::MergeForbidden
            | Reason::ItemNotFound
            | Reason::ItemExists
            | Reason::ItemNotACounter
            | Reason::ItemKeyUnavailable
            | Reason::CounterOutOfBounds
            | Reason::ItemValueMismatch
            | Reason::SessionStampMissing
            | Reason::SessionStampOutdated
            | Reason::SessionLifetimeMissing
            | Reason::SessionTokenReused
            | Reason::SecondFactorRequired
            | Reason::PendingLoginNotFound
            | Reason::IdentifierSpellingDiffers
            | Reason::RestrictionWeakened
            | Reason::MergeConflict
            | Reason::CollectionUndecided
            | Reason::RealmMirrored
    )
}
