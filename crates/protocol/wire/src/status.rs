//! Failures as gRPC statuses that a program can act on.
//!
//! A [`Problem`] is a failure with its facts. It becomes a [`Status`] with exactly one
//! `google.rpc.ErrorInfo` (reason, outcome, facts). An invalid request adds a `BadRequest`, and a
//! failure after which the same request may succeed adds a `RetryInfo`. The reasons and their facts
//! are documented in `proto/holdfast/v1/errors.proto`. This module alone decides the code of each
//! reason.
//!
//! A mutation with a request id may have been sent before, by the caller or by a library that
//! retries by itself. So the outcome in a response is that of all requests sent with the id:
//! [`Problem::covering_earlier_attempts`].
//!
//! Details are sent in an HTTP/2 trailer, which many clients limit to 8 KiB. So a problem keeps
//! only [`VIOLATIONS_BYTES_MAX`] of violations. Its message says how many there are.

mod items;
mod lifecycle;
mod mirror;
mod safeguards;
mod transport;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use holdfast_accounts::{IdentifierChange, IdentifierOperation, Lifecycle, Operation, Transaction};
use holdfast_types::{AccountState, CodePurpose, FieldViolation, IdentifierKind, Refusal, Rejection};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

pub use crate::v1::Reason;
pub use holdfast_api::errors::{
    DOMAIN, ErrorView, OUTCOME_KEY, OutcomeView, THIS_CALL_KEY, TLS_NEEDED, reason_is_final_for_request_id,
    reason_name,
};
pub use mirror::differing_paths;
pub use transport::MESSAGE;

/// The trailer that tells gRPC libraries when to retry, in milliseconds (gRFC A6).
const PUSHBACK_TRAILER: &str = "grpc-retry-pushback-ms";

/// The maximum total size of the field violations in one error, in bytes.
pub const VIOLATIONS_BYTES_MAX: usize = 3 * 1024;

/// A failure with its metadata, before it becomes a gRPC status.
#[derive(Debug, Clone, PartialEq)]
pub struct Problem {
    /// The reason, which determines the code.
    pub reason: Reason,
    /// Whether the request may have taken effect.
    pub outcome: OutcomeView,
    /// A human-readable message, without personal data.
    pub message: String,
    /// Further key-value pairs for `ErrorInfo.metadata`. The keys are documented with the reason.
    pub metadata: BTreeMap<String, String>,
    /// The violations of the request.
    pub violations: Vec<FieldViolation>,
    /// The time after which the same request may succeed. `None`: waiting does not help.
    pub retry_after: Option<Duration>,
}

impl Problem {
    /// A failure that had no effect, with the default retry hint of its reason.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Problem {
            reason,
            outcome: OutcomeView::NotApplied,
            message: message.into(),
            metadata: BTreeMap::new(),
            violations: Vec::new(),
            retry_after: default_retry_delay(reason),
        }
    }

    /// The error for an invalid request. It keeps as many of `violations` as fit into a response.
    pub fn invalid(mut violations: Vec<FieldViolation>) -> Self {
        let message = match violations.as_slice() {
            [] => "the request is invalid".to_owned(),
            [one] => format!("{}: {}", one.field, one.description),
            [first, rest @ ..] => {
                format!("{}: {} (and {} more)", first.field, first.description, rest.len())
            }
        };
        let mut bytes = 0;
        let fitting = violations.iter().take_while(|violation| {
            bytes += violation.field.len() + violation.description.len();
            bytes <= VIOLATIONS_BYTES_MAX
        });
        let fitting = fitting.count();
        violations.truncate(fitting);
        Problem {
            violations,
            ..Problem::new(Reason::InvalidField, message)
        }
    }

    /// Converts a rejection: a failure that is not stored in the request's idempotency record, such
    /// as an invalid field.
    pub fn rejected(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::Invalid(violations) => Problem::invalid(violations.clone()),
            Rejection::EtagMismatch { current } => Problem::new(
                Reason::EtagMismatch,
                "the account or the credential has changed since this etag was read",
            )
            .fact("current_etag", current),
            Rejection::ItemsMoving => Problem::new(
                Reason::ItemsMoving,
                "the items of the account are moving because of a merge; try again in a moment",
            ),
Rejection::ScanOutdated | Rejection::SessionsUntrimmed => Problem::new(
                Reason::Contention,
                "other requests kept changing the account's items; this request had no effect",
            ),
Rejection::NotTheMirror => mirror::mirror_mismatch_error(),
Rejection::Differs(fields) => mirror::account_differs_error(fields),
            Rejection::RequestIdReused => Problem::new(
                Reason::RequestIdReused,
                "this request id was used before for a different request",
            )
            .violation(
                "request_id",
                "was used before with different content; create a new id for each request",
            ),
            Rejection::RequestIdExpired { oldest } => Problem::new(
                Reason::RequestIdExpired,
                "this request id is older than the request window, so it is unknown whether the request has run; if the \
                 id was created just now, the clock of the machine that created it is slow",
            )
            .violation(
                "request_id",
                "is older than the realm's request window; if it was created just now, correct the clock of the machine \
                 that created it, otherwise read the data, and decide again",
            )
            .fact("oldest_birth_ms", oldest.0)
            .covering_earlier_attempts(),
            Rejection::RequestIdFromFuture { latest } => Problem::new(
                Reason::RequestIdFromFuture,
                "this request id has a creation time in the future",
            )
            .violation(
                "request_id",
                "has a creation time in the future; check the clock of the machine that created it",
            )
            .fact("latest_birth_ms", latest.0),
        }
    }

    /// Converts a refusal of `operation`: an expected failure that is stored in the request's
    /// idempotency record, such as an email address that is already taken.
    pub fn refused(refusal: &Refusal, operation: &Operation) -> Self {
        match refusal {
            Refusal::AccountExists => Problem::new(
                Reason::AccountExists,
                "an account with this id exists or has existed; ids are never reused",
            ),
            Refusal::AccountNotFound => Problem::new(Reason::AccountNotFound, "the account does not exist"),
            Refusal::AccountPurged => Problem::new(Reason::AccountPurged, "this account was purged"),
            Refusal::StateForbids { state } => Problem::new(
                Reason::StateForbids,
                forbidden_by_state_message(operation, *state),
            )
            .fact("state", state.name()),
            Refusal::EtagAhead { current } => Problem::rejected(&Rejection::EtagMismatch {
                current: current.to_string(),
            }),
            Refusal::IdentifierNotFound { index } => missing_identifier_error(operation, *index),
            Refusal::CredentialNotFound => Problem::new(
                Reason::CredentialNotFound,
                "the account does not have this credential",
            ),
            Refusal::CredentialExists => Problem::new(
                Reason::CredentialExists,
                "the account already has a credential of this kind, which can be replaced, or an account has a passkey with this id",
            ),
            Refusal::CredentialUsed => Problem::new(
                Reason::CredentialUsed,
                "this code or signature was used before; treat the login as failed",
            ),
            Refusal::VerificationCodeNotFound => Problem::new(
                Reason::VerificationCodeNotFound,
                "the account does not have this verification code for this purpose; it may have expired long ago",
            ),
            Refusal::VerificationCodeUsed => Problem::new(
                Reason::VerificationCodeUsed,
                "this verification code was redeemed before",
            ),
            Refusal::VerificationCodeExpired => Problem::new(
                Reason::VerificationCodeExpired,
                "this verification code has expired, or a later change of the account has ended it; create a new one",
            ),
            Refusal::RestrictionNotFound | Refusal::LegalHoldNotFound | Refusal::LegalHold => {
                lifecycle::refusal_problem(refusal)
            }
            Refusal::SecondFactorRequired => safeguards::second_factor_required(),
            Refusal::PendingLoginNotFound => Problem::pending_login_not_found(),
            Refusal::SessionTokenReused => safeguards::session_token_reused(),
            Refusal::IdentifierSpellingDiffers => safeguards::identifier_spelling_differs(),
            Refusal::RestrictionWeakened { code } => safeguards::restriction_weakened(code),
            Refusal::MergeConflict { field } => safeguards::merge_conflict(field),
            Refusal::CollectionUndecided { collections } => safeguards::collection_undecided(collections),
            Refusal::RealmMirrored => mirror::realm_mirrored_error(),
            Refusal::IdentifierUnavailable { kind, index } => {
                identifier_taken_error(operation, *kind, *index)
            }
            Refusal::Item { index, obstacle } => items::refused_step_error(*obstacle, *index, operation),
            Refusal::InPart { part, refusal } => items::transaction_part_error(*part, refusal, operation),
            Refusal::MergeForbidden(obstacle) => lifecycle::merge_forbidden_error(*obstacle),
            Refusal::LimitExceeded { what, limit, actual } => {
                let description =
                    format!("at most {limit} {what} allowed, but this request would result in {actual}");
                Problem::over_limit(&field_over_limit(what, operation), description)
                    .fact("what", what)
                    .fact("limit", limit)
                    .fact("actual", actual)
            }
        }
    }

    /// The error for a field that exceeds a limit. Its message names the field, because clients
    /// append the violations that a message lacks.
    pub fn over_limit(field: &str, why: String) -> Self {
        Problem::new(Reason::LimitExceeded, format!("{field}: {why}")).violation(field, why)
    }

    /// Parses a gRPC status into a [`Problem`]. `None` if the status does not come from Holdfast,
    /// or has a reason of a newer release.
    pub fn from_grpc_status(status: &Status) -> Option<Self> {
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

    /// The error for a read that found no account, or a purged one.
    pub fn account_not_readable(state: Option<AccountState>) -> Self {
        match state {
            Some(_) => Problem::new(Reason::AccountPurged, "this account was purged"),
            None => Problem::new(Reason::AccountNotFound, "the account does not exist"),
        }
    }

    /// The error for a change that was proposed, but whose outcome is unknown.
    pub fn outcome_unknown() -> Self {
        Problem::new(
            Reason::OutcomeUnknown,
            "it is unknown whether the change took effect; send it again with the same request id",
        )
        .outcome(OutcomeView::Unknown)
    }

    /// The deadline passed. `outcome` says whether the request may have taken effect.
    pub fn deadline(outcome: OutcomeView) -> Self {
        let message = match outcome {
            OutcomeView::NotApplied => "the deadline passed before the request had any effect",
            OutcomeView::Unknown => {
                "the deadline passed, but the change may have taken effect; send it again with the same request id"
            }
        };
        Problem::new(Reason::DeadlineExceeded, message).outcome(outcome)
    }

    /// Adjusts the outcome so that it covers all calls with this request id, not only this call.
    /// "Not applied" becomes "unknown", because an earlier call with the id may have taken effect,
    /// unless the reason rules that out (see [`reason_is_final_for_request_id`]).
    #[must_use]
    pub fn covering_earlier_attempts(self) -> Self {
        if self.outcome == OutcomeView::Unknown || reason_is_final_for_request_id(self.reason) {
            return self;
        }
        self.outcome(OutcomeView::Unknown)
            .fact(THIS_CALL_KEY, OutcomeView::NotApplied.name())
    }

    /// Sets the outcome.
    #[must_use]
    pub fn outcome(mut self, outcome: OutcomeView) -> Self {
        self.outcome = outcome;
        self
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn fact(mut self, key: &str, value: impl ToString) -> Self {
        self.metadata.insert(key.to_owned(), value.to_string());
        self
    }

    /// Adds a violation.
    #[must_use]
    pub fn violation(mut self, field: impl Into<String>, description: impl Into<String>) -> Self {
        self.violations.push(FieldViolation::new(field, description));
        self
    }

    /// Sets the time after which the same request may succeed.
    #[must_use]
    pub fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay);
        self
    }

    /// The gRPC code of the reason.
    pub fn code(&self) -> Code {
        code_of(self.reason)
    }

    /// The status with its details.
    pub fn to_status(&self) -> Status {
        let mut metadata: HashMap<String, String> = self.metadata.clone().into_iter().collect();
        metadata.insert(OUTCOME_KEY.to_owned(), self.outcome.name().to_owned());
        let mut details = ErrorDetails::with_error_info(reason_name(self.reason), DOMAIN, metadata);
        for violation in &self.violations {
            details.add_bad_request_violation(&violation.field, &violation.description);
        }
        if self.retry_after.is_some() {
            details.set_retry_info(self.retry_after);
        }
        let mut status = Status::with_error_details(self.code(), truncate_message(&self.message), details);
        if let Some(delay) = self.retry_after.filter(|_| needs_retry_pushback(self.reason)) {
            let ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
            status.metadata_mut().insert(PUSHBACK_TRAILER, ms.into());
        }
        status
    }
}

impl From<Problem> for Status {
    fn from(problem: Problem) -> Self {
        problem.to_status()
    }
}

impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        Problem::rejected(&rejection)
    }
}

/// The name of a code as in the gRPC documentation.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// Whether the response tells the client how long to wait (gRPC retry pushback), because other
/// nodes would respond in the same way. Libraries that retry by themselves wait for the pushback
/// time *instead of* their own backoff. So the response gives no such time if another node can
/// help, or if an election is in progress.
fn needs_retry_pushback(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Contention
            | Reason::Overloaded
            | Reason::DiskFull
            | Reason::ClockSkew
            | Reason::MembershipChangeInProgress
            | Reason::MemberLags
            | Reason::RateShareUsed
    )
}

/// The gRPC code of each reason.
#[expect(clippy::too_many_lines, reason = "a table with a line for each reason")]
fn code_of(reason: Reason) -> Code {
    match reason {
        Reason::InvalidField
        | Reason::RequestIdReused
        | Reason::RequestIdExpired
        | Reason::RequestIdFromFuture
        | Reason::LimitExceeded => Code::InvalidArgument,
        Reason::AccountNotFound
        | Reason::AccountPurged
        | Reason::IdentifierNotFound
        | Reason::RealmNotFound
        | Reason::MemberNotFound
        | Reason::CredentialNotFound
        | Reason::VerificationCodeNotFound
        | Reason::RestrictionNotFound
        | Reason::LegalHoldNotFound
        | Reason::ItemNotFound
        | Reason::SessionTokenReused
        | Reason::PendingLoginNotFound
        | Reason::IdentifierSpellingDiffers
        | Reason::RealmDeleted => Code::NotFound,
        Reason::AccountExists
        | Reason::IdentifierUnavailable
        | Reason::MemberExists
        | Reason::CredentialExists
        | Reason::ItemExists
        | Reason::ItemKeyUnavailable
        | Reason::RealmExists => Code::AlreadyExists,
        Reason::StateForbids
        | Reason::MembershipChangeInProgress
        | Reason::MemberLags
        | Reason::MemberDraining
        | Reason::OtherNodeAnswers
        | Reason::FoundingRefused
        | Reason::QuorumAtRisk
        | Reason::CredentialUsed
        | Reason::VerificationCodeUsed
        | Reason::VerificationCodeExpired
        | Reason::LegalHold
        | Reason::MergeForbidden
        | Reason::UpgradeUnfinished
        | Reason::IndexNotReady
        | Reason::CertificateInUse
        | Reason::ItemNotACounter
        | Reason::CounterOutOfBounds
        | Reason::ItemValueMismatch
        | Reason::SessionLifetimeMissing
        | Reason::RealmMirrored
        | Reason::AccountDiffers
        | Reason::RootKeyMissing
        | Reason::SecretsNotLost
        | Reason::ClusterReplaced
        | Reason::SecondFactorRequired
        | Reason::RestrictionWeakened
        | Reason::MergeConflict
        | Reason::CollectionUndecided
        | Reason::OperatorNeeded => Code::FailedPrecondition,
        Reason::SessionStampMissing | Reason::SessionStampOutdated => Code::FailedPrecondition,
        Reason::EtagMismatch | Reason::Contention | Reason::MembershipChanged => Code::Aborted,
        Reason::NoLeader
        | Reason::NotLeader
        | Reason::OutcomeUnknown
        | Reason::NodeNotServing
        | Reason::TooStale
        | Reason::TokenNotReached
        | Reason::ItemsMoving
        | Reason::TokenNotChecked
        | Reason::ClockSkew => Code::Unavailable,
        Reason::Overloaded | Reason::DiskFull => Code::ResourceExhausted,
        Reason::RateShareUsed | Reason::StorageShareUsed => Code::ResourceExhausted,
        Reason::DeadlineExceeded => Code::DeadlineExceeded,
        Reason::CursorExpired => Code::OutOfRange,
        Reason::WrongCluster | Reason::RoleMissing | Reason::CallerStopped => Code::PermissionDenied,
        Reason::CertificateRevoked | Reason::CertificateExpired => Code::Unauthenticated,
        Reason::TokenInvalid | Reason::TokenExpired | Reason::IdentityNeeded => Code::Unauthenticated,
        Reason::Unimplemented => Code::Unimplemented,
        Reason::Internal | Reason::Unspecified => Code::Internal,
    }
}

/// The default retry delay, for the error reasons where waiting helps. It is much longer for a full
/// disk, which needs an operator, than for the other, short-lived problems.
fn default_retry_delay(reason: Reason) -> Option<Duration> {
    let ms = match reason {
        Reason::Contention | Reason::NotLeader => 20,
        Reason::TokenNotReached | Reason::OutcomeUnknown | Reason::DeadlineExceeded | Reason::ItemsMoving => {
            100
        }
        Reason::NoLeader | Reason::NodeNotServing | Reason::Overloaded | Reason::TokenNotChecked => 250,
        Reason::TooStale | Reason::ClockSkew | Reason::MembershipChangeInProgress | Reason::MemberLags => {
            1_000
        }
        Reason::DiskFull => 30_000,
        _ => return None,
    };
    Some(Duration::from_millis(ms))
}

/// The message that says why an account's state forbids an operation, and what to do.
fn forbidden_by_state_message(operation: &Operation, state: AccountState) -> String {
    let way_out = match (operation, state) {
        // A pending deletion can be undone until the purge is due.
        (
            Operation::Undelete { .. } | Operation::Lifecycle(Lifecycle::Secure(_)),
            AccountState::PendingDeletion,
        ) => {
            return "the grace period is over, so this deletion can no longer be undone".to_owned();
        }
        (Operation::Lifecycle(Lifecycle::PurgeNow { .. }), AccountState::Merged) => {
            "; its data is with the account in `merged_into`: purge that account, or undo the merge first"
        }
        (Operation::RecordLogin(_), AccountState::Suspended | AccountState::PendingDeletion) => {
            "; only an active account gets a session, so treat the login as failed"
        }
        (Operation::Identifier(_), AccountState::Suspended) => {
            "; no code works until the restriction `takeover` is removed"
        }
        (Operation::Lifecycle(Lifecycle::Secure(_)), AccountState::Merged) => {
            "; if the intruder has merged it, undo the merge first. Otherwise secure the account in `merged_into`"
        }
        (Operation::AddCredential { .. } | Operation::ChangeIdentifiers(_), AccountState::Suspended) => {
            "; it gains no credential or identifier until the restriction `takeover` is removed"
        }
        (_, AccountState::Merged) => "; use the account in `merged_into`, or undo the merge first",
        (_, AccountState::PendingDeletion) if operation.imports() => {
            "; undo the deletion first. If `holdfast undo` has taken an import back, undo that undo, and import again"
        }
        (_, AccountState::PendingDeletion) => "; undo the deletion first, while its grace period lasts",
        _ => "",
    };
    format!(
        "this is not allowed while the account is {}{way_out}",
        state.name()
    )
}

/// The error for an identifier that is already taken or otherwise unavailable. The message has the
/// identifier's position and kind, which the caller knows. It omits the value, because messages end
/// up in logs.
fn identifier_taken_error(operation: &Operation, kind: IdentifierKind, index: u32) -> Problem {
    let message = format!("identifier {index} ({}) is not available", kind.name());
    let problem = Problem::new(Reason::IdentifierUnavailable, message)
        .fact("kind", kind.name())
        .fact("index", index);
    match operation {
        Operation::Mirror(_) => problem.violation(
            format!("account.identifiers[{index}]"),
            "belongs to another account; all other fields match the item",
        ),
        Operation::Lifecycle(Lifecycle::Secure(_)) => problem.violation(
            format!("owner_identifiers[{index}]"),
            "is with another account, or in its quarantine; secure the account without it, then move or release it",
        ),
        _ => problem,
    }
}

/// The error for an identifier that the request needs and the account lacks.
fn missing_identifier_error(operation: &Operation, index: u32) -> Problem {
    let (kind, message) = match operation {
        Operation::Identifier(IdentifierOperation::Release(identifier)) => (
            Some(identifier.kind),
            "this account has no such identifier in quarantine".to_owned(),
        ),
        Operation::Identifier(IdentifierOperation::CreateCode(new)) => (
            Some(new.identifier.kind),
            match new.purpose {
                CodePurpose::Verify => "the account does not have this identifier",
                CodePurpose::NewIdentifier => "the account does not have the identifier to replace, or that is the new one",
                CodePurpose::LogIn | CodePurpose::SetPassword => "the account does not have this identifier, or has verified or imported only others",
                CodePurpose::Return => "the account has verified or imported only other identifiers, or lacks this one and is in use",
            }
            .to_owned(),
        ),
        Operation::Identifier(IdentifierOperation::RedeemCode(_)) => (
            None,
            "the account does not have the identifier any more for which this code was created, or has verified only others".to_owned(),
        ),
        _ => describe_missing_identifier(operation, index),
    };
    let problem = Problem::new(Reason::IdentifierNotFound, message);
    let problem = match operation {
        Operation::Identifier(_) => problem,
        _ => problem.fact("index", index),
    };
    match kind {
        Some(kind) => problem.fact("kind", kind.name()),
        None => problem,
    }
}

/// For the identifier change at `index`: the kind of the identifier that the account lacks, and an
/// error message that names the change and that kind.
fn describe_missing_identifier(operation: &Operation, index: u32) -> (Option<IdentifierKind>, String) {
    let change = match operation {
        Operation::ChangeIdentifiers(change)
        | Operation::Transact(Transaction {
            identifiers: Some(change),
            ..
        }) => change.changes.get(index as usize),
        _ => None,
    };
    let (whose, kind) = match change {
        Some(IdentifierChange::Remove(old) | IdentifierChange::Replace { old, .. }) => {
            ("the account", Some(old.kind))
        }
        Some(IdentifierChange::Move { identifier, .. }) => ("the other account", Some(identifier.kind)),
        Some(IdentifierChange::Add(_)) | None => ("the account", None),
    };
    let name = kind.map(|kind| format!(" ({})", kind.name())).unwrap_or_default();
    (kind, format!("{whose} does not have identifier {index}{name}"))
}

/// The path of the request field that exceeds the limit named `what`.
fn field_over_limit(what: &str, operation: &Operation) -> String {
    match (operation, what) {
        (Operation::ChangeIdentifiers(_), _) => "changes".to_owned(),
        (Operation::Transact(transaction), "items" | "held_bytes" | "rewritten_bytes") => {
            items::field_over_limit(transaction)
        }
        (Operation::Transact(part), _) if part.create.is_some() => "new_account".to_owned(),
        (Operation::Transact(_), "identifiers") => "identifier_changes".to_owned(),
        (Operation::Update(_) | Operation::Transact(_), "attributes") => "set_attributes".to_owned(),
        (Operation::RecordLogin(_), _) => "session".to_owned(),
        (Operation::AddCredential { .. }, _) => "credential".to_owned(),
        (Operation::Identifier(IdentifierOperation::RedeemCode(_)), _) => "code".to_owned(),
        (Operation::Identifier(_), _) => "identifier".to_owned(),
        (Operation::Lifecycle(Lifecycle::AddRestriction(_)), _) => "code".to_owned(),
        (Operation::Lifecycle(Lifecycle::MergeAccount { .. }), _) => "merged_account".to_owned(),
        (Operation::Lifecycle(Lifecycle::UndoMerge), _) => "name".to_owned(),
        (Operation::Lifecycle(Lifecycle::Secure(_)), _) => "owner_identifiers".to_owned(),
        (Operation::Lifecycle(_), _) => "case_reference".to_owned(),
        (_, "record_bytes") => "account".to_owned(),
        (_, "credentials") => "credentials".to_owned(),
        (_, what) => format!("account.{what}"),
    }
}

/// Truncates a message to fit into a header, at a character boundary.
fn truncate_message(message: &str) -> String {
    const MESSAGE_BYTES_MAX: usize = 512;
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.to_owned();
    }
    format!("{}…", &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)])
}

#[cfg(test)]
mod tests;
