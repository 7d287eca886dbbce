//! Turns the records of a file into items of an import. Other threads do that, a limited number
//! of records ahead ([`parallel`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::Stream;
use holdfast_client::v1;
use holdfast_formats::Error;
use holdfast_formats::json::{self, ServerFields};
use holdfast_formats::read::{Parser, Record, Records};
use holdfast_types::AccountId;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::Mode;
use super::dry_run::ItemValidator;
use super::edits::{self, EditArgs};
use super::parallel;
use super::repeated::DuplicateUserDetector;
use super::report::{PendingRecord, Report};
use super::survey::SurveyResults;

/// Maximum number of records read ahead.
const READ_AHEAD_RECORDS_MAX: usize = 1_024;

/// The settings for converting records into import items.
pub struct ConversionSettings {
    /// Which server-managed fields (state and timestamps) are taken from the record.
    pub(super) fields: ServerFields,
    /// The results of scanning the whole file in advance. Empty if it was not scanned.
    pub(super) survey: SurveyResults,
    pub(super) mode: Mode,
    pub(super) edits: EditArgs,
    /// Whether a field of unknown meaning ends the import. Otherwise only its line is rejected.
    pub(super) stops_at_ambiguous_field: bool,
    /// In mirror mode: the rules that predict which items the cluster would reject.
    pub(super) rules: Option<ItemValidator>,
}

/// A record, and the item to send if the record is valid.
pub type ConvertedRecord = (PendingRecord, Option<v1::ImportItem>);

/// The items of the input that `open` returns. Every record, valid or not, is first added to
/// `report`. Records up to `resume_after` are skipped. The caller sets `resume_after` before the
/// first item is requested.
pub fn items(
    open: impl FnOnce() -> Result<Records, Error> + Send + 'static,
    wanted: ConversionSettings,
    report: Arc<Mutex<Report>>,
    resume_after: Arc<AtomicU64>,
) -> impl Stream<Item = v1::ImportItem> + Send + 'static {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_RECORDS_MAX);
    tokio::task::spawn_blocking(move || {
        let send = |read| sender.blocking_send(read).ok();
        // Ignore a send error, which only means that the import has ended.
        let _ = match open() {
            Ok(records) => read_and_convert(records, wanted).try_for_each(send),
            Err(failure) => send(Err(failure)),
        };
    });
    futures::stream::unfold(
        receiver,
        move |mut receiver: mpsc::Receiver<Result<ConvertedRecord, Error>>| {
            let (report, resume_after) = (report.clone(), resume_after.clone());
            async move {
                loop {
                    let read = receiver.recv().await?;
                    let mut report = report.lock();
                    match read {
                        // The import ends here and reports this failure.
                        Err(failure) => {
                            report.set_failure(failure);
                            return None;
                        }
                        Ok((pending, _)) if pending.index <= resume_after.load(Ordering::Relaxed) => {
                            report.skip_completed_record(&pending);
                        }
                        Ok((pending, item)) => {
                            report.add_record(pending);
                            if let Some(item) = item {
                                drop(report);
                                return Some((item, receiver));
                            }
                        }
                    }
                }
            }
        },
    )
}

/// The records with their items, in order. A record counts against the memory budget until its
/// [`PendingRecord`] is dropped.
pub(super) fn read_and_convert(
    records: Records,
    wanted: ConversionSettings,
) -> impl Iterator<Item = Result<ConvertedRecord, Error>> {
    let (has_item_numbers, parser, mut repeats) = (
        records.has_item_numbers(),
        records.parser(),
        wanted.duplicate_user_checker(),
    );
    let converted = parallel::convert_records(records, move |record, room| {
        let (mut pending, item) = wanted.convert(record, &parser, has_item_numbers)?;
        pending._memory_permit = Some(room);
        Ok((pending, item))
    });
    converted.map(move |read| read.flatten().map(&mut repeats))
}

impl ConversionSettings {
    /// Converts a record. `has_item_numbers` is [`Records::has_item_numbers`]. Fails if the import
    /// must stop.
    pub fn convert(
        &self,
        record: Record,
        parser: &Parser,
        has_item_numbers: bool,
    ) -> Result<ConvertedRecord, Error> {
        if let Some(ambiguity) = record
            .rest
            .ambiguous_fields
            .first()
            .filter(|_| self.stops_at_ambiguous_field)
        {
            let error = Error::invalid(format!("line {}: {}", record.line, ambiguity.message));
            return Err(error.hint("the import has stopped before this line"));
        }
        let read = convert_record(record, self, has_item_numbers);
        Ok(match &self.rules {
            Some(rules) => mark_unreadable_if_invalid(read, rules, parser),
            None => read,
        })
    }

    /// Returns a function that detects users with several rows. It must be called with all rows of
    /// such a user, in order.
    pub fn duplicate_user_checker(&self) -> impl FnMut(ConvertedRecord) -> ConvertedRecord + use<> {
        let mode = self.mode;
        let mut first_rows = (mode != Mode::Patch && !mode.mirrors() && self.survey.is_foreign)
            .then(DuplicateUserDetector::default);
        move |read| match &mut first_rows {
            Some(first_rows) => check_duplicate_user(read, first_rows, mode),
            None => read,
        }
    }
}

/// In mirror mode, turns an invalid line into an item that is marked unreadable. The cluster then
/// blocks the account, because the line may have held a ban or a new password.
fn mark_unreadable_if_invalid(
    (mut pending, item): ConvertedRecord,
    rules: &ItemValidator,
    parser: &Parser,
) -> ConvertedRecord {
    let (account_id, why) = match &item {
        Some(item) => (
            AccountId::new(item.account_id.as_str())
                .is_ok()
                .then(|| item.account_id.clone()),
            rules.rejection_reason(item),
        ),
        None => (parser.extract_account_id(&pending.text), pending.wrong.clone()),
    };
    let Some((account_id, why)) = account_id.zip(why) else {
        return (pending, item);
    };
    (pending.wrong, pending.unreadable) = (None, Some(why));
    let unreadable = v1::ImportItem {
        index: pending.index,
        account_id,
        source_row: v1::SourceRow::Unreadable.into(),
        ..v1::ImportItem::default()
    };
    (pending, Some(unreadable))
}

/// Checks whether a row repeats an earlier row's user ID in a way that would lose a restriction or
/// a credential.
fn check_duplicate_user(
    (mut pending, item): ConvertedRecord,
    first_rows: &mut DuplicateUserDetector,
    mode: Mode,
) -> ConvertedRecord {
    let replaces = mode == Mode::Upsert;
    let repeated = item
        .as_ref()
        .and_then(|item| first_rows.add(pending.line, item, replaces));
    // Only in the mode `create` does the cluster reject a duplicate row itself.
    if repeated.is_none() || mode == Mode::Create {
        pending.repeated = repeated;
        return (pending, item);
    }
    let rejected = PendingRecord {
        wrong: repeated,
        lacks_identifier: false,
        credentials: 0,
        remarks: Vec::new(),
        ..pending
    };
    (rejected, None)
}

/// Converts a record to an item, or rejects it.
fn convert_record(record: Record, wanted: &ConversionSettings, has_item_numbers: bool) -> ConvertedRecord {
    let (mut rest, take) = (record.rest, wanted.fields);
    let mut shared = None;
    let revision = record
        .account
        .as_ref()
        .ok()
        .and_then(edits::exported_revision)
        .filter(|_| !wanted.mode.mirrors());
    let item = record.account.and_then(|mut account| {
        if let Some(ambiguity) = rest.ambiguous_fields.first() {
            return Err(ambiguity.message.clone());
        }
        shared = wanted
            .survey
            .resolve_shared_identifiers(record.index, &mut account, &mut rest);
        if let Some(shared) = shared.as_ref().filter(|shared| shared.winner_comes_later) {
            return Err(shared.message.clone());
        }
        let item = rest
            .build_import_item(account, take, wanted.mode.mirrors())
            .map_err(|why| json::field_error(&why))?;
        Ok(v1::ImportItem {
            index: record.index,
            ..wanted.edits.apply_to_item(item, revision)?
        })
    });
    let sent = item.as_ref().ok();
    if wanted.mode == Mode::Patch && sent.is_some_and(|item| item.credentials.iter().any(is_second_factor)) {
        let why = "it is added, but a restriction second_factor_lost stays until you lift it";
        rest.note("second factor", why);
    }
    let account = sent.and_then(|item| item.account.as_ref());
    let pending = PendingRecord {
        index: record.index,
        line: record.line,
        is_item: has_item_numbers,
        end: record.end,
        text: record.text,
        wrong: item.as_ref().err().cloned(),
        shared: shared.map(|shared| shared.message),
        repeated: None,
        revision,
        unreadable: None,
        is_foreign: wanted.survey.is_foreign,
        // Only another program's export is checked, because there an identifier column may have
        // gone unrecognized.
        lacks_identifier: wanted.survey.is_foreign && account.is_some_and(|one| one.identifiers.is_empty()),
        credentials: sent.map_or(0, |item| {
            item.secrets
                .as_ref()
                .map_or(&item.credentials, |all| &all.credentials)
                .len() as u64
        }),
        lost_credentials: rest.lost,
        remarks: if sent.is_some() { rest.remarks } else { Vec::new() },
        _memory_permit: None,
    };
    (pending, item.ok())
}

fn is_second_factor(credential: &v1::Credential) -> bool {
    use v1::credential::Value::{Passkey, Totp};
    matches!(credential.value, Some(Totp(_) | Passkey(_)))
}
