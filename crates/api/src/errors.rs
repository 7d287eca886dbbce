//! Reads the details of a status, for clients.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_types::FieldViolation;
use tonic::Status;
use tonic_types::StatusExt;

use super::{DOMAIN, OUTCOME_KEY, OutcomeView, Problem, Reason, THIS_CALL_KEY};
use crate::v1;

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
    /// The violations of the request. If there are very many, some are missing.
    pub violations: Vec<FieldViolation>,
    /// Further facts, without the outcome.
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

/// Takes the outcome out of the facts. Anything but an explicit `NOT_APPLIED` means that it is
/// unknown.
fn take_outcome(metadata: &mut BTreeMap<String, String>) -> OutcomeView {
    match metadata.remove(OUTCOME_KEY).as_deref() {
        Some("NOT_APPLIED") => OutcomeView::NotApplied,
        _ => OutcomeView::Unknown,
    }
}

impl Problem {
    /// The problem behind a status. `None` if the status does not come from Holdfast, or has a
    /// reason of a newer release.
    pub fn of_status(status: &Status) -> Option<Self> {
        let view = ErrorView::of(status)?;
        let reason = view.known_reason();
        if reason == Reason::Unspecified {
            return None;
        }
        Some(Problem {
            reason,
            outcome: view.outcome,
            message: status.message().to_owned(),
            metadata: view.metadata,
            violations: view.violations,
            retry_after: view.retry_after,
        })
    }
}
