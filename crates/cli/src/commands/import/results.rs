//! Receives the results of an import, in the order of the records.

use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_client::{Import, ImportEvent};
use parking_lot::Mutex;

use super::report::Report;
use crate::terminal::exit::{Exit, Failure};

/// Waits for the first event, which says where the import continues. The report must know it before
/// the first record is read. Returns the index of the last record that is skipped.
pub(super) async fn begin(
    events: &mut Import,
    report: &Mutex<Report>,
    resume_after: &AtomicU64,
) -> Result<u64, Failure> {
    let failure = match events.next().await {
        Some(Ok(ImportEvent::Resumed { after_index })) => {
            resume_after.store(after_index, Ordering::Relaxed);
            let mut report = report.lock();
            return report.begin(after_index).map(|()| after_index);
        }
        Some(Err(error)) => Failure::from(error),
        Some(Ok(ImportEvent::Result(_))) | None => {
            Failure::new(Exit::Internal, "the import did not say where it continues")
        }
    };
    Err(stopped(report, failure))
}

/// Adds each result to the report, until the import ends.
pub(super) async fn receive(events: &mut Import, report: &Mutex<Report>) -> Result<(), Failure> {
    let lock = || report.lock();
    let failed = loop {
        match events.next().await {
            Some(Ok(ImportEvent::Result(result))) => {
                let settled = lock().settled(result);
                if let Err(failure) = settled {
                    break Some(failure);
                }
            }
            Some(Ok(ImportEvent::Resumed { .. })) => {}
            Some(Err(error)) => break Some(Failure::from(error)),
            None => {
                let failure = lock().take_failure();
                break failure.or_else(|| lock().check_end().err());
            }
        }
    };
    failed.map_or(Ok(()), |failure| Err(stopped(report, failure)))
}

/// The failure of an import that can be resumed.
fn stopped(report: &Mutex<Report>, mut failure: Failure) -> Failure {
    report.lock().stop();
    failure.hint.get_or_insert_with(|| {
        "results so far are kept; run the same command again to resume the import".to_owned()
    });
    failure
}
