//! Places in memory, which all nodes of a simulation share. They survive the end of every node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::Error;
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;

use super::{Opened, Variables};
use crate::error::{StoreError, Trouble};
use crate::{BackupError, Ledger, Workers};

/// The stores by place.
static STORES: Mutex<BTreeMap<String, Arc<InMemory>>> = Mutex::new(BTreeMap::new());

/// Memory, which is always there and has only whole files.
pub(super) struct Medium;

/// Opens a place. All places exist.
pub(super) fn open(place: &str, _variables: &Variables) -> Result<Opened, BackupError> {
    let mut stores = STORES.lock();
    let client: Arc<InMemory> = stores.entry(place.to_owned()).or_default().clone();
    Ok(Opened {
        client,
        basic_client: None,
        versions: super::Versions::RuledOut,
        root: Path::default(),
        medium: Medium,
    })
}

/// Does nothing.
pub(crate) fn create_folder(_place: &str) -> Result<(), BackupError> {
    Ok(())
}

impl Medium {
    pub(super) async fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) async fn delete_parts(&self, _directory: &str, _age: Duration) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) fn location(&self) -> Option<String> {
        None
    }

    pub(super) async fn share(&self, _directory: &str) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) fn explain(&self, error: &Error) -> StoreError {
        StoreError::new(Trouble::Refused, error.to_string())
    }
}

impl Default for Workers {
    /// A simulation has only one thread.
    fn default() -> Self {
        Workers::new(|work| async move { work() })
    }
}

impl Ledger {
    /// Deletes the files with the first entry, so that a judge can see whether that is noticed.
    pub async fn lose_first_entry(&self) -> Result<(), BackupError> {
        self.archive().delete(|file| file.first == 1).await
    }
}
