//! The files of a new certificate. Only their owner can read them, and no file is overwritten.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_formats::files;

use crate::terminal::exit::{Exit, Failure};

/// Absolute paths of a certificate and its private key.
pub(super) struct CertFiles {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl CertFiles {
    /// `NAME.pem` and `NAME.key` in this directory.
    ///
    /// # Errors
    /// If either file exists.
    pub(super) fn new(directory: &Path, name: &str) -> Result<Self, Failure> {
        let directory = absolute_path(directory)?;
        let files = CertFiles {
            certificate: directory.join(format!("{name}.pem")),
            key: directory.join(format!("{name}.key")),
        };
        for path in [&files.certificate, &files.key] {
            if path.symlink_metadata().is_ok() {
                return Err(file_exists_error(path));
            }
        }
        Ok(files)
    }

    /// Writes both files, or neither.
    pub(super) fn write(&self, certificate: &str, key: &str) -> Result<(), Failure> {
        if let Some(directory) = self.key.parent() {
            std::fs::create_dir_all(directory).map_err(|error| Failure::io(directory.display(), &error))?;
        }
        create_file(&self.key, key)?;
        create_file(&self.certificate, certificate).inspect_err(|_| {
            // Ignore a failure to remove the key. The error from writing the certificate is
            // returned.
            let _ = std::fs::remove_file(&self.key);
        })
    }
}

/// The absolute path, so that it can be copied into a configuration.
pub(super) fn absolute_path(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(|error| Failure::io(path.display(), &error))
}

fn create_file(path: &Path, text: &str) -> Result<(), Failure> {
    files::create(path, text.as_bytes()).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => file_exists_error(path),
        _ => Failure::io(path.display(), &error),
    })
}

fn file_exists_error(path: &Path) -> Failure {
    let message = format!("{} exists and is not overwritten", path.display());
    Failure::new(Exit::Conflict, message)
        .hint("move it away if it is no longer needed, or choose another directory with --dir")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_files_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let files = CertFiles::new(directory.path(), "node").unwrap();
        files.write("certificate", "key").unwrap();
        assert_eq!(std::fs::read_to_string(&files.key).unwrap(), "key");
        let failure = CertFiles::new(directory.path(), "node").err().unwrap();
        assert_eq!(failure.exit, Exit::Conflict);

        // A certificate that appeared since the check is kept, and no key is left behind.
        std::fs::remove_file(&files.key).unwrap();
        assert!(files.write("new certificate", "new key").is_err());
        assert_eq!(
            std::fs::read_to_string(&files.certificate).unwrap(),
            "certificate"
        );
        assert!(!files.key.exists());
    }
}
