//! Parses and converts the records of an input on all cores, and returns them in their order.
//!
//! ```text
//! finder ► workers, some records each ► the caller, in the order in which the workers took them
//! ```
//!
//! A worker takes the records that have been found so far, and never waits for more. So a slow pipe
//! does not hold back the records that it has delivered.

use std::iter;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use holdfast_formats::Error;
use holdfast_formats::read::{Record, Records, UnparsedRecord};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of records that a worker takes at once.
const BATCH_RECORDS_MAX: usize = 128;
/// The maximum number of workers. More would outrun the one thread that splits the input.
const WORKERS_MAX: usize = 16;
/// Maximum size of all records whose [`MemoryPermit`] is in use, in bytes.
const MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Approximate memory per record in addition to its text.
const RECORD_OVERHEAD_BYTES: usize = 512;

/// A record's permit from the memory budget. Reading pauses while the budget is used up.
pub(super) type MemoryPermit = OwnedSemaphorePermit;

/// Calls `convert` for each record on worker threads, and returns the results in order. A read
/// error is the last item. The threads end when the iterator is dropped.
pub(super) fn convert_records<T: Send + 'static>(
    records: Records,
    convert: impl Fn(Record, MemoryPermit) -> T + Send + Sync + 'static,
) -> impl Iterator<Item = Result<T, Error>> {
    let workers = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(WORKERS_MAX);
    let parser = records.parser();
    let work = Arc::new(move |(found, room): (UnparsedRecord, MemoryPermit)| {
        Some(convert(parser.parse(found)?, room))
    });
    let (sender, found) = sync_channel(BATCH_RECORDS_MAX * workers);
    let finder = thread::spawn(move || split_records(records, &sender));
    let found = Arc::new(Mutex::new(found));
    let (sender, turns) = sync_channel(2 * workers);
    for _ in 0..workers {
        let (found, turns, work) = (found.clone(), sender.clone(), work.clone());
        thread::spawn(move || {
            while let Some((taken, results)) = take_batch(&found, &turns) {
                // Ignore a send error, which only means that the caller has dropped the iterator.
                let _ = results.send(taken.into_iter().filter_map(&*work).map(Ok).collect());
            }
        });
    }
    let of_turn = |turn: Receiver<Vec<_>>| turn.recv().unwrap_or_else(|_| vec![Err(panic_error())]);
    let end = iter::once_with(move || finder.join().unwrap_or_else(|_| Err(panic_error())));
    let failure = end.filter_map(Result::err).map(Err);
    turns.into_iter().flat_map(of_turn).chain(failure)
}

/// Splits the input into records, until it ends or the workers have ended.
fn split_records(
    mut records: Records,
    workers: &SyncSender<(UnparsedRecord, MemoryPermit)>,
) -> Result<(), Error> {
    let memory = Arc::new(Semaphore::new(MEMORY_BYTES_MAX));
    while let Some(found) = records.next_unparsed_record()? {
        let room = memory
            .clone()
            .acquire_many_owned((found.bytes() + RECORD_OVERHEAD_BYTES) as u32);
        let room = futures::executor::block_on(room).expect("the semaphore is never closed");
        if workers.send((found, room)).is_err() {
            break;
        }
    }
    Ok(())
}

/// Takes the next batch of records, and reserves the next slot in the ordered results. `None`:
/// there are no more records, or the caller has stopped.
fn take_batch<F, R>(
    found: &Mutex<Receiver<F>>,
    turns: &SyncSender<Receiver<R>>,
) -> Option<(Vec<F>, SyncSender<R>)> {
    let found = found.lock();
    let first = found.recv().ok()?;
    let taken = iter::once(first)
        .chain(found.try_iter())
        .take(BATCH_RECORDS_MAX)
        .collect();
    let (results, turn) = sync_channel(1);
    turns.send(turn).ok()?;
    Some((taken, results))
}

/// The error for a worker thread that has panicked. Without it, a panic would look like the end of
/// the input.
fn panic_error() -> Error {
    Error::internal("reading the input failed because of a bug in Holdfast")
}

#[cfg(test)]
mod tests {
    use holdfast_formats::providers::Origin;

    use holdfast_formats::ErrorKind;

    use super::*;

    /// Accounts in the lines 1, 3, 5 and so on.
    fn records(count: u64) -> Records {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = (0..count).map(|number| format!("{{\"account_id\":\"a{number}\"}}\n\n"));
        std::fs::write(file.path(), lines.collect::<String>()).unwrap();
        Records::open_with_origin(file.path(), None, Origin::Holdfast).unwrap()
    }

    #[test]
    fn records_keep_their_order() {
        let count = 20 * BATCH_RECORDS_MAX as u64;
        let found = convert_records(records(count), |record, _| {
            (record.line, record.account.unwrap().account_id)
        });
        let expected = (0..count).map(|number| (2 * number + 1, format!("a{number}")));
        assert!(found.map(Result::unwrap).eq(expected));
    }

    #[test]
    fn a_panic_is_a_failure_and_not_the_end() {
        let found = convert_records(records(10), |record, _| assert_ne!(record.line, 19));
        assert_eq!(found.last().unwrap().unwrap_err().kind, ErrorKind::Internal);
    }
}
