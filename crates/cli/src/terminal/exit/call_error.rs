//! What an error of a call means for the command: its exit code, and what to do next.

use holdfast_client::{ClientError, Outcome};
use holdfast_types::RequestId;
use holdfast_wire::status::{TLS_NEEDED, code_name};
use tonic::Code;

use super::{Exit, Failure};
use crate::terminal::sent;

impl From<ClientError> for Failure {
    fn from(mut error: ClientError) -> Self {
        // The client library reports an unknown outcome for any request ID passed to it, because an
        // earlier call may have used that ID. If this command has just generated the ID, there was
        // no earlier call, so the outcome is known.
        if error
            .request_id
            .as_deref()
            .is_some_and(sent::was_generated_by_this_process)
            && error.had_no_effect()
        {
            error.outcome = Outcome::NotApplied;
        }
        let clock = clock_skew_hint(&error);
        // The cluster refused a request ID that was generated just now, so nothing was applied.
        let exit = if clock.is_some() {
            Exit::Usage
        } else {
            exit_code_for(&error)
        };
        let reason = if error.reason.is_empty() {
            code_name(error.code)
        } else {
            &error.reason
        };
        let mut failure = Failure::new(exit, format!("{error} ({reason})"));
        failure.hint = clock.or_else(|| match exit {
            _ if error.code == Code::Unimplemented => Some(
                "--endpoints takes the client ports of the nodes, and --admin-endpoints their admin ports; \
                 `holdfast cluster status` shows their releases"
                    .to_owned(),
            ),
            Exit::UnknownOutcome if error.reason == "REQUEST_ID_EXPIRED" => Some(
                "the change may have been applied, but this request id is too old to find out; check the \
                 account before you retry with a new id"
                    .to_owned(),
            ),
            Exit::UnknownOutcome => error.request_id.as_ref().map(|id| {
                format!(
                    "the change may have been applied; to retry safely, run the same command with \
                         `--request-id {id}`"
                )
            }),
            _ if error.reason == "RESTRICTION_WEAKENED" => Some(
                "`holdfast account restrict --shorten` shortens a restriction, and `unrestrict` removes it".to_owned(),
            ),
            _ if error.reason == "MERGE_CONFLICT" => Some(
                "combine the two values first, or add --keep-survivor-values".to_owned(),
            ),
            _ if error.is_about_certificate() => Some(
                "`holdfast cert create-client NAME` creates a certificate; name it with --tls-cert and --tls-key"
                    .to_owned(),
            ),
            _ if needs_tls(&error) => Some("add --tls-ca FILE to encrypt connections".to_owned()),
            Exit::Unavailable if error.reason.is_empty() => Some(
                "check that the cluster is running, that --endpoints is correct, and whether the cluster \
                 needs TLS (--tls-ca)"
                    .to_owned(),
            ),
            Exit::NotFound if error.reason == "ACCOUNT_NOT_FOUND" => Some(
                "commands take the id of an account; `holdfast account lookup` finds it by email, phone \
                 number or user name"
                    .to_owned(),
            ),
            Exit::Denied if error.reason == "ROLE_MISSING" => {
                Some("an operator can give roles with `holdfast access set`".to_owned())
            }
            Exit::Conflict => error
                .metadata
                .get("current_etag")
                .map(|etag| format!("the current etag is {etag}")),
            _ => None,
        });
        failure.cause = Some(error);
        failure
    }
}

/// A request ID up to this age is assumed to have been generated for the failed call, not reused
/// from an earlier one.
const NEW_REQUEST_ID_AGE_MS_MAX: u64 = 120_000;

/// A hint about clock skew, if the cluster considers a newly generated request ID too old or too
/// new. The ID contains the time of this machine's clock.
fn clock_skew_hint(error: &ClientError) -> Option<String> {
    // `cluster_ahead_ms` means that the cluster's clock is wrong, so give no hint about the local
    // clock.
    if error.metadata.contains_key("cluster_ahead_ms") {
        return None;
    }
    let birth_ms = RequestId::parse(error.request_id.as_deref()?).ok()?.birth().0;
    let now = jiff::Timestamp::now();
    if u64::try_from(now.as_millisecond()).ok()?.abs_diff(birth_ms) > NEW_REQUEST_ID_AGE_MS_MAX {
        return None;
    }
    let fact = |key: &str| error.metadata.get(key)?.parse::<u64>().ok();
    let (word, bound_ms) = match error.reason.as_str() {
        // A retried `TakeItem` whose value is gone also fails with `REQUEST_ID_EXPIRED`. That error
        // has no `oldest_birth_ms`, so it gets no clock hint.
        "REQUEST_ID_EXPIRED" => ("slow", Some(fact("oldest_birth_ms")?)),
        "REQUEST_ID_FROM_FUTURE" => ("fast", fact("latest_birth_ms")),
        _ => return None,
    };
    let by = bound_ms.map_or(String::new(), |bound_ms| {
        format!(" by at least {} s", bound_ms.abs_diff(birth_ms) / 1_000)
    });
    Some(format!(
        "this machine's clock is {word}{by}: it shows {}. Correct it, then run the command again",
        now.strftime("%Y-%m-%d %H:%M:%S UTC")
    ))
}

/// Says whether a retry can help after this error. `None` if the outcome is unknown, because that
/// case has its own hint.
pub(super) fn retry_advice(cause: &ClientError) -> Option<String> {
    if cause.outcome == Outcome::Unknown {
        return None;
    }
    Some(match cause.retry_after {
        Some(wait) if cause.is_retryable() && !wait.is_zero() => {
            format!("the same command may succeed after {wait:?}")
        }
        _ if cause.is_retryable() => "the same command may succeed later".to_owned(),
        _ => "does not help until the command or the stored data changes".to_owned(),
    })
}

/// Whether the call failed because it was unencrypted and the port requires TLS.
fn needs_tls(error: &ClientError) -> bool {
    error.reason.is_empty() && error.message.ends_with(TLS_NEEDED)
}

/// The exit code for an error of a call.
fn exit_code_for(error: &ClientError) -> Exit {
    if error.outcome == Outcome::Unknown {
        return Exit::UnknownOutcome;
    }
    match error.code {
        _ if needs_tls(error) => Exit::Usage,
        _ if error.is_about_certificate() => Exit::Denied,
        // The storage quota is exhausted. Waiting does not help, unlike with other
        // RESOURCE_EXHAUSTED errors.
        _ if error.reason == "STORAGE_SHARE_USED" => Exit::Conflict,
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => Exit::Usage,
        Code::NotFound => Exit::NotFound,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => Exit::Conflict,
        Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Cancelled => {
            Exit::Unavailable
        }
        Code::PermissionDenied | Code::Unauthenticated => Exit::Denied,
        _ if error.reason.is_empty() && error.is_retryable() => Exit::Unavailable,
        _ => Exit::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_failure_has_its_exit_code() {
        let table = [
            (
                Code::NotFound,
                "ACCOUNT_NOT_FOUND",
                Outcome::NotApplied,
                Exit::NotFound,
            ),
            (
                Code::AlreadyExists,
                "IDENTIFIER_UNAVAILABLE",
                Outcome::NotApplied,
                Exit::Conflict,
            ),
            (
                Code::Aborted,
                "ETAG_MISMATCH",
                Outcome::NotApplied,
                Exit::Conflict,
            ),
            (Code::InvalidArgument, "INVALID", Outcome::NotApplied, Exit::Usage),
            (Code::Unavailable, "", Outcome::NotApplied, Exit::Unavailable),
            (
                Code::Unavailable,
                "NO_LEADER",
                Outcome::Unknown,
                Exit::UnknownOutcome,
            ),
            (Code::Unknown, "", Outcome::NotApplied, Exit::Unavailable),
            (Code::Internal, "INTERNAL", Outcome::NotApplied, Exit::Internal),
            (Code::PermissionDenied, "", Outcome::NotApplied, Exit::Denied),
        ];
        for (code, reason, outcome, exit) in table {
            let mut error = ClientError::local(code, "scripted", outcome);
            error.reason = reason.to_owned();
            assert_eq!(Failure::from(error).exit, exit, "{code:?} {reason}");
        }
    }

    #[test]
    fn a_wrong_port_is_the_likely_cause_of_an_unsupported_method() {
        let error = ClientError::local(Code::Unimplemented, "scripted", Outcome::NotApplied);
        let failure = Failure::from(error);
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.hint.unwrap().contains("--admin-endpoints"));
    }

    #[test]
    fn an_email_in_place_of_an_id_leads_to_the_lookup() {
        let mut error = ClientError::local(Code::NotFound, "scripted", Outcome::NotApplied);
        error.reason = "ACCOUNT_NOT_FOUND".to_owned();
        assert!(Failure::from(error).hint.unwrap().contains("account lookup"));
    }

    #[test]
    fn a_wrong_clock_is_reported() {
        let hint = |reason: &str, request_id: RequestId| {
            let mut error = ClientError::local(Code::InvalidArgument, "scripted", Outcome::NotApplied);
            error.reason = reason.to_owned();
            let bound = (request_id.birth().0 + 3_600_000).to_string();
            error.metadata.insert("oldest_birth_ms".to_owned(), bound);
            error.request_id = Some(request_id.to_string());
            Failure::from(error).hint
        };
        let drawn_now = holdfast_client::new_request_id();
        let message = hint("REQUEST_ID_EXPIRED", drawn_now).unwrap();
        assert!(message.contains("clock is slow by at least 3600 s"), "{message}");
        assert!(
            hint("REQUEST_ID_FROM_FUTURE", drawn_now)
                .unwrap()
                .contains("clock is fast")
        );
        // An ID from yesterday really is old, so the clock is not the cause.
        let old = RequestId::from_parts(holdfast_types::Millis(drawn_now.birth().0 - 86_400_000), [0; 10]);
        assert_eq!(hint("REQUEST_ID_EXPIRED", old), None);
    }

    #[test]
    fn failures_say_whether_a_retry_can_help() {
        let error = |code, reason: &str, retry_after| {
            let mut error = ClientError::local(code, "scripted", Outcome::NotApplied);
            error.reason = reason.to_owned();
            error.retry_after = retry_after;
            error
        };
        let second = Some(std::time::Duration::from_secs(1));
        let table = [
            (error(Code::Unavailable, "NO_LEADER", second), true, "after 1s"),
            (error(Code::Unavailable, "", None), true, "may succeed later"),
            (
                error(Code::NotFound, "ACCOUNT_NOT_FOUND", None),
                false,
                "does not help",
            ),
            (
                error(Code::AlreadyExists, "IDENTIFIER_UNAVAILABLE", None),
                false,
                "does not help",
            ),
        ];
        for (error, retryable, words) in table {
            let text = retry_advice(&error).unwrap();
            assert!(text.contains(words), "{error:?}: {text}");
            assert_eq!(Failure::from(error).is_retryable(), retryable);
        }
        let unknown = ClientError::local(Code::Unavailable, "scripted", Outcome::Unknown);
        assert_eq!(retry_advice(&unknown), None);
        assert!(!Failure::usage("no such file").is_retryable());
    }
}
