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
use holdfast_formats::read::{Found, Record, Records};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of records that a worker takes at once.
const TAKEN_MAX: usize = 128;
/// More workers would be faster than the one thread that finds the records.
const WORKERS_MAX: usize = 16;
/// Maximum size of all records whose [`Room`] is in use, in bytes.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// Approximate memory per record in addition to its text.
const RECORD_BYTES: usize = 512;

/// The memory of a record. Reading pauses while too much of it is in use.
pub(super) type Room = OwnedSemaphorePermit;

/// What `convert` makes of each record. A failure to read is the last item. The threads end when
/// the iterator is dropped.
pub(super) fn read<T: Send + 'static>(
    records: Records,
    convert: impl Fn(Record, Room) -> T + Send + Sync + 'static,
) -> impl Iterator<Item = Result<T, Error>> {
    let workers = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(WORKERS_MAX);
    let parser = records.parser();
    let work = Arc::new(move |(found, room): (Found, Room)| Some(convert(parser.parse(found)?, room)));
    let (sender, found) = sync_channel(TAKEN_MAX * workers);
    let finder = thread::spawn(move || find_all(records, &sender));
    let found = Arc::new(Mutex::new(found));
    let (sender, turns) = sync_channel(2 * workers);
    for _ in 0..workers {
        let (found, turns, work) = (found.clone(), sender.clone(), work.clone());
        thread::spawn(move || {
            while let Some((taken, results)) = take(&found, &turns) {
                // This fails if the caller has stopped.
                let _ = results.send(taken.into_iter().filter_map(&*work).map(Ok).collect());
            }
        });
    }
    let of_turn = |turn: Receiver<Vec<_>>| turn.recv().unwrap_or_else(|_| vec![Err(crashed())]);
    let end = iter::once_with(move || finder.join().unwrap_or_else(|_| Err(crashed())));
    let failure = end.filter_map(Result::err).map(Err);
    turns.into_iter().flat_map(of_turn).chain(failure)
}

/// Finds records up to the end of the input, or until the workers have ended.
fn find_all(mut records: Records, workers: &SyncSender<(Found, Room)>) -> Result<(), Error> {
    let memory = Arc::new(Semaphore::new(BYTES_MAX));
    while let Some(found) = records.find_next()? {
        let room = memory
            .clone()
            .acquire_many_owned((found.bytes() + RECORD_BYTES) as u32);
        let room = futures::executor::block_on(room).expect("the semaphore is never closed");
        if workers.send((found, room)).is_err() {
            break;
        }
    }
    Ok(())
}

/// Takes the next records, and the next turn for their results. `None`: there are no more records,
/// or the caller has stopped.
fn take<F, R>(
    found: &Mutex<Receiver<F>>,
    turns: &SyncSender<Receiver<R>>,
) -> Option<(Vec<F>, SyncSender<R>)> {
    let found = found.lock();
    let first = found.recv().ok()?;
    let taken = iter::once(first)
        .chain(found.try_iter())
        .take(TAKEN_MAX)
        .collect();
    let (results, turn) = sync_channel(1);
    turns.send(turn).ok()?;
    Some((taken, results))
}

/// A thread that has panicked must not look like the end of the input.
fn crashed() -> Error {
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
        Records::open_from(file.path(), None, Origin::Holdfast).unwrap()
    }

    #[test]
    fn records_keep_their_order() {
        let count = 20 * TAKEN_MAX as u64;
        let found = read(records(count), |record, _| {
            (record.line, record.account.unwrap().account_id)
        });
        let expected = (0..count).map(|number| (2 * number + 1, format!("a{number}")));
        assert!(found.map(Result::unwrap).eq(expected));
    }

    #[test]
    fn a_panic_is_a_failure_and_not_the_end() {
        let found = read(records(10), |record, _| assert_ne!(record.line, 19));
        assert_eq!(found.last().unwrap().unwrap_err().kind, ErrorKind::Internal);
    }
}
