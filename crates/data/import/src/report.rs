//! Reports the result of each record: counts, the list of rejected records and the progress bar.
//!
//! Records are reported in the order of the file. A record that cannot be parsed is never sent, so
//! it waits here until all earlier records have their results.

mod summary;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Instant;

use holdfast_client::v1;
use holdfast_formats::Error;
use holdfast_formats::providers::{ColumnMeanings, Remark, RemarkTally};
use holdfast_types::{FieldViolation, RequestId, thousands};
use holdfast_wire::convert::import::rejected;
use holdfast_wire::status::{Problem, code_name};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;

pub use self::summary::Summary;
use super::Mode;
use super::edits::OverwriteStats;
use super::rejects::Rejects;
use super::saved_progress::{Checkpoint, SavedProgress};

/// Reason for rejecting a line that cannot be parsed.
const MALFORMED_LINE_REASON: &str = "MALFORMED_LINE";
/// Reason for rejecting a line whose identifier belongs to another account.
const IDENTIFIER_TAKEN_REASON: &str = "IDENTIFIER_UNAVAILABLE";

/// Maximum number of rejected lines printed if there is no `--rejects` file.
const PRINTED_REJECTS_MAX: u64 = 20;

/// Appended to the error of a line that a mirror import rejects, because its account is then
/// blocked.
pub const ACCOUNT_BLOCKED_NOTE: &str =
    "If the account exists, it is restricted and has no credentials until a valid line follows";

/// Where a report shows its progress and its warnings.
pub trait ReportDisplay: Send {
    /// Shows a message.
    fn say(&self, text: &str);

    /// Lays out a table.
    fn table(&self, head: &[&str], rows: Vec<Vec<String>>) -> String;

    /// Advances the display to this byte offset, up to which an earlier run has imported the input.
    fn resume_at(&self, _bytes: u64) {}

    /// Counts the result of the record that ends at this byte offset.
    fn add_result(&mut self, _accepted: bool, _bytes: u64) {}

    /// Ends the progress display.
    fn finish(&self) {}
}

/// A record that waits for its import result.
#[derive(Debug, Serialize, Deserialize)]
pub struct PendingRecord {
    /// The record's index in the import.
    pub index: u64,
    /// Line number of the record's first line.
    pub(super) line: u64,
    /// Whether `index` counts records instead of lines, because the input is not one record per
    /// line.
    pub(super) is_item: bool,
    pub(super) end: u64,
    /// The original text, without surrounding white space. Serialization skips this field.
    #[serde(skip)]
    pub text: Vec<u8>,
    /// The error if the record could not be parsed.
    pub(super) wrong: Option<String>,
    /// Why the record is invalid, if a mirror import sends it anyway, marked as unreadable, so that
    /// its account is blocked.
    pub(super) unreadable: Option<String>,
    /// A message that names another record with the same identifier. It is shown if this record is
    /// rejected because that identifier is taken.
    pub(super) shared: Option<String>,
    /// The message about lost data, in case the record is rejected because an earlier record has
    /// the same account id.
    pub(super) repeated: Option<String>,
    /// The revision that the account had when it was exported.
    pub(super) revision: Option<u64>,
    /// Whether the record comes from another program's export (`--from`).
    pub(super) is_foreign: bool,
    /// Whether the account has no identifier, although it comes from another program.
    pub(super) lacks_identifier: bool,
    /// Number of credentials that are imported with the account.
    pub(super) credentials: u64,
    /// The validation errors of the record's invalid credentials. The account is sent without them.
    pub(super) lost_credentials: Vec<FieldViolation>,
    /// The values in the record that were left out or changed.
    pub(super) remarks: Vec<Remark>,
    /// Holds the record's share of the memory budget until its result arrives.
    #[serde(skip)]
    pub(super) _memory_permit: Option<OwnedSemaphorePermit>,
}

impl PendingRecord {
    /// Whether the record is rejected without being sent.
    pub fn is_unparsable(&self) -> bool {
        self.wrong.is_some()
    }

    /// The record's position in messages: `line 5` or `item 2 (line 5)`.
    fn position_label(&self) -> String {
        if self.is_item {
            format!("item {} (line {})", self.index, self.line)
        } else {
            format!("line {}", self.line)
        }
    }
}

/// Collects and reports the results of one run of an import.
pub struct Report {
    import_id: RequestId,
    /// What an index counts: `line`, or `item` if the input is not one record per line.
    unit: &'static str,
    rejects_path: Option<PathBuf>,
    rejects: Option<Rejects>,
    saved: SavedProgress,
    progress: Box<dyn ReportDisplay>,
    began: Instant,
    pending: VecDeque<PendingRecord>,
    resumed_after: u64,
    last_index: u64,
    created: u64,
    updated: u64,
    skipped: u64,
    pub(super) losses: OverwriteStats,
    /// Number of credentials that were stored.
    credentials: u64,
    rejected: BTreeMap<String, u64>,
    /// Records rejected by earlier runs of this import, by reason.
    rejected_earlier: BTreeMap<String, u64>,
    /// The values that were left out or changed, in all records of the input.
    remarks: RemarkTally,
    /// Number of new accounts without an identifier. Their owners cannot log in.
    without_identifier: u64,
    /// Whether nothing is sent to the cluster.
    dry_run: bool,
    mode: Mode,
    /// Number of credentials that were not stored, because the accounts have newer ones.
    credentials_ignored: u64,
    /// Number of records whose accounts were imported, but with an invalid credential left out.
    /// These records count as rejected.
    imported_without_credential: u64,
    /// The columns that became attributes only because their meaning is not known.
    unrecognized_columns: Vec<String>,
    /// Number of rejected records that were not written to a `--rejects` file.
    unlisted_rejects: u64,
    /// Whether the user has been told that the progress cannot be stored.
    has_warned_unsaved: bool,
    failure: Option<Error>,
}

impl Report {
    /// An empty report. `unit` is [`Input::unit`](crate::Input::unit).
    pub fn new(
        import_id: RequestId,
        unit: &'static str,
        rejects_path: Option<PathBuf>,
        saved: SavedProgress,
        progress: Box<dyn ReportDisplay>,
    ) -> Self {
        Report {
            import_id,
            unit,
            rejects_path,
            rejects: None,
            saved,
            progress,
            began: Instant::now(),
            pending: VecDeque::new(),
            resumed_after: 0,
            last_index: 0,
            created: 0,
            updated: 0,
            skipped: 0,
            losses: OverwriteStats::default(),
            credentials: 0,
            rejected: BTreeMap::new(),
            rejected_earlier: BTreeMap::new(),
            remarks: RemarkTally::default(),
            without_identifier: 0,
            dry_run: false,
            mode: Mode::Create,
            credentials_ignored: 0,
            imported_without_credential: 0,
            unrecognized_columns: Vec::new(),
            unlisted_rejects: 0,
            has_warned_unsaved: false,
            failure: None,
        }
    }

    /// Makes this the report of a run that sends nothing to the cluster.
    #[must_use]
    pub fn for_dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// Sets the mode of the import.
    #[must_use]
    pub fn with_mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Records which account field each column maps to. If `shows` is true, also prints the mapping
    /// as a table.
    pub fn set_column_meanings(&mut self, meanings: ColumnMeanings, shows: bool) {
        self.unrecognized_columns = meanings.plain;
        if !shows {
            return;
        }
        if let Some(program) = meanings.program {
            self.progress
                .say(&format!("The table is read as with --from {program}."));
        }
        let rows = meanings
            .columns
            .into_iter()
            .map(|(name, becomes)| vec![name, becomes]);
        self.progress
            .say(&self.progress.table(&["COLUMN", "BECOMES"], rows.collect()));
    }

    /// Starts the report. Earlier runs have imported or rejected, and reported, all records up to
    /// the index `after`.
    pub fn begin(&mut self, after: u64) -> Result<(), Error> {
        self.resumed_after = after;
        if after > 0 {
            self.progress
                .say(&format!("resuming after {} {}", self.unit, thousands(after)));
        }
        let mut listed = BTreeMap::new();
        if let Some(path) = &self.rejects_path {
            let opened = Rejects::open(path, after).map_err(|error| Error::io(path.display(), &error));
            let (rejects, earlier) = opened?;
            self.rejects = Some(rejects);
            listed = earlier;
        }
        self.rejected_earlier = self.saved.resume(after).unwrap_or(listed);
        self.save_progress(after);
        Ok(())
    }

    /// Saves that the report is complete up to this record.
    fn save_progress(&mut self, index: u64) {
        let synced = self.rejects.as_mut().map_or(Ok(()), Rejects::sync);
        let mut rejected = self.rejected_earlier.clone();
        for (reason, count) in &self.rejected {
            *rejected.entry(reason.clone()).or_default() += count;
        }
        let noted = synced.and_then(|()| self.saved.store(Checkpoint { index, rejected }));
        if let Err(error) = noted
            && !std::mem::replace(&mut self.has_warned_unsaved, true)
        {
            self.progress.say(&format!(
                "cannot store the progress of this import ({error}): if it is killed, the next run may \
                 miss the last rejected lines"
            ));
        }
    }

    /// Skips a record that an earlier run has completed.
    pub(super) fn skip_completed_record(&mut self, pending: &PendingRecord) {
        self.last_index = pending.index;
        self.remarks.add(&pending.remarks);
        self.progress.resume_at(pending.end);
    }

    /// Queues a record that was read, until its result arrives.
    pub fn add_record(&mut self, mut pending: PendingRecord) {
        self.last_index = pending.index;
        self.remarks.add(&std::mem::take(&mut pending.remarks));
        self.pending.push_back(pending);
        self.reject_unparsable_records();
    }

    /// Stores the error that ended reading.
    pub(super) fn set_failure(&mut self, failure: Error) {
        self.failure = Some(failure);
    }

    /// Checks at the end of the input that it has at least as many records as earlier runs
    /// completed. Otherwise it is a different input.
    pub fn check_input_not_truncated(&self) -> Result<(), Error> {
        if self.last_index >= self.resumed_after {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the input ends at {} {}, but an earlier run of import {} completed {}s up to {}: this is a \
             different input, and nothing was imported from it",
            self.unit, self.last_index, self.import_id, self.unit, self.resumed_after
        ))
        .hint("start a new import: omit --import-id and delete FILE.import-id"))
    }

    /// The error of reading or reporting, if any.
    pub fn take_failure(&mut self) -> Option<Error> {
        self.failure.take()
    }

    /// Warns that records are skipped as already imported, although it cannot be verified that the
    /// earlier run read the same input.
    pub fn warn_of_unverified_resume(&self) {
        let (unit, after) = (self.unit, thousands(self.resumed_after));
        self.progress.say(&format!(
            "warning: {unit}s up to {after} are skipped, because an earlier run of import {} completed them; if \
             it read another file, import these {unit}s again without --import-id",
            self.import_id
        ));
    }

    /// Processes a result. Results arrive in the order in which the records were sent.
    pub fn add_result(&mut self, result: v1::ImportItemResult) -> Result<(), Error> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let Some(pending) = self
            .pending
            .pop_front()
            .filter(|pending| pending.index == result.index)
        else {
            return Err(Error::internal(format!(
                "received an unexpected result for record {}",
                result.index
            )));
        };
        if result.reason() == v1::Reason::RequestIdExpired && self.saved.lacks_writable_path() {
            // An earlier run imported or rejected this record, and the cluster no longer stores its
            // result.
            self.resumed_after = pending.index;
            self.progress.resume_at(pending.end);
            self.reject_unparsable_records();
            return Ok(());
        }
        self.losses.record_result(pending.line, pending.revision, &result);
        let result = self.reject_if_credentials_dropped(result, &pending);
        let action = result.action();
        if let Some(why) = pending.unreadable.as_ref().filter(|_| result.code == 0) {
            let message = format!("{why}. {ACCOUNT_BLOCKED_NOTE}");
            self.reject(
                &pending,
                "INVALID_ARGUMENT",
                MALFORMED_LINE_REASON,
                &message,
                Vec::new(),
            );
        } else if result.code == 0 {
            match action {
                v1::ImportAction::Updated => self.updated += 1,
                v1::ImportAction::Skipped => self.skipped += 1,
                _ => self.created += 1,
            }
            self.without_identifier +=
                u64::from(pending.lacks_identifier && action == v1::ImportAction::Created);
            if action != v1::ImportAction::Skipped {
                self.credentials += pending
                    .credentials
                    .saturating_sub(result.credentials_ignored.into());
            }
            self.credentials_ignored += u64::from(result.credentials_ignored);
        } else {
            let code = code_name(tonic::Code::from_i32(result.code));
            let reason = match result.reason() {
                v1::Reason::Unspecified => code,
                reason => reason.as_str_name().trim_start_matches("REASON_"),
            };
            let violations: Vec<Value> = result
                .violations
                .iter()
                .map(|violation| json!({ "field": violation.field, "description": violation.description }))
                .collect();
            let message = self.rejection_message(&result, reason, &pending);
            self.reject(&pending, code, reason, &message, violations);
        }
        self.progress
            .add_result(result.code == 0 && pending.unreadable.is_none(), pending.end);
        self.save_progress_if_due(pending.index);
        self.reject_unparsable_records();
        match self.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }

    /// The cluster's message for a rejected record, plus details that only the importer knows.
    fn rejection_message(
        &self,
        result: &v1::ImportItemResult,
        reason: &str,
        pending: &PendingRecord,
    ) -> String {
        let shared = pending
            .shared
            .as_ref()
            .filter(|_| reason == IDENTIFIER_TAKEN_REASON);
        match shared.or(pending.repeated.as_ref()) {
            Some(more) => format!("{}; {more}", result.message),
            None if result.reason() == v1::Reason::AccountDiffers => {
                format!(
                    "the account differs in {}",
                    holdfast_wire::status::differing_paths(result)
                )
            }
            None if reason == IDENTIFIER_TAKEN_REASON && self.mode == Mode::Mirror => {
                format!(
                    "{}; all else is stored. Send the line again after that of the other account",
                    result.message
                )
            }
            None if reason == IDENTIFIER_TAKEN_REASON && pending.is_foreign => {
                format!(
                    "{}; `holdfast account lookup` finds the account that has it",
                    result.message
                )
            }
            None => result.message.clone(),
        }
    }

    /// Turns a success into a rejection if credentials were lost. The account was imported without
    /// them, but the record counts as rejected.
    fn reject_if_credentials_dropped(
        &mut self,
        result: v1::ImportItemResult,
        pending: &PendingRecord,
    ) -> v1::ImportItemResult {
        let is_skipped =
            result.action() == v1::ImportAction::Skipped && self.mode != Mode::Patch && !self.mode.mirrors();
        if pending.lost_credentials.is_empty()
            || result.code != 0
            || is_skipped
            || pending.unreadable.is_some()
        {
            return result;
        }
        self.imported_without_credential += u64::from(self.mode != Mode::Compare);
        let mut problem = Problem::invalid(pending.lost_credentials.clone());
        let was = match self.mode {
            Mode::Compare => "was compared",
            _ if self.dry_run => "would be imported",
            _ => "was imported",
        };
        let lost = pending.lost_credentials.iter();
        let lost: Vec<String> = lost
            .map(|one| format!("`{}` {}", one.field, one.description))
            .collect();
        problem.message = format!(
            "the account {was}, but not all of its credentials: {}",
            lost.join("; ")
        );
        rejected(result.index, &problem)
    }

    /// Rejects the records at the front of the queue that could not be parsed.
    fn reject_unparsable_records(&mut self) {
        while self
            .pending
            .front()
            .is_some_and(|pending| pending.wrong.is_some())
        {
            let Some(pending) = self.pending.pop_front() else {
                break;
            };
            let why = pending.wrong.clone().unwrap_or_default();
            let (code, reason) = match pending.shared == pending.wrong {
                true => ("ALREADY_EXISTS", IDENTIFIER_TAKEN_REASON),
                false => ("INVALID_ARGUMENT", MALFORMED_LINE_REASON),
            };
            self.reject(&pending, code, reason, &why, Vec::new());
            self.progress.add_result(false, pending.end);
            self.save_progress_if_due(pending.index);
        }
    }

    /// Saves the progress, about once a second. Nothing is saved after a failure: the rejects file
    /// may lack a record, so the next run has to receive its result again.
    fn save_progress_if_due(&mut self, index: u64) {
        if self.failure.is_none() && self.saved.is_due() {
            self.save_progress(index);
        }
    }

    fn reject(
        &mut self,
        pending: &PendingRecord,
        code: &str,
        reason: &str,
        message: &str,
        violations: Vec<Value>,
    ) {
        *self.rejected.entry(reason.to_owned()).or_default() += 1;
        let Some(rejects) = &mut self.rejects else {
            self.unlisted_rejects += 1;
            if self.unlisted_rejects <= PRINTED_REJECTS_MAX {
                self.progress
                    .say(&format!("{}: {reason}: {message}", pending.position_label()));
            }
            return;
        };
        let mut entry = json!({
            "line": pending.line, "code": code, "reason": reason, "message": message,
        });
        if pending.is_item {
            entry["item"] = Value::from(pending.index);
        }
        if !violations.is_empty() {
            entry["violations"] = Value::from(violations);
        }
        // Write immediately: if this process dies, the cluster still considers the record complete
        // and does not reject it again.
        if let Err(error) = rejects.write(&entry, &pending.text) {
            self.failure = Some(Error::io("the file for rejected lines", &error));
        }
    }

    /// A message with the number of rejected lines that were neither printed nor stored, if any.
    fn unlisted_reject_count_message(&self) -> Option<String> {
        let more = self
            .unlisted_rejects
            .checked_sub(PRINTED_REJECTS_MAX)
            .filter(|more| *more > 0)?;
        Some(format!(
            "… and {} more; use --rejects FILE to list all of them",
            thousands(more)
        ))
    }

    /// Removes the progress bar and prints how many rejected lines were not shown.
    pub fn stop(&mut self) {
        self.progress.finish();
        if let Some(more) = self.unlisted_reject_count_message() {
            self.progress.say(&more);
        }
    }
}
