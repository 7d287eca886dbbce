//! Fail-stop: the engine stops at the first failure that casts doubt on the disk or its contents.
//!
//! After a failed sync, the page cache may mark pages as clean that never reached the disk (Rebello
//! et al., *Can Applications Recover from fsync Failures?*, ATC'20). So nothing is retried, and no
//! data is served that may be wrong.
//!
//! *Damage* is also recorded in the data directory, which does not open again while the record
//! exists. Otherwise a node that is restarted each time it stops could keep its cluster without a
//! leader: the entries it wrote just before it stopped can make its log the newest, so it is
//! elected, reads the damaged row, stops, and is elected again.
//!
//! Two other kinds of failure are not recorded: an error of the operating system, because the same
//! disk may work the next time, and a row that is intact but cannot be decoded, because the cause
//! is probably this release. A row counts as intact if RocksDB's checksum matches. Log entries have
//! checksums of their own.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use holdfast_storage::engine::EngineError;

use crate::errors::{DAMAGE_REMEDY, io_error, rocks_error};
use crate::file_system::sync_directory;

/// Whether the engine still works. The first failure that stopped it is kept.
#[derive(Debug)]
pub(crate) struct FailureState {
    stopped: OnceLock<String>,
    /// The file that records damage.
    damage_record_path: PathBuf,
    /// Set once damage has been recorded.
    noted: OnceLock<()>,
}

impl FailureState {
    /// The state of a healthy engine. Damage will be recorded in `damage_record_path`.
    pub(crate) fn new(damage_record_path: PathBuf) -> Self {
        FailureState {
            stopped: OnceLock::new(),
            damage_record_path,
            noted: OnceLock::new(),
        }
    }

    /// Fails if an earlier failure stopped the engine.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        match self.stopped.get() {
            None => Ok(()),
            Some(message) => Err(EngineError::Stopped {
                message: message.clone(),
            }),
        }
    }

    /// Stops the engine permanently and returns the error. The first error is the one that later
    /// calls report. Damage is recorded before any caller learns of it, even if another failure
    /// came first.
    pub(crate) fn stop(&self, error: EngineError) -> EngineError {
        if let EngineError::Damaged { message } = &error {
            self.record_damage(message);
        }
        if self.stopped.set(error.to_string()).is_ok() {
            tracing::error!(%error, "the storage engine stops");
        }
        error
    }

    /// Writes the damage record once. Other threads that find damage at the same time wait until it
    /// is written.
    fn record_damage(&self, damage: &str) {
        self.noted.get_or_init(|| self.write_damage_record(damage));
    }

    fn write_damage_record(&self, damage: &str) {
        let path = &self.damage_record_path;
        let write = || -> io::Result<()> {
            let mut file = File::create(path)?;
            writeln!(file, "{damage}. {}", damage_override_advice(path))?;
            file.sync_all()?;
            path.parent().map_or(Ok(()), sync_directory)
        };
        if let Err(error) = write() {
            // The node stops anyway. The next process will find the damage again.
            tracing::error!(path = %path.display(), %error, "cannot record the damage in the data directory");
        }
    }

    /// Stops the engine because RocksDB failed.
    pub(crate) fn stop_on_rocks_error(&self, operation: &'static str, error: &rocksdb::Error) -> EngineError {
        self.stop(rocks_error(operation, error))
    }
}

/// Fails if an earlier process recorded damage here.
pub(crate) fn check_no_recorded_damage(damage_record_path: &Path) -> Result<(), EngineError> {
    let damage = match fs::read(damage_record_path) {
        Ok(damage) => damage,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => {
            return Err(io_error(
                "reading the record of damage",
                damage_record_path,
                &error,
            ));
        }
    };
    let path = damage_record_path.display();
    let message = match String::from_utf8_lossy(&damage).trim() {
        // The damage record is empty if a power failure or a full disk kept its text from being
        // written.
        "" => format!(
            "{path} exists, so an earlier process found damage. {DAMAGE_REMEDY}. {}",
            damage_override_advice(damage_record_path)
        ),
        damage => format!("{path}, written by an earlier process, says: {damage}"),
    };
    Err(EngineError::Damaged { message })
}

/// Tells an operator who is sure that the disk is healthy how to open the store despite the damage
/// record.
fn damage_override_advice(damage_record_path: &Path) -> String {
    format!(
        "If the disk was not the cause, but for example faulty memory that has been replaced, delete {}: the node then \
         starts again, and stops again if the data is still damaged. Never start an older copy in this way, because \
         the cluster could lose writes",
        damage_record_path.display()
    )
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::is_disk_full_message;

    use super::*;

    #[test]
    fn the_first_failure_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let note = root.path().join("DAMAGED");
        let failure_state = FailureState::new(note.clone());
        assert!(failure_state.check().is_ok());
        let io = |message: &str| EngineError::Io {
            operation: "sync",
            message: message.into(),
        };
        failure_state.stop(io("first"));
        failure_state.stop(io("second"));
        match failure_state.check() {
            Err(EngineError::Stopped { message }) => assert_eq!(message, "sync failed: first"),
            other => panic!("{other:?}"),
        }
        // The disk may work for the next process, so this failure is not recorded.
        check_no_recorded_damage(&note).unwrap();
    }

    #[test]
    fn a_full_disk_is_no_reason_to_replace_a_node() {
        for (full, text) in [
            (rustix::io::Errno::NOSPC, "/data: No space left"),
            (rustix::io::Errno::DQUOT, "/data: Disk quota exceeded"),
        ] {
            let full = io::Error::from_raw_os_error(full.raw_os_error());
            let error = io_error("opening the store", Path::new("/data"), &full);
            let told = error.to_string();
            assert!(is_disk_full_message(&told));
            assert!(
                told.contains(text) && told.contains("free some space") && !told.contains("new id"),
                "{told}"
            );
            // Later calls also report that the disk is full.
            let root = tempfile::tempdir().unwrap();
            let failure_state = FailureState::new(root.path().join("DAMAGED"));
            failure_state.stop(error);
            assert!(is_disk_full_message(
                &failure_state.check().unwrap_err().to_string()
            ));
        }
        let denied = io::Error::from_raw_os_error(rustix::io::Errno::ACCESS.raw_os_error());
        let error = io_error("opening the store", Path::new("/data"), &denied);
        assert!(!is_disk_full_message(&error.to_string()));
    }

    #[test]
    fn damage_is_recorded() {
        let root = tempfile::tempdir().unwrap();
        let note = root.path().join("DAMAGED");
        let failure_state = FailureState::new(note.clone());
        failure_state.stop(EngineError::Damaged {
            message: "a row is wrong".into(),
        });
        failure_state.stop(EngineError::Damaged {
            message: "another row is wrong".into(),
        });
        let refused = check_no_recorded_damage(&note).unwrap_err().to_string();
        assert!(
            refused.contains("says: a row is wrong. If the disk was not the cause"),
            "{refused}"
        );

        // Damage is recorded even if the engine had already stopped for another reason.
        let another = root.path().join("ANOTHER");
        let failure_state = FailureState::new(another.clone());
        failure_state.stop(EngineError::Io {
            operation: "sync",
            message: "input/output error".into(),
        });
        check_no_recorded_damage(&another).unwrap();
        failure_state.stop(EngineError::Damaged {
            message: "a row is wrong".into(),
        });
        check_no_recorded_damage(&another).unwrap_err();

        fs::write(&note, "").unwrap();
        let refused = check_no_recorded_damage(&note).unwrap_err().to_string();
        assert!(refused.contains("start a new node with a new id"), "{refused}");
        assert!(refused.contains("delete "), "{refused}");
    }
}
