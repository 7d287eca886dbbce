//! The open database, and what belongs to it.

use holdfast_types::Family;
use parking_lot::RwLock;
use rocksdb::{ColumnFamily, DBWithThreadMode, SingleThreaded};

use crate::ballast::Ballast;
use crate::blocking::Readers;
use crate::failure_state::FailureState;
use crate::kept::Kept;
use crate::layout::Layout;
use crate::sync_mark::SyncMark;
use crate::tuning::Tuning;

/// Families are fixed at start, so looking one up needs no lock.
pub(crate) type Db = DBWithThreadMode<SingleThreaded>;

/// What the engine, its threads and its views share.
pub(crate) struct Core {
    pub(crate) db: Db,
    pub(crate) tuning: Tuning,
    pub(crate) failure_state: FailureState,
    /// Writers share this lock. An ingest holds it exclusively, because no batch may be written
    /// during it.
    pub(crate) writers: RwLock<()>,
    pub(crate) readers: Readers,
    pub(crate) mark: SyncMark,
    pub(crate) ballast: Ballast,
    pub(crate) kept: Kept,
    /// Declared last, so that the directory is unlocked only after RocksDB has closed it.
    pub(crate) layout: Layout,
}

impl Core {
    /// A family's handle.
    pub(crate) fn handle(&self, family: Family) -> &ColumnFamily {
        self.db
            .cf_handle(family.name())
            .expect("every family is opened at start")
    }
}
