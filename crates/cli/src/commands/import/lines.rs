//! Turns the records of a file into items of an import. A separate thread reads and parses them, a
//! limited number of records ahead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::Stream;
use holdfast_client::v1;
use holdfast_formats::json::{self, Take};
use holdfast_formats::providers::Credential;
use holdfast_formats::read::{Record, Records};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use super::Mode;
use super::repeated::FirstRows;
use super::report::{Pending, Report};
use super::survey::Survey;
use crate::terminal::exit::Failure;

/// Maximum number of records read ahead.
const AHEAD: usize = 1_024;

/// Maximum size of all records without a result, whether queued or sent, in bytes.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// Approximate memory per record in addition to its text.
const RECORD_BYTES: usize = 512;

/// What an import takes from each record.
pub(super) struct Wanted {
    /// Which of the states and times in the record are used.
    pub(super) fields: Take,
    /// What the whole file says about its records. Empty if it was not read in advance.
    pub(super) survey: Survey,
    pub(super) mode: Mode,
    /// The users so far, if another program wrote the input.
    pub(super) first_rows: FirstRows,
}

/// A record, and the item to send if the record is valid.
type Read = (Pending, Option<v1::ImportItem>);

/// The items of the input that `open` returns. Every record, valid or not, is first added to
/// `report`. Records up to `resume_after` are skipped. That value is set before the first item is
/// requested.
pub(super) fn items(
    open: impl FnOnce() -> Result<Records, Failure> + Send + 'static,
    mut wanted: Wanted,
    report: Arc<Mutex<Report>>,
    resume_after: Arc<AtomicU64>,
) -> impl Stream<Item = v1::ImportItem> + Send + 'static {
    let (sender, receiver) = mpsc::channel(AHEAD);
    tokio::task::spawn_blocking(move || {
        if let Err(failure) = read_all(open, &mut wanted, &sender) {
            let _ = sender.blocking_send(Err(failure));
        }
    });
    futures::stream::unfold(
        receiver,
        move |mut receiver: mpsc::Receiver<Result<Read, Failure>>| {
            let (report, resume_after) = (report.clone(), resume_after.clone());
            async move {
                loop {
                    let read = receiver.recv().await?;
                    let mut report = report.lock();
                    match read {
                        // The import ends here and reports this failure.
                        Err(failure) => {
                            report.failed(failure);
                            return None;
                        }
                        Ok((pending, _)) if pending.index <= resume_after.load(Ordering::Relaxed) => {
                            report.passed_over(&pending);
                        }
                        Ok((pending, item)) => {
                            report.read(pending);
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

/// Reads to the end of the input, or until the receiver is dropped.
fn read_all(
    open: impl FnOnce() -> Result<Records, Failure>,
    wanted: &mut Wanted,
    sender: &mpsc::Sender<Result<Read, Failure>>,
) -> Result<(), Failure> {
    let room = Arc::new(Semaphore::new(BYTES_MAX));
    let mut records = open()?;
    let are_items = records.are_items();
    while let Some(record) = records.next_record()? {
        let bytes = (record.text.len() + RECORD_BYTES) as u32;
        let Ok(room) = futures::executor::block_on(room.clone().acquire_many_owned(bytes)) else {
            return Ok(());
        };
        let (mut pending, item) = item(record, wanted, are_items);
        pending.room = Some(room);
        if sender.blocking_send(Ok((pending, item))).is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Converts a record to an item, or rejects it.
pub(super) fn item(
    record: Record,
    wanted: &mut Wanted,
    are_items: bool,
) -> (Pending, Option<v1::ImportItem>) {
    let (mut rest, take) = (record.rest, wanted.fields);
    let mut shared = None;
    let item = record.account.and_then(|mut account| {
        if let Some(doubt) = rest.doubts.first() {
            return Err(doubt.message.clone());
        }
        shared = wanted.survey.settle(record.index, &mut account, &mut rest);
        if let Some(shared) = shared.as_ref().filter(|shared| shared.is_ahead) {
            return Err(shared.message.clone());
        }
        rest.store_time(&mut account, take);
        let account_id = std::mem::take(&mut account.account_id);
        let account = account.into_account(take).map_err(|why| json::of_field(&why))?;
        Ok(v1::ImportItem {
            index: record.index,
            account_id,
            account: Some(account),
            credentials: rest.credentials.drain(..).map(Credential::into_message).collect(),
        })
    });
    let mut repeated = None;
    let item = item.and_then(|item| {
        if wanted.mode == Mode::Patch && item.credentials.iter().any(is_second_factor) {
            let why = "it is added, but a restriction second_factor_lost stays until you lift it";
            rest.note("second factor", why);
        } else if wanted.mode != Mode::Patch && wanted.survey.is_foreign {
            repeated = wanted
                .first_rows
                .add(record.line, &item, wanted.mode == Mode::Upsert);
        }
        // Only in this mode does the cluster reject the row itself.
        match repeated.take_if(|_| wanted.mode != Mode::Create) {
            Some(why) => Err(why),
            None => Ok(item),
        }
    });
    let sent = item.as_ref().ok();
    let account = sent.and_then(|item| item.account.as_ref());
    let pending = Pending {
        index: record.index,
        line: record.line,
        is_item: are_items,
        end: record.end,
        text: record.text,
        wrong: item.as_ref().err().cloned(),
        shared: shared.map(|shared| shared.message),
        repeated,
        is_foreign: wanted.survey.is_foreign,
        // Only the files of other programs have columns whose meaning may have been missed.
        lacks_identifier: wanted.survey.is_foreign && account.is_some_and(|one| one.identifiers.is_empty()),
        credentials: sent.map_or(0, |item| item.credentials.len() as u64),
        lost_credentials: rest.lost,
        remarks: if sent.is_some() { rest.remarks } else { Vec::new() },
        room: None,
    };
    (pending, item.ok())
}

fn is_second_factor(credential: &v1::Credential) -> bool {
    use v1::credential::Value::{Passkey, Totp};
    matches!(credential.value, Some(Totp(_) | Passkey(_)))
}
