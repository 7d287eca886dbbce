//! A row cache for recently read rows and new sessions. It also tracks which rows were written
//! recently.
//!
//! Each applied batch begins a new *generation*, and a view belongs to the generation in which it
//! was opened. Before a batch is written, its rows replace those in memory. So a row in memory is
//! the newest, and it is valid for every view of its own or a later generation.
//!
//! A slow reader must not put a row into memory after the row was overwritten. So the keys of a
//! batch are also *marked* with the generation that it begins. A mark is the row's
//! [version](View::version) too. Marks are stored by the hash of the key, so a row may seem to have
//! changed although only another one has.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_markers::sizes::HOT_ROW_GENERATION_SLOTS_MAX;
use holdfast_markers::{planted, reached, unlucky};
use holdfast_storage::engine::{
    Batch, Direction, EngineError, NonBlockingRead, Op, ReadFootprint, Row, View,
};
use holdfast_storage::schema::claim;
use holdfast_types::{Family, RowKind};
use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{Equivalent, OptionsBuilder, Weighter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of lock stripes for the table that records when each key was last written.
const LOCK_STRIPES: usize = 64;
/// The cache has one 8-byte slot for write generations per this many bytes, so the slots take an
/// eighth of it. A write invalidates every cached lookup that shares a slot with the written key. A
/// larger node has more writes, so it needs more slots to keep lookups cached as long.
const CACHE_BYTES_PER_GENERATION_SLOT: usize = 64;
/// Expected size of a row, for sizing the cache's tables.
const EXPECTED_ROW_BYTES: u64 = 512;
/// Memory used by a row besides its key and value: two headers and the table entry.
const ROW_OVERHEAD_BYTES: u64 = 192;
/// The maximum size of a row that is cached on write. Larger rows are cached only when read.
const CACHE_ON_WRITE_BYTES_MAX: usize = 2 << 10;
/// The fraction of the cache for rows that were read more than once. The rest is for new rows,
/// which must stay cached until their session is next checked.
const REREAD_ROWS_CACHE_FRACTION: f64 = 0.7;

/// Whether rows of this family are cached: the four families that a login reads, and `Meta`, which
/// every call reads.
fn is_cached(family: Family) -> bool {
    use Family::{Account, Activity, Claim, Credential, Meta};
    matches!(family, Account | Claim | Credential | Activity | Meta)
}

/// Whether a row is cached as soon as it is written. Session rows are, because session checks
/// follow soon. Other small items match too, but the cache soon evicts rows that are never read.
fn is_cached_on_write(family: Family, key: &[u8], value: &[u8]) -> bool {
    let is_kind = |kind: RowKind| kind.family() == family && kind.has_key(key);
    let is_of_item = is_kind(RowKind::Item) || is_kind(RowKind::Inventory);
    value.len() <= CACHE_ON_WRITE_BYTES_MAX
        && (is_of_item || (family == Family::Claim && claim::may_be_item_key_claim(key)))
}

#[derive(PartialEq, Eq)]
struct Key<K>(Family, K);

impl<K: AsRef<[u8]>> Hash for Key<K> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(hash_row_key(self.0, self.1.as_ref()));
    }
}

impl Equivalent<Key<Box<[u8]>>> for Key<&[u8]> {
    fn equivalent(&self, other: &Key<Box<[u8]>>) -> bool {
        self.0 == other.0 && *self.1 == *other.1
    }
}

fn hash_row_key(family: Family, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, family as u64)
}

/// A hasher that passes a precomputed hash through.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("keys write their hash as a number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone)]
struct HotRow {
    generation: u64,
    value: Option<Bytes>,
    /// Derived data that a reader has cached with this row. See [`View::attach`].
    attached: Option<Bytes>,
}

impl HotRow {
    fn new(generation: u64, value: Option<Bytes>) -> Self {
        HotRow {
            generation,
            value,
            attached: None,
        }
    }
}

#[derive(Clone)]
struct RowWeighter;

impl Weighter<Key<Box<[u8]>>, HotRow> for RowWeighter {
    fn weight(&self, key: &Key<Box<[u8]>>, hot: &HotRow) -> u64 {
        let values = hot.value.iter().chain(&hot.attached).map(Bytes::len);
        (key.1.len() + values.sum::<usize>()) as u64 + ROW_OVERHEAD_BYTES
    }
}

/// The rows in memory, which all views share.
pub(crate) struct HotRows {
    rows: Cache<Key<Box<[u8]>>, HotRow, RowWeighter, BuildHasherDefault<IdentityHasher>>,
    marks: Box<[AtomicU64]>,
    /// Held while a key's write generation is recorded, and from checking that generation until the
    /// row is inserted into the cache.
    locks: [Mutex<()>; LOCK_STRIPES],
    /// For each family, the write generation in which all its rows were last invalidated at once.
    floors: [AtomicU64; Family::ALL.len()],
}

impl HotRows {
    /// A cache of about this size.
    pub(crate) fn new(bytes: usize) -> Self {
        let marks =
            (bytes / CACHE_BYTES_PER_GENERATION_SLOT).clamp(LOCK_STRIPES, HOT_ROW_GENERATION_SLOTS_MAX);
        let bytes = bytes.saturating_sub(marks * size_of::<AtomicU64>()) as u64;
        let expected = usize::try_from(bytes / EXPECTED_ROW_BYTES).unwrap_or(usize::MAX);
        let (hasher, lifecycle) = (BuildHasherDefault::default(), DefaultLifecycle::default());
        let options = OptionsBuilder::new()
            .estimated_items_capacity(expected)
            .weight_capacity(bytes)
            .hot_allocation(REREAD_ROWS_CACHE_FRACTION)
            .build();
        let options = options.expect("the size of the cache is set");
        HotRows {
            rows: Cache::with_options(options, RowWeighter, hasher, lifecycle),
            marks: (0..marks).map(|_| AtomicU64::new(0)).collect(),
            locks: std::array::from_fn(|_| Mutex::new(())),
            floors: Default::default(),
        }
    }

    /// The slot for a key in the table that records the write generation in which each key last
    /// changed.
    fn generation_slot(&self, family: Family, key: &[u8]) -> u32 {
        // This maps the hash to the table's length without a division.
        ((u128::from(hash_row_key(family, key)) * self.marks.len() as u128) >> u64::BITS) as u32
    }

    /// The counter that records the write generation (batch number) in which a key last changed,
    /// and the lock that guards it.
    fn generation_and_lock(&self, family: Family, key: &[u8]) -> (&AtomicU64, &Mutex<()>) {
        let at = self.generation_slot(family, key) as usize;
        (&self.marks[at], &self.locks[at % LOCK_STRIPES])
    }

    fn invalidation_generation(&self, family: Family) -> &AtomicU64 {
        let at = Family::ALL.iter().position(|other| *other == family);
        &self.floors[at.expect("all families are listed")]
    }

    /// An upper bound on the write generation (batch number) in which the row last changed.
    fn last_write_generation(&self, family: Family, key: &[u8]) -> u64 {
        self.slot_write_generation(family, self.generation_slot(family, key))
    }

    /// An upper bound on the generation in which any row whose key hashes to the slot `mark` was
    /// last written.
    fn slot_write_generation(&self, family: Family, mark: u32) -> u64 {
        let mark = self.marks[mark as usize].load(Ordering::Acquire);
        mark.max(self.invalidation_generation(family).load(Ordering::Acquire))
    }

    /// Updates the cache for the rows that `batch` changes. Call this before the batch is written.
    /// `generation` is the batch's number.
    pub(crate) fn before_write(&self, batch: &Batch, generation: u64) {
        for op in &batch.ops {
            match op {
                Op::Put(family, key, value) => self.replace_row(*family, key, Some(value), generation),
                Op::Delete(family, key) => self.replace_row(*family, key, None, generation),
                Op::DeleteRange(family, ..) => self.evict_families(&[*family], generation),
            }
        }
    }

    fn replace_row(&self, family: Family, key: &[u8], value: Option<&Bytes>, generation: u64) {
        let (mark, lock) = self.generation_and_lock(family, key);
        let _lock = lock.lock();
        mark.store(generation, Ordering::Release);
        // The planted bug (a fault that the simulator must find) excludes `Meta`: every call reads
        // it, so stale rows there would be too easy to detect.
        if !is_cached(family) || (planted!("hot-row-outlives-its-write") && family != Family::Meta) {
            return;
        }
        let Some(value) = value else {
            return drop(self.rows.remove(&Key(family, key)));
        };
        // Cache a written row only if it is cached already or will be read soon. Any other row
        // would only evict rows that are being read.
        if is_cached_on_write(family, key, value) || self.rows.contains_key(&Key(family, key)) {
            // Copy the value, because a slice would keep the whole log entry in memory.
            let hot = HotRow::new(generation, Some(Bytes::copy_from_slice(value)));
            self.rows.insert(Key(family, key.into()), hot);
        }
    }

    /// Evicts all rows of these families. Views older than `generation` cannot cache them again.
    pub(crate) fn evict_families(&self, families: &[Family], generation: u64) {
        let _locks = self.locks.each_ref().map(Mutex::lock);
        for family in families {
            self.invalidation_generation(*family)
                .store(generation, Ordering::Release);
        }
        if families.iter().copied().any(is_cached) {
            self.rows.clear();
        }
    }
}

/// A view of the engine that reads recently used rows from memory instead.
pub(crate) struct RowCacheView {
    pub(crate) view: Box<dyn View>,
    pub(crate) hot: Arc<HotRows>,
    /// The write generation (batch number) of the newest batch that the view certainly includes.
    pub(crate) generation: u64,
}

impl RowCacheView {
    /// The cached row, unless it was cached after a write that this view must not see.
    fn cached_row(&self, family: Family, key: &[u8]) -> Option<HotRow> {
        let hot = is_cached(family).then(|| self.hot.rows.get(&Key(family, key)))??;
        // Simulations inject cache misses, because their stores are too small to evict a row.
        if hot.generation > self.generation || unlucky!("hot.row-was-pushed-out") {
            return None;
        }
        reached!("hot.row-was-kept");
        Some(hot)
    }

    /// Caches a row that this view has read, unless the row has changed since. Absent rows are
    /// cached only for `Meta`, which has few keys.
    fn cache_row(&self, family: Family, key: &[u8], value: Option<&Bytes>) {
        if !is_cached(family) || (value.is_none() && family != Family::Meta) {
            return;
        }
        let _lock = self.hot.generation_and_lock(family, key).1.lock();
        let generation = self.hot.last_write_generation(family, key);
        if generation <= self.generation {
            let hot = HotRow::new(generation, value.cloned());
            self.hot.rows.insert(Key(family, key.into()), hot);
        }
    }
}

#[async_trait]
impl View for RowCacheView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(hot) = self.cached_row(family, key) {
            return Ok(hot.value);
        }
        let value = self.view.get(family, key)?;
        self.cache_row(family, key, value.as_ref());
        Ok(value)
    }

    fn get_non_blocking(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        if let Some(hot) = self.cached_row(family, key) {
            return Ok(NonBlockingRead::Known(hot.value));
        }
        let found = self.view.get_non_blocking(family, key)?;
        if let NonBlockingRead::Known(value) = &found {
            self.cache_row(family, key, value.as_ref());
        }
        Ok(found)
    }

    fn get_if_cached(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        let kept = self.cached_row(family, key);
        Ok(kept.map_or(NonBlockingRead::NeedsFile, |hot| {
            NonBlockingRead::Known(hot.value)
        }))
    }

    async fn fetch(&self, rows: &[(Family, Bytes)]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let values = self.view.fetch(rows).await?;
        for ((family, key), value) in rows.iter().zip(&values) {
            self.cache_row(*family, key, value.as_ref());
        }
        Ok(values)
    }

    fn version(&self, family: Family, key: &[u8]) -> Option<u64> {
        if planted!("early-row-is-stale") {
            return Some(0);
        }
        Some(self.hot.last_write_generation(family, key)).filter(|written| *written <= self.generation)
    }

    fn footprint(&self, rows: &mut dyn Iterator<Item = (Family, &[u8])>) -> Option<ReadFootprint> {
        Some(ReadFootprint {
            generation: self.generation,
            marks: rows
                .map(|(family, key)| (family, self.hot.generation_slot(family, key)))
                .collect(),
        })
    }

    fn is_unchanged(&self, rows: &ReadFootprint) -> bool {
        // The rows may have been read through an older or a newer view than this one. So they are
        // unchanged only if nothing has written them since the older of the two views.
        let (both, mut marks) = (rows.generation.min(self.generation), rows.marks.iter());
        marks.all(|(family, mark)| self.hot.slot_write_generation(*family, *mark) <= both)
    }

    fn attached(&self, family: Family, key: &[u8]) -> Option<Bytes> {
        self.cached_row(family, key)?.attached
    }

    fn attach(&self, family: Family, key: &[u8], made: Bytes) {
        let _lock = self.hot.generation_and_lock(family, key).1.lock();
        // Use `peek`, which does not count as an access, so that a row read once is not promoted as
        // if read twice.
        let hot = self.hot.rows.peek(&Key(family, key));
        if let Some(hot) = hot.filter(|hot| hot.generation <= self.generation) {
            let attached = Some(made);
            // Replacing fails if the row has just been evicted, which is harmless.
            drop(
                self.hot
                    .rows
                    .replace(Key(family, key.into()), HotRow { attached, ..hot }, true),
            );
        }
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.view.multi_get(family, keys)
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

    fn scan_once<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        self.view.scan_once(family, from)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::Engine;
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    /// An engine, and the generation of its next view.
    struct Store {
        engine: Box<dyn Engine>,
        hot: Arc<HotRows>,
        generation: u64,
    }

    impl Store {
        fn new() -> Self {
            Store {
                engine: Box::new(FaultyDisk::new(1).open().unwrap()),
                hot: Arc::new(HotRows::new(1 << 20)),
                generation: 0,
            }
        }

        fn view(&self) -> RowCacheView {
            RowCacheView {
                view: self.engine.view(),
                hot: self.hot.clone(),
                generation: self.generation,
            }
        }

        fn batch(value: &'static str) -> Batch {
            let mut batch = Batch::default();
            batch.put(Family::Account, "k", value);
            batch
        }

        fn write(&mut self, value: &'static str) {
            let batch = Self::batch(value);
            self.hot.before_write(&batch, self.generation + 1);
            self.engine.write(batch).unwrap();
            self.generation += 1;
        }
    }

    fn read(view: &RowCacheView) -> Bytes {
        view.get(Family::Account, b"k").unwrap().unwrap()
    }

    #[test]
    fn each_view_keeps_its_rows() {
        let mut store = Store::new();
        store.write("1");
        let first = store.view();
        assert_eq!(read(&first), "1");
        store.write("2");
        let second = store.view();
        assert_eq!(read(&second), "2");
        assert_eq!(
            read(&first),
            "1",
            "the newer row is kept, and it is not that of this view"
        );
        assert_eq!(read(&second), "2", "nor did the older one take its place");
        assert_eq!(read(&store.view()), "2");
    }

    #[test]
    fn a_row_that_is_read_late_is_not_kept() {
        let mut store = Store::new();
        store.write("1");
        let early = store.view();
        let batch = Store::batch("2");
        store.hot.before_write(&batch, store.generation + 1);
        assert_eq!(read(&early), "1", "after the mark, before the write");
        store.engine.write(batch).unwrap();
        // This view already shows the new row, but still has the generation before it.
        let between = store.view();
        assert_eq!(read(&between), "2");
        assert_eq!(read(&early), "1");
        store.generation += 1;
        assert_eq!(read(&store.view()), "2");
        assert_eq!(read(&early), "1");
    }

    #[test]
    fn a_row_stays_in_memory_through_writes() {
        let mut store = Store::new();
        store.write("1");
        assert_eq!(read(&store.view()), "1");
        store.write("2");
        // Writes of many other keys advance the write generation in every hash slot.
        let mut others = Batch::default();
        for key in 0..store.hot.marks.len() * 8 {
            others.delete(Family::Request, key.to_be_bytes().to_vec());
        }
        store.generation += 1;
        store.hot.before_write(&others, store.generation);
        let hot = store.view().cached_row(Family::Account, b"k").unwrap();
        assert_eq!(hot.value.unwrap(), "2");
    }

    #[test]
    fn only_the_small_rows_of_items_enter_at_their_write() {
        let (store, item) = (Store::new(), "12345678ann/isessions/key");
        let enters = |family, key: &'static str, bytes| {
            let mut batch = Batch::default();
            batch.put(family, key, vec![0; bytes]);
            store.hot.before_write(&batch, 0);
            store.view().cached_row(family, key.as_bytes()).is_some()
        };
        assert!(!enters(Family::Activity, item, CACHE_ON_WRITE_BYTES_MAX + 1));
        assert!(enters(Family::Activity, item, CACHE_ON_WRITE_BYTES_MAX));
        assert!(!enters(Family::Activity, "12345678ann", 10));
        assert!(!enters(Family::Account, "12345678ann", 10));
        assert!(
            !enters(Family::Activity, item, 2 << 20),
            "a row that cannot stay leaves"
        );
    }

    #[test]
    fn a_footprint_holds_only_in_views_with_the_same_rows() {
        let mut store = Store::new();
        let footprint = |view: &RowCacheView| {
            view.footprint(&mut [(Family::Account, &b"k"[..])].into_iter())
                .unwrap()
        };
        store.write("1");
        let old = store.view();
        store.generation += 1;
        assert!(store.view().is_unchanged(&footprint(&old)));
        store.write("2");
        let new = store.view();
        assert!(!new.is_unchanged(&footprint(&old)) && !old.is_unchanged(&footprint(&new)));
        assert!(new.is_unchanged(&footprint(&new)));
        store.generation += 1;
        store.hot.evict_families(&Family::ALL, store.generation);
        assert!(!store.view().is_unchanged(&footprint(&new)));
    }

    #[test]
    #[cfg(not(madsim))]
    fn in_a_larger_cache_fewer_rows_seem_changed_by_other_writes() {
        let seem_changed = |bytes| {
            let (hot, mut others) = (HotRows::new(bytes), Batch::default());
            (0..10_000_u32).for_each(|key| others.delete(Family::Request, key.to_be_bytes().to_vec()));
            hot.before_write(&others, 1);
            let is_marked = |key: &u32| hot.last_write_generation(Family::Account, &key.to_be_bytes()) == 1;
            (0..10_000).filter(is_marked).count()
        };
        let [small, large] = [16 << 20, 256 << 20].map(seem_changed);
        assert!(small > 300 && large < 50, "{small} {large}");
    }

    #[test]
    fn views_with_one_version_of_a_row_have_one_value() {
        let mut store = Store::new();
        let version = |view: &RowCacheView| view.version(Family::Account, b"k");
        store.write("1");
        let first = store.view();
        let before = version(&first);
        store.generation += 1;
        assert!(before.is_some() && version(&store.view()) == before);
        store.write("2");
        assert_eq!(version(&first), None);
        let after = version(&store.view());
        assert!(after.is_some() && after != before);
        store.generation += 1;
        store.hot.evict_families(&[Family::Account], store.generation);
        assert_ne!(version(&store.view()), after);
    }

    #[test]
    fn an_attachment_belongs_to_one_value_of_its_row() {
        let mut store = Store::new();
        let attached = |view: &RowCacheView| view.attached(Family::Account, b"k");
        store.write("1");
        let first = store.view();
        assert_eq!(read(&first), "1");
        first.attach(Family::Account, b"k", "one".into());
        assert_eq!(attached(&store.view()).unwrap(), "one");
        store.write("2");
        first.attach(Family::Account, b"k", "one".into());
        let second = store.view();
        assert_eq!(attached(&second), None);
        second.attach(Family::Account, b"k", "two".into());
        assert_eq!((attached(&first), attached(&second)), (None, Some("two".into())));
    }

    #[test]
    fn an_erased_row_does_not_stay_in_memory() {
        let mut store = Store::new();
        store.write("1");
        let view = store.view();
        assert_eq!(read(&view), "1");
        let is_cached = || store.hot.rows.get(&Key(Family::Account, &b"k"[..])).is_some();
        assert!(is_cached());
        let mut erase = Batch::default();
        erase.delete(Family::Account, "k");
        store.hot.before_write(&erase, store.generation + 1);
        assert!(!is_cached());
        // An earlier view still finds the row on disk, but does not bring it back into memory.
        assert_eq!(read(&view), "1");
        assert!(!is_cached());
    }

    #[test]
    fn a_kept_row_is_read_without_the_engine_until_all_is_forgotten() {
        let mut store = Store::new();
        store.write("1");
        assert_eq!(read(&store.view()), "1");
        // Writes to the engine only, so that the next read shows whether the row came from memory.
        store.engine.write(Store::batch("2")).unwrap();
        assert_eq!(read(&store.view()), "1");
        store.generation += 1;
        store.hot.evict_families(&Family::ALL, store.generation);
        assert_eq!(read(&store.view()), "2");
    }
}
