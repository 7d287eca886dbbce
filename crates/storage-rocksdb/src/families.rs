//! The database with the handles of its families.
//!
//! A family is emptied by dropping it and creating it again. A range deletion would leave a table
//! in level 0 that covers all keys. Every ingested table would have to stay above it, and RocksDB
//! would stop writes until it had merged all of them with the deleted rows.
//!
//! A dropped family can be read for as long as a handle of it exists, and its files are deleted
//! after that. So each view holds the handles that were current when it was taken.

use std::ops::Deref;
use std::sync::Arc;

use holdfast_types::Family;
use parking_lot::RwLock;
use rocksdb::{BoundColumnFamily, DBWithThreadMode, MultiThreaded, Options};
use self_cell::self_cell;

/// The RocksDB type whose column families can be dropped and created while it is open.
pub(crate) type Db = DBWithThreadMode<MultiThreaded>;

/// The handle of a family.
pub(crate) type FamilyHandle<'a> = Arc<BoundColumnFamily<'a>>;

/// A consistent set of handles, one per family.
#[derive(Clone)]
pub(crate) struct FamilyHandles<'a>(Arc<[FamilyHandle<'a>; Family::ALL.len()]>);

impl<'a> FamilyHandles<'a> {
    /// The current handles of a database that was opened with all families.
    pub(crate) fn of(db: &'a Db) -> Self {
        let handle = |family: Family| db.cf_handle(family.name()).expect("every family is open");
        FamilyHandles(Arc::new(Family::ALL.map(handle)))
    }

    pub(crate) fn get(&self, family: Family) -> &FamilyHandle<'a> {
        let at = Family::ALL.iter().position(|other| *other == family);
        &self.0[at.expect("the list has every family")]
    }
}

type CurrentFamilyHandles<'a> = RwLock<FamilyHandles<'a>>;

self_cell! {
    /// An open database.
    pub(crate) struct DbWithFamilies {
        owner: Db,
        #[not_covariant]
        dependent: CurrentFamilyHandles,
    }
}

impl DbWithFamilies {
    pub(crate) fn of(db: Db) -> Self {
        DbWithFamilies::new(db, |db| RwLock::new(FamilyHandles::of(db)))
    }

    /// The current handles of all families.
    pub(crate) fn families(&self) -> FamilyHandles<'_> {
        self.with_dependent(|_, current| current.read().clone())
    }

    /// Whether an open view may still hold this column family's current handle.
    pub(crate) fn may_have_open_view(&self, family: Family) -> bool {
        self.with_dependent(|_, current| {
            let current = current.read();
            // Two references always exist: the database's and the current handle list's. Any
            // further one belongs to a view.
            Arc::strong_count(&current.0) > 1 || Arc::strong_count(current.get(family)) > 2
        })
    }

    /// Replaces a column family with an empty one. If the process crashes between dropping and
    /// creating the family, the next start creates it. Calls must not overlap, and no call may
    /// follow a failed one.
    pub(crate) fn recreate(&self, family: Family, options: &Options) -> Result<(), rocksdb::Error> {
        self.with_dependent(|db, current| {
            db.drop_cf(family.name())?;
            db.create_cf(family.name(), options)?;
            // Drop the old handles only after the lock is released, because dropping them may
            // delete the old family's files.
            let _old = std::mem::replace(&mut *current.write(), FamilyHandles::of(db));
            Ok(())
        })
    }
}

impl Deref for DbWithFamilies {
    type Target = Db;

    fn deref(&self) -> &Db {
        self.borrow_owner()
    }
}
