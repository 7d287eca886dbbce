//! Backup locations in memory, which all nodes of a simulation share. They survive the end of every
//! node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::Error;
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;

use super::{Backend, EnvironmentVariables};
use crate::error::{Fault, StoreError};
use crate::{BackupError, Ledger, Workers};

/// The stores by backup location.
static STORES: Mutex<BTreeMap<String, Arc<InMemory>>> = Mutex::new(BTreeMap::new());

/// In-memory storage, which never fails and has no partial files.
pub(super) struct StorageMedium;

/// Opens a backup location. All locations exist.
pub(super) fn open(place: &str, _variables: &EnvironmentVariables) -> Result<Backend, BackupError> {
    let mut stores = STORES.lock();
    let client: Arc<InMemory> = stores.entry(place.to_owned()).or_default().clone();
    Ok(Backend {
        client,
        basic_client: None,
        versions: super::Versioning::RuledOut,
        root: Path::default(),
        medium: StorageMedium,
    })
}

/// Does nothing, because all simulated backup locations exist.
pub(crate) fn create_folder(_place: &str) -> Result<(), BackupError> {
    Ok(())
}

impl StorageMedium {
    pub(super) async fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) async fn delete_stale_partial_files(
        &self,
        _directory: &str,
        _age: Duration,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) fn location(&self) -> Option<String> {
        None
    }

    pub(super) async fn copy_owner(&self, _directory: &str, _with_mode: bool) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) fn classify(&self, error: &Error) -> StoreError {
        StoreError::new(Fault::Refused, error.to_string())
    }
}

impl Default for Workers {
    /// Runs work on the caller's thread, because a simulation has only one thread.
    fn default() -> Self {
        Workers::new(|work| async move { work() })
    }
}

impl Ledger {
    /// Deletes the files with the first ledger entry, so that the simulation can check that the
    /// loss is detected.
    pub async fn lose_first_entry(&self) -> Result<(), BackupError> {
        self.archive().delete(|file| file.first == 1).await
    }
}
