//! The open database and its shared state.

use std::sync::atomic::AtomicU64;

use holdfast_types::Family;
use parking_lot::RwLock;

use crate::ballast::Ballast;
use crate::blocking::ReaderPool;
use crate::failure_state::FailureState;
use crate::families::{DbWithFamilies, FamilyHandle};
use crate::kept::KeptViewDirectories;
use crate::layout::Layout;
use crate::open_tables::TablesOpenFlag;
use crate::sync_mark::SyncMark;
use crate::tuning::Tuning;

/// What the engine, its threads and its views share.
pub(crate) struct SharedDatabase {
    pub(crate) db: DbWithFamilies,
    pub(crate) tuning: Tuning,
    pub(crate) failure_state: FailureState,
    /// Writers share this lock. An ingest holds it exclusively, because no batch may be written
    /// during it.
    pub(crate) writers: RwLock<()>,
    pub(crate) readers: ReaderPool,
    pub(crate) open_tables: TablesOpenFlag,
    pub(crate) mark: SyncMark,
    /// The total size of the write-ahead log files, as last measured by
    /// [`measure_and_count_files`](crate::usage::measure_and_count_files).
    pub(crate) wal_bytes: AtomicU64,
    pub(crate) ballast: Ballast,
    pub(crate) kept: KeptViewDirectories,
    /// Declared last, so that the directory is unlocked only after RocksDB has closed it.
    pub(crate) layout: Layout,
}

impl SharedDatabase {
    /// The current handle of a family. A view holds its own handles ([`crate::families`]).
    pub(crate) fn handle(&self, family: Family) -> FamilyHandle<'_> {
        self.db.families().get(family).clone()
    }
}
