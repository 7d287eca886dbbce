//! Runs computations on rows without blocking on disk reads.
//!
//! The account rules read rows one at a time, and cannot await. So they run on a view that reads
//! only from memory. If a row needs a disk read, the view *guesses* that it does not exist. The
//! guessed rows of many computations are then fetched in one batch. A computation that guessed
//! wrong runs again, and gets one row further. It must therefore have no side effects.
//!
//! A [`Reading`] remembers the rows that its result depends on. So the result stays valid on a
//! later view in which those rows are unchanged.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_markers::reached;
use holdfast_types::Family;
use parking_lot::Mutex;

use crate::engine::{Direction, EngineError, NonBlockingRead, ReadFootprint, Row, View};

/// Number of computations whose rows are fetched in one batch. Each row may be up to 1 MiB.
pub const READINGS_PER_FETCH: usize = 32;

/// The initial capacity of a computation's list of rows. Most computations read no more rows than
/// this.
pub(crate) const INITIAL_ROWS_CAPACITY: usize = 8;

/// Whether a row that is not in memory probably exists. In both cases, the computation is told that
/// the row is absent until it has been read from disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowExpectation {
    /// The row is probably absent, like the rows of a new account. So the computation continues,
    /// and all further rows that it asks for are fetched in the same batch.
    Absent,
    /// The row probably exists. A computation that is told that it is absent would try other keys
    /// in vain, such as other spellings of an identifier. So no more rows of this family are read.
    Present,
}

/// The state of a computation that reads rows: the rows that it has read so far, and its result
/// once it has one.
pub struct Reading<T> {
    likely: RowExpectation,
    /// Whether the computation serves a read request. See [`Reading::for_read_request`].
    is_read: bool,
    /// Whether the computation has needed a disk read.
    is_cold: bool,
    /// The rows that the computation has read, sorted by family and key.
    rows: Vec<RecordedRead>,
    result: Option<T>,
}

struct RecordedRead {
    family: Family,
    key: Bytes,
    value: Option<Bytes>,
    /// See [`View::version`].
    version: Option<u64>,
    is_guess: bool,
    /// Whether a read request found the row only in the engine, not in the row cache.
    was_uncached: bool,
}

impl RecordedRead {
    /// Stores `value`, the row's value in `view`. Returns whether it equals the previously stored
    /// value.
    fn update_value(&mut self, view: &dyn View, value: Option<Bytes>, needs_version: bool) -> bool {
        let is_same = self.value == value;
        self.value = value;
        self.version = needs_version
            .then(|| view.version(self.family, &self.key))
            .flatten();
        self.is_guess = false;
        is_same
    }
}

impl<T> Reading<T> {
    /// A computation that has not run yet.
    pub fn new(likely: RowExpectation) -> Self {
        Reading {
            likely,
            is_read: false,
            is_cold: false,
            rows: Vec::new(),
            result: None,
        }
    }

    /// Creates the state of a computation that serves a read request. Such a computation uses only
    /// one view, so it needs no row versions. After one row has needed a disk read, later rows are
    /// expected to need one too, because read requests rarely look for absent rows.
    pub fn for_read_request(likely: RowExpectation) -> Self {
        Reading {
            is_read: true,
            ..Reading::new(likely)
        }
    }

    /// Runs the computation, unless it already has a result. `view` must be the view used so far,
    /// or the one passed to [`move_to`](Self::move_to). Scans are not tracked, and may block on
    /// disk.
    pub fn compute(&mut self, view: &Arc<dyn View>, compute: impl FnOnce(Arc<dyn View>) -> T) {
        if self.result.is_some() {
            return;
        }
        let result = self.read(view, compute);
        // With `RowExpectation::Present`, the view skips further lookups once it has assumed a row
        // to be absent. The result then ignores rows that may exist, so it cannot be kept.
        if self.likely == RowExpectation::Absent || !self.has_unfetched_rows() {
            self.result = Some(result);
        }
    }

    /// Runs `read`, and remembers the rows that it requests, so that they are available to a later
    /// computation.
    pub fn read<R>(&mut self, view: &Arc<dyn View>, read: impl FnOnce(Arc<dyn View>) -> R) -> R {
        if self.rows.is_empty() {
            self.rows.reserve(INITIAL_ROWS_CAPACITY);
        }
        let guessing = Arc::new(MemoryOnlyView {
            view: view.clone(),
            likely: self.likely,
            is_read: self.is_read,
            expects_files: self.is_read && self.is_cold,
            rows: Mutex::new(std::mem::take(&mut self.rows)),
        });
        let result = read(guessing.clone());
        self.rows = std::mem::take(&mut *guessing.rows.lock());
        self.is_cold |= self.has_unfetched_rows();
        result
    }

    /// Switches to another view, and drops the result if any row that was read differs in that
    /// view. If checking a row needs a disk read, its old value is assumed until the row is
    /// fetched.
    pub fn move_to(&mut self, view: &dyn View) -> Result<(), EngineError> {
        for read in &mut self.rows {
            if read.version.is_some() && view.version(read.family, &read.key) == read.version {
                continue;
            }
            match view.get_non_blocking(read.family, &read.key)? {
                NonBlockingRead::Known(value) => {
                    if !read.update_value(view, value, true) {
                        reached!("reading.row-has-changed");
                        self.result = None;
                    }
                }
                NonBlockingRead::NeedsFile => {
                    read.version = None;
                    read.is_guess = true;
                }
            }
        }
        Ok(())
    }

    /// A token for checking later that the rows read from `view` are unchanged. It covers no scans.
    pub fn footprint(&self, view: &dyn View) -> Option<ReadFootprint> {
        view.footprint(&mut self.rows.iter().map(|read| (read.family, &read.key[..])))
    }

    /// Whether a read request found all its rows in the row cache, which shows that they were used
    /// recently.
    pub fn found_all_rows_in_cache(&self) -> bool {
        !self.is_cold && !self.rows.iter().any(|read| read.was_uncached)
    }

    /// Whether the computation has read no row yet.
    pub fn is_new(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether the computation assumed that some rows are absent or unchanged. They must now be
    /// [fetched](fetch).
    pub fn has_unfetched_rows(&self) -> bool {
        self.rows.iter().any(|read| read.is_guess)
    }

    /// Takes the result, if there is one and it depends on no row that was only assumed to be
    /// absent or unchanged. The rows stay cached.
    pub fn take(&mut self) -> Option<T> {
        let is_certain = !self.has_unfetched_rows();
        self.result.take_if(|_| is_certain)
    }

    /// Drops the result if `is_outdated` says so, even though the rows that it read are unchanged.
    pub fn drop_result_if(&mut self, is_outdated: impl FnOnce(&T) -> bool) {
        self.result.take_if(|result| is_outdated(result));
    }

    /// Drops the result and the rows.
    pub fn clear(&mut self) {
        (self.rows, self.result) = (Vec::new(), None);
    }

    /// The total size of the remembered rows, in bytes.
    pub fn bytes(&self) -> usize {
        let values = self.rows.iter().filter_map(|read| read.value.as_ref());
        values.map(Bytes::len).sum()
    }
}

/// Reads from `view` the rows that these readings assumed to be absent. A reading loses its result
/// if such a row exists.
pub async fn fetch<T>(view: &dyn View, readings: &mut [Reading<T>]) -> Result<(), EngineError> {
    let rows = readings.iter().flat_map(|reading| &reading.rows);
    let guesses = rows.filter(|read| read.is_guess);
    let guesses: Vec<_> = guesses.map(|read| (read.family, read.key.clone())).collect();
    if guesses.is_empty() {
        return Ok(());
    }
    let mut values = view.fetch(&guesses).await?.into_iter();
    for reading in readings {
        let guesses = reading.rows.iter_mut().filter(|read| read.is_guess);
        for (read, value) in guesses.zip(&mut values) {
            if !read.update_value(view, value, !reading.is_read) {
                reached!("reading.wrong-guess");
                reading.result = None;
            }
        }
    }
    Ok(())
}

/// Alternately runs `compute` and fetches missing rows, until each of `readings` has a result that
/// can be [taken](Reading::take). `compute` gets the reading's index in `readings`.
pub async fn complete<T>(
    view: &Arc<dyn View>,
    readings: &mut [Reading<T>],
    compute: impl Fn(usize, Arc<dyn View>) -> T,
) -> Result<(), EngineError> {
    loop {
        for (at, reading) in readings.iter_mut().enumerate() {
            reading.compute(view, |rows| compute(at, rows));
        }
        if !readings.iter().any(Reading::has_unfetched_rows) {
            return Ok(());
        }
        fetch(&**view, readings).await?;
    }
}

/// The view on which a computation runs. It reads only from memory, and reports a row that needs a
/// disk read as absent.
struct MemoryOnlyView {
    view: Arc<dyn View>,
    likely: RowExpectation,
    is_read: bool,
    expects_files: bool,
    rows: Mutex<Vec<RecordedRead>>,
}

impl View for MemoryOnlyView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let mut rows = self.rows.lock();
        let at = match rows.binary_search_by(|read| (read.family, &read.key[..]).cmp(&(family, key))) {
            Ok(at) => return Ok(rows[at].value.clone()),
            Err(at) => at,
        };
        if self.likely == RowExpectation::Present
            && rows.iter().any(|read| read.is_guess && read.family == family)
        {
            return Ok(None);
        }
        let mut read = RecordedRead {
            family,
            key: Bytes::copy_from_slice(key),
            value: None,
            version: None,
            is_guess: true,
            was_uncached: false,
        };
        // If a disk read is likely anyway, ask only the cache. A failed search of the engine's
        // memory costs almost as much as the disk read that follows.
        let needs_disk = self.expects_files || rows.iter().any(|read| read.is_guess);
        let mut found = match needs_disk || self.is_read {
            true => self.view.get_if_cached(family, key)?,
            false => NonBlockingRead::NeedsFile,
        };
        if found == NonBlockingRead::NeedsFile && !needs_disk {
            found = self.view.get_non_blocking(family, key)?;
            read.was_uncached = matches!(found, NonBlockingRead::Known(Some(_)));
        }
        if let NonBlockingRead::Known(value) = found {
            read.update_value(&*self.view, value, !self.is_read);
        }
        let value = read.value.clone();
        rows.insert(at, read);
        Ok(value)
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        self.view.scan(family, from, to, direction)
    }
}
