//! Tests of the counts, the list of rejected records and the summary.

use std::path::Path;
use std::time::Duration;

use super::*;

struct SilentScreen;

impl ReportDisplay for SilentScreen {
    fn say(&self, _text: &str) {}

    fn table(&self, head: &[&str], rows: Vec<Vec<String>>) -> String {
        format!("{head:?} {rows:?}")
    }
}

fn finish_report(report: &mut Report, again: bool) -> u64 {
    report.finish::<Error>(again, |_, _| Ok(())).unwrap().rejected
}

fn pending(line: u64, wrong: Option<&str>) -> PendingRecord {
    PendingRecord {
        index: line,
        line,
        is_item: false,
        end: line * 10,
        text: format!("{{\"n\":{line}}}").into_bytes(),
        wrong: wrong.map(str::to_owned),
        credentials: 0,
        lost_credentials: Vec::new(),
        remarks: Vec::new(),
        shared: None,
        repeated: None,
        revision: None,
        unreadable: None,
        is_foreign: false,
        lacks_identifier: false,
        _memory_permit: None,
    }
}

/// A report of the import with this id, whose progress is saved beside `rejects`.
fn report(import_id: RequestId, rejects: Option<&Path>) -> Report {
    let places: Vec<&Path> = rejects.into_iter().collect();
    let saved = SavedProgress::open(import_id, &places);
    Report::new(
        import_id,
        "line",
        rejects.map(Path::to_owned),
        saved,
        Box::new(SilentScreen),
    )
}

fn result(line: u64, code: i32) -> v1::ImportItemResult {
    let reason = if code == 0 {
        v1::Reason::Unspecified
    } else {
        v1::Reason::IdentifierUnavailable
    };
    v1::ImportItemResult {
        index: line,
        code,
        reason: reason.into(),
        message: "taken".into(),
        action: if code == 0 {
            v1::ImportAction::Created
        } else {
            v1::ImportAction::Rejected
        }
        .into(),
        ..v1::ImportItemResult::default()
    }
}

#[test]
fn rejections_are_listed_in_the_order_of_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("rejects.jsonl");
    let mut report = report(holdfast_client::new_request_id(), Some(&path));
    report.begin(0).unwrap();
    report.add_record(pending(1, Some("no JSON")));
    report.add_record(pending(2, None));
    report.add_record(pending(3, Some("no JSON either")));
    report.add_record(pending(4, None));
    report.add_result(result(2, 6)).unwrap();
    report.add_result(result(4, 0)).unwrap();
    assert!(
        report.add_result(result(4, 0)).is_err(),
        "no line has two results"
    );
    assert_eq!(finish_report(&mut report, false), 3);
    let text = std::fs::read_to_string(&path).unwrap();
    let entries: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let listed: Vec<_> = entries
        .iter()
        .map(|e| (e["line"].as_u64(), e["reason"].as_str().unwrap()))
        .collect();
    assert_eq!(
        listed,
        [
            (Some(1), MALFORMED_LINE_REASON),
            (Some(2), "IDENTIFIER_UNAVAILABLE"),
            (Some(3), MALFORMED_LINE_REASON)
        ]
    );
    assert_eq!(entries[1]["input"]["n"], 2);
}

#[test]
fn a_rejection_that_could_not_be_listed_is_reported_again_by_the_next_run() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("accounts.jsonl");
    let import_id = holdfast_client::new_request_id();
    let saved = SavedProgress::open(import_id, &[&file]);
    let full = Some(PathBuf::from("/dev/full"));
    let mut report = Report::new(import_id, "line", full, saved, Box::new(SilentScreen));
    report.begin(0).unwrap();
    report.add_record(pending(1, None));
    let earlier = report.saved.last_saved_at.checked_sub(Duration::from_secs(1));
    report.saved.last_saved_at = earlier.unwrap();
    assert!(report.saved.is_due());
    assert!(report.add_result(result(1, 6)).is_err());
    let next = SavedProgress::open(import_id, &[&file]);
    assert_eq!(next.indexes(), Some(vec![0]));
}

#[test]
fn without_a_file_only_the_first_rejections_are_printed() {
    let mut report = report(holdfast_client::new_request_id(), None);
    report.begin(0).unwrap();
    for line in 1..=PRINTED_REJECTS_MAX {
        report.add_record(pending(line, Some("no JSON")));
    }
    assert_eq!(report.unlisted_reject_count_message(), None);
    for line in 1..=1_234 {
        report.add_record(pending(PRINTED_REJECTS_MAX + line, Some("no JSON")));
    }
    let more = report.unlisted_reject_count_message().unwrap();
    assert_eq!(more, "… and 1,234 more; use --rejects FILE to list all of them");
    assert_eq!(finish_report(&mut report, false), PRINTED_REJECTS_MAX + 1_234);
}

/// A run without stored progress receives all results again. Results that are older than the
/// request window are forgotten, which does not mean that the records were rejected.
#[test]
fn a_forgotten_result_is_not_a_rejection() {
    let mut report = report(holdfast_client::new_request_id(), None);
    report.begin(0).unwrap();
    for line in 1..=3 {
        report.add_record(pending(line, None));
    }
    let forgotten = v1::ImportItemResult {
        reason: v1::Reason::RequestIdExpired.into(),
        ..result(1, 3)
    };
    report.add_result(forgotten).unwrap();
    report.add_result(result(2, 6)).unwrap();
    report.add_result(result(3, 0)).unwrap();
    assert!(report.summary(1, 1).contains("lines up to 1 were completed"));
    assert_eq!(finish_report(&mut report, true), 1);
}

#[test]
fn a_single_credential_is_singular() {
    let mut report = report(holdfast_client::new_request_id(), None);
    report.begin(0).unwrap();
    report.credentials = 1;
    assert!(report.summary(1, 0).ends_with("\n1 credential stored"));
    report.credentials = 1_234;
    assert!(report.summary(1, 0).ends_with("\n1,234 credentials stored"));
}

/// The account is imported without the credential, unless it existed and the import skipped it.
#[test]
fn a_record_with_an_invalid_credential_is_rejected_after_its_account_was_imported() {
    let invalid = |line| PendingRecord {
        lost_credentials: vec![FieldViolation::new("credentials[0]", "is cut off")],
        ..pending(line, None)
    };
    let skipped = |line| v1::ImportItemResult {
        action: v1::ImportAction::Skipped.into(),
        ..result(line, 0)
    };
    for (mode, expected) in [(Mode::Skip, 2), (Mode::Patch, 3), (Mode::Mirror, 3)] {
        let report = report(holdfast_client::new_request_id(), None);
        let mut report = report.with_mode(mode);
        report.begin(0).unwrap();
        (1..=3).for_each(|line| report.add_record(invalid(line)));
        report.add_result(result(1, 0)).unwrap();
        report.add_result(skipped(2)).unwrap();
        report.add_result(result(3, 6)).unwrap();
        assert_eq!(report.rejected.values().sum::<u64>(), expected);
        assert_eq!(
            report.rejected["IDENTIFIER_UNAVAILABLE"], 1,
            "its account was refused"
        );
    }
}

/// Rejections of earlier runs count towards the exit code, even if there was nothing left to
/// import.
#[test]
fn rejections_of_earlier_runs_are_counted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("rejects.jsonl");
    let import_id = holdfast_client::new_request_id();
    let mut first = report(import_id, Some(&path));
    first.begin(0).unwrap();
    first.add_record(pending(1, Some("no JSON")));
    first.add_record(pending(2, None));
    first.add_result(result(2, 0)).unwrap();
    assert_eq!(finish_report(&mut first, true), 1);

    for _ in 0..2 {
        let mut again = report(import_id, Some(&path));
        assert_eq!(again.saved.indexes().unwrap().last(), Some(&2));
        again.begin(2).unwrap();
        again.skip_completed_record(&pending(1, Some("no JSON")));
        again.skip_completed_record(&pending(2, None));
        assert_eq!(finish_report(&mut again, true), 1);
        assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 1);
    }
    let mut last = report(import_id, Some(&path));
    last.begin(2).unwrap();
    finish_report(&mut last, false);
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        1,
        "only the list remains"
    );
}
