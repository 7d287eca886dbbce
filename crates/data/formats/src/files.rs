//! Helpers for files that contain personal data or give access to it. Only their owner can read the
//! files that this module writes.
//!
//! Wherever users name a file, they may also name a standard stream, such as `-` or `/dev/stdout`.
//! This module recognizes those names.

use std::fs::{File, Metadata, OpenOptions};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Read and write for the owner.
const OWNER_ONLY_MODE: u32 = 0o600;

/// Opens a file for reading and writing, and creates it if necessary. Keeps its content, but
/// removes the access of other users.
pub fn open(path: &Path) -> std::io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(OWNER_ONLY_MODE)
        .open(path)?;
    if file.metadata()?.permissions().mode() & 0o077 != 0 {
        // Ignore a failure, which occurs if another user owns the file. That user then decides its
        // permissions.
        let _ = file.set_permissions(std::fs::Permissions::from_mode(OWNER_ONLY_MODE));
    }
    Ok(file)
}

/// Writes a new small file. Fails if the file exists.
pub fn create(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(OWNER_ONLY_MODE)
        .open(path)?;
    let written = std::io::Write::write_all(&mut file, content).and_then(|()| file.sync_all());
    if written.is_err() {
        // Ignore a failure of the cleanup, because the write error is returned.
        let _ = std::fs::remove_file(path);
    }
    written
}

/// Replaces a small file atomically: after a crash it has either the old content or the new one.
pub fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let new = beside(path, ".new");
    let mut file = open(&new)?;
    file.set_len(0)?;
    std::io::Write::write_all(&mut file, content)?;
    file.sync_data()?;
    std::fs::rename(&new, path)
}

/// Whether a path means standard input.
pub fn is_stdin(path: &Path) -> bool {
    matches!(
        path.to_str(),
        Some("-" | "/dev/stdin" | "/dev/fd/0" | "/proc/self/fd/0")
    )
}

/// Standard output or standard error, if `path` names one of them. These streams must not be
/// reopened by path: if a stream is redirected to a file, that would overwrite the file's
/// beginning.
pub fn output_stream(path: &Path) -> std::io::Result<Option<File>> {
    let stream = match path.to_str() {
        Some("-" | "/dev/stdout") => std::io::stdout().as_fd().try_clone_to_owned()?,
        Some("/dev/stderr") => std::io::stderr().as_fd().try_clone_to_owned()?,
        _ => return Ok(None),
    };
    Ok(Some(File::from(stream)))
}

/// Whether a path is `-` or names an open file descriptor, such as `/dev/stdin` or `/dev/fd/3`. It
/// may lead to a regular file, but no other file can be created next to such a path.
pub fn is_descriptor_path(path: &Path) -> bool {
    let names = ["/dev/stdin", "/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];
    path.as_os_str() == "-" || names.iter().any(|name| path.starts_with(name))
}

/// Whether two paths lead to the same regular file, which may have several names.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| {
        let metadata = std::fs::metadata(path).ok().filter(Metadata::is_file)?;
        Some((metadata.dev(), metadata.ino()))
    };
    identity(one).is_some_and(|one| identity(other) == Some(one))
}

/// `path` with `suffix` added to its name.
pub fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_users_cannot_read_private_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, "old").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        drop(open(&path).unwrap());
        assert_eq!(
            (mode(&path), std::fs::read(&path).unwrap()),
            (OWNER_ONLY_MODE, b"old".to_vec())
        );
        replace(&path, b"new").unwrap();
        assert_eq!(
            (mode(&path), std::fs::read(&path).unwrap()),
            (OWNER_ONLY_MODE, b"new".to_vec())
        );
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);

        let second = directory.path().join("second");
        create(&second, b"key").unwrap();
        assert_eq!(mode(&second), OWNER_ONLY_MODE);
        assert!(create(&second, b"other key").is_err());
        assert_eq!(std::fs::read(&second).unwrap(), b"key");
    }
}
