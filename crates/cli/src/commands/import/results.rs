//! Receives the results of an import, in the order of the records.

use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_client::{ClientError, Import, ImportEvent};
use holdfast_import::Report;
use parking_lot::Mutex;
use tonic::Code;

use super::barring::RejectedAccountBlocker;
use crate::terminal::exit::{Exit, Failure};

/// Waits for the import stream's first event, which says where the import resumes. The report needs
/// that position before any record is read. Returns the index of the last record to skip.
pub(super) async fn await_resume_index(
    events: &mut Import,
    report: &Mutex<Report>,
    resume_after: &AtomicU64,
) -> Result<u64, Failure> {
    let failure = match events.next().await {
        Some(Ok(ImportEvent::Resumed { after_index })) => {
            resume_after.store(after_index, Ordering::Relaxed);
            let mut report = report.lock();
            return Ok(report.begin(after_index).map(|()| after_index)?);
        }
        Some(Err(error)) => Failure::from(error),
        Some(Ok(ImportEvent::Result(_))) | None => {
            Failure::new(Exit::Internal, "the import did not say where it continues")
        }
    };
    Err(resumable_failure(report, failure))
}

/// Adds each result to the report, until the import ends.
pub(super) async fn collect_results(
    events: &mut Import,
    report: &Mutex<Report>,
    barring: &RejectedAccountBlocker,
) -> Result<(), Failure> {
    let lock = || report.lock();
    let failed = loop {
        match events.next().await {
            Some(Ok(ImportEvent::Result(mut result))) => {
                if let Err(failure) = barring.block_if_rejected(&mut result).await {
                    break Some(failure);
                }
                let settled = lock().add_result(result);
                if let Err(failure) = settled {
                    break Some(failure.into());
                }
            }
            Some(Ok(ImportEvent::Resumed { .. })) => {}
            Some(Err(error)) => break Some(to_failure(error)),
            None => {
                let failure = lock().take_failure();
                break failure
                    .or_else(|| lock().check_input_not_truncated().err())
                    .map(Failure::from);
            }
        }
    };
    failed.map_or(Ok(()), |failure| Err(resumable_failure(report, failure)))
}

/// Converts an import error. A permission error exits as `Denied` even if earlier items were
/// imported, because a retry cannot help until the caller has the role. Only some items may need
/// that role, such as those with credentials.
fn to_failure(error: ClientError) -> Failure {
    let is_denied = error.code == Code::PermissionDenied;
    let mut failure = Failure::from(error);
    if is_denied {
        failure.exit = Exit::Denied;
    }
    failure
}

/// Stops the report, and adds a hint that the import can be resumed.
fn resumable_failure(report: &Mutex<Report>, mut failure: Failure) -> Failure {
    report.lock().stop();
    failure.hint.get_or_insert_with(|| {
        "results so far are kept; run the same command again to resume the import".to_owned()
    });
    failure
}

/// Adds a hint if the import failed because the caller lacks the role for credentials.
pub(super) fn add_credentials_hint(failure: Failure, has_credentials: bool) -> Failure {
    match &failure.cause {
        Some(error) if has_credentials && error.reason == "ROLE_MISSING" => failure.hint(
            "ask an operator for the missing role (`holdfast access set`) and run the same command again, \
             or add --without-credentials",
        ),
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_client::Outcome;

    use super::*;

    #[test]
    fn an_import_can_do_without_credentials_that_the_cluster_refuses() {
        let hint = |has_credentials, code, reason: &str| {
            let mut error = ClientError::local(code, "scripted", Outcome::Unknown);
            error.reason = reason.to_owned();
            add_credentials_hint(error.into(), has_credentials)
                .hint
                .unwrap_or_default()
        };
        let refused = |has_credentials| hint(has_credentials, Code::PermissionDenied, "ROLE_MISSING");
        assert!(refused(true).contains("--without-credentials"));
        assert!(!refused(false).contains("--without-credentials"));
        let other = hint(true, Code::Unavailable, "NO_LEADER");
        assert!(!other.contains("--without-credentials"), "{other}");
    }

    #[test]
    fn a_missing_role_is_denied_although_earlier_items_may_have_been_imported() {
        for (code, exit) in [
            (Code::PermissionDenied, Exit::Denied),
            (Code::Unavailable, Exit::UnknownOutcome),
        ] {
            let error = ClientError::local(code, "scripted", Outcome::Unknown);
            assert_eq!(to_failure(error).exit, exit);
        }
    }
}
