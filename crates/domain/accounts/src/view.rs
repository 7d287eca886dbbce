//! How evaluation reads rows. A view implements [`View::row`] for every kind of row. The other
//! methods are typed wrappers.

use holdfast_types::{Account, AccountId, CanonicalIdentifier, FEATURE_LEVEL, Stamp};

use crate::{Claim, Kind, Row, RowKey, kind};

/// A row's value, and the stamp of the change that last wrote it. Guards compare the stamp.
#[derive(Debug, Clone, PartialEq)]
pub struct Versioned<T> {
    /// The record.
    pub value: T,
    /// The stamp of the change that last wrote the row.
    pub stamp: Stamp,
}

impl<T> Versioned<T> {
    /// The same row with its value in another form.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Versioned<U> {
        Versioned {
            value: convert(self.value),
            stamp: self.stamp,
        }
    }
}

/// A consistent view of one realm's applied rows.
pub trait View {
    /// Why a read failed.
    type Error;

    /// The row with this key. It must be of the key's kind.
    fn row(&self, key: &RowKey) -> Result<Option<Versioned<Row>>, Self::Error>;

    /// The row of the kind `K` with this key.
    fn get<K: Kind>(&self, key: &K::Key) -> Result<Option<Versioned<K::Value>>, Self::Error> {
        Ok(self.row(&K::key(key.clone()))?.map(|row| row.map(K::value)))
    }

    /// The account with this id, tombstones included.
    fn account(&self, id: &AccountId) -> Result<Option<Versioned<Account>>, Self::Error> {
        self.get::<kind::Account>(id)
    }

    /// Whether there is an account with this id, or its tombstone.
    fn has_account(&self, id: &AccountId) -> Result<bool, Self::Error> {
        Ok(self.account(id)?.is_some())
    }

    /// The account, for callers that need only the fields that determine its state. A view may
    /// leave out the personal data.
    fn account_header(&self, id: &AccountId) -> Result<Option<Versioned<Account>>, Self::Error> {
        self.account(id)
    }

    /// The claim on this identifier.
    fn claim(&self, identifier: &CanonicalIdentifier) -> Result<Option<Versioned<Claim>>, Self::Error> {
        self.get::<kind::Claim>(identifier)
    }

    /// The cluster's feature level. A plan writes no rows that need a higher level. The default,
    /// the newest level, is for views that belong to no cluster.
    fn feature_level(&self) -> u32 {
        FEATURE_LEVEL
    }
}
