//! The reports of `holdfast move`, for people and for Prometheus.

use std::time::Duration;

use holdfast_moving::{ForcedRollbackReport, MoveCheckReport, Phase, Problem, Status, VerificationReport};
use indicatif::HumanDuration;
use serde_json::json;

use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};
use crate::terminal::progress::thousands;

/// Replaces control characters, because an ID in the source database can be any text.
pub(super) fn replace_control_chars(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

fn join_lines(all: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let all = all.into_iter().map(|line| replace_control_chars(line.as_ref()));
    all.collect::<Vec<_>>().join("\n")
}

fn time_estimate_text(seconds: u64) -> String {
    format!("about {}", HumanDuration(Duration::from_secs(seconds)))
}

pub(super) fn check_report_text(checked: &MoveCheckReport) -> String {
    let written = checked.new_mapping.iter();
    let written = written.map(|path| format!("wrote {}; check its guesses", path.display()));
    let forms = checked
        .hash_forms
        .iter()
        .map(|(form, count)| format!("{} {form}", thousands(*count)));
    let findings = checked.findings.iter().map(|(what, found)| {
        format!(
            "{} × {what} (such as {})",
            thousands(found.count),
            found.examples.join(", ")
        )
    });
    output::format_fields(&[
        ("mapping", join_lines(written)),
        ("users", thousands(checked.users)),
        ("passwords", join_lines(forms)),
        ("time of the copy", time_estimate_text(checked.copy_seconds)),
        (
            "space on each node",
            format!("about {}", output::format_bytes(checked.bytes_per_node)),
        ),
        ("warnings", join_lines(&checked.warnings)),
        ("obstacles", join_lines(&checked.obstacles)),
        ("problems", join_lines(findings)),
    ])
}

pub(super) fn status_report_text(status: &Status) -> String {
    let writer = match status.phase {
        _ if status.awaits_run => "the source refuses writes",
        Phase::Mirroring | Phase::Forced if status.has_wrong_fence => "neither side takes writes",
        _ if status.has_wrong_fence => "both sides take writes",
        Phase::Mirroring | Phase::Forced => "the source takes the writes",
        Phase::Switched => "Holdfast takes the writes",
        Phase::Fenced | Phase::Opening | Phase::Closing => "writes are paused",
    };
    let copy = match status.copy_complete {
        true => "complete".to_owned(),
        false => format!(
            "{} of about {} users",
            thousands(status.copied),
            thousands(status.users)
        ),
    };
    output::format_fields(&[
        ("phase", format!("{}: {writer}", status.phase.name())),
        (
            "run",
            if status.running { "running" } else { "not running" }.to_owned(),
        ),
        ("copy", copy),
        (
            "time left",
            join_lines(status.seconds_left.map(time_estimate_text)),
        ),
        (
            "queue",
            format!(
                "{} entries, {:.1} s behind",
                thousands(status.queued),
                status.lag_seconds
            ),
        ),
        ("put back until", join_lines(&status.complete_time)),
        ("last verification", join_lines(&status.verify_time)),
        ("last error", join_lines(&status.last_trouble)),
        ("obstacles", join_lines(&status.obstacles)),
        ("accepted problems", thousands(status.accepted_problems)),
        ("open problems", thousands(status.open_problems)),
    ]) + &problems_table(&status.problems, status.open_problems)
}

pub(super) fn verification_report_text(verified: &VerificationReport) -> String {
    output::format_fields(&[
        ("users compared", thousands(verified.users)),
        ("read again", thousands(verified.doubted)),
        ("open problems", thousands(verified.open_problems)),
    ]) + &problems_table(&verified.problems, verified.open_problems)
}

fn problems_table(first: &[Problem], count: u64) -> String {
    if first.is_empty() {
        return String::new();
    }
    let rows = first.iter().map(|one| {
        // Quote an invalid ID, so that an empty ID or surrounding spaces are visible.
        let id = match holdfast_types::AccountId::new(one.user_id.as_str()) {
            Ok(_) => one.user_id.clone(),
            Err(_) => format!("{:?}", one.user_id),
        };
        [&id, &one.kind, &one.detail, &one.advice]
            .map(|text| replace_control_chars(text))
            .into()
    });
    let table = output::format_table(&["USER", "PROBLEM", "DETAIL", "WHAT TO DO"], rows.collect());
    match count > first.len() as u64 {
        true => format!("\n{table}\nThe table holdfast_move.problems has all of them."),
        false => format!("\n{table}"),
    }
}

pub(super) fn prometheus_metrics(status: &Status) -> String {
    let seconds = |time: &Option<String>| {
        let time = time
            .as_ref()
            .and_then(|time| time.parse::<jiff::Timestamp>().ok());
        time.map_or(0.0, |time| time.as_second() as f64)
    };
    let gauges = [
        ("running", f64::from(status.running)),
        ("switched", f64::from(status.phase == Phase::Switched)),
        ("copied_users", status.copied as f64),
        ("users", status.users as f64),
        ("queue_entries", status.queued as f64),
        ("lag_seconds", status.lag_seconds),
        ("open_problems", status.open_problems as f64),
        ("obstacles", status.obstacles.len() as f64),
        ("put_back_timestamp_seconds", seconds(&status.complete_time)),
        ("verify_timestamp_seconds", seconds(&status.verify_time)),
    ];
    let gauge = |(name, value)| format!("# TYPE holdfast_move_{name} gauge\nholdfast_move_{name} {value}");
    gauges.map(gauge).join("\n")
}

pub(super) fn print_cutover(format: Format, writer: &str, pause: Option<Duration>) -> Result<(), Failure> {
    let seconds = pause.unwrap_or_default().as_secs_f64();
    output::print_result(format, &json!({ "pause_seconds": seconds }), || match pause {
        Some(_) => format!("{writer} takes the writes, after a pause of {seconds:.1} s"),
        None => format!("{writer} takes the writes already"),
    })
}

/// Prints the result of `move settle`. Fails if the row and its account still differ.
pub(super) fn print_settle_result(format: Format, problem: Option<Problem>) -> Result<(), Failure> {
    let left = Vec::from_iter(problem);
    output::print_result(format, &json!({ "problems": left }), || match left.is_empty() {
        true => "the row follows its account".to_owned(),
        false => format!("the row and its account still differ{}", problems_table(&left, 1)),
    })?;
    super::require_no_problems(left.is_empty())
}

pub(super) fn forced_rollback_report(forced: &ForcedRollbackReport) -> String {
    output::format_fields(&[
        ("writes", "the source takes them".to_owned()),
        (
            "complete until",
            forced.complete_time.as_deref().unwrap_or("not known").to_owned(),
        ),
        (
            "next",
            "`holdfast move verify` names the users with later changes, until their rows are written"
                .to_owned(),
        ),
    ])
}

pub(super) fn move_finished_message(is_abandoned: bool) -> &'static str {
    match is_abandoned {
        true => "the move is abandoned; the realm still has its copy of the accounts, until you delete it",
        false => {
            "the move is over; once the old tables are deleted, run `holdfast consumer remove moved-from-postgres`"
        }
    }
}
