//! Files with personal data, or with access to it. Only their owner can read them.

use std::fs::{File, Metadata, OpenOptions};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

/// Read and write for the owner.
const MODE: u32 = 0o600;

/// Opens a file for reading and writing, and creates it if necessary. Keeps its content, but
/// removes the access of other users.
pub(crate) fn open(path: &Path) -> std::io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(MODE)
        .open(path)?;
    if file.metadata()?.permissions().mode() & 0o077 != 0 {
        // This fails if the file belongs to another user. Its permissions are then that user's
        // decision.
        let _ = file.set_permissions(std::fs::Permissions::from_mode(MODE));
    }
    Ok(file)
}

/// Writes a new small file. Fails if the file exists.
pub(crate) fn create(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(MODE)
        .open(path)?;
    let written = std::io::Write::write_all(&mut file, content).and_then(|()| file.sync_all());
    if written.is_err() {
        // Ignore this error. The first one is returned.
        let _ = std::fs::remove_file(path);
    }
    written
}

/// Replaces a small file atomically: after a crash it has either the old content or the new one.
pub(crate) fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let new = beside(path, ".new");
    let mut file = open(&new)?;
    file.set_len(0)?;
    std::io::Write::write_all(&mut file, content)?;
    file.sync_data()?;
    std::fs::rename(&new, path)
}

/// Gives everything in `directory` to the owner of the directory. root may have written it for the
/// user of a node, who could not open it otherwise. Other users' files already have the right
/// owner.
pub(crate) fn give_to_owner(directory: &Path) -> std::io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let metadata = std::fs::metadata(directory)?;
    give(directory, (metadata.uid(), metadata.gid()))
}

fn give(directory: &Path, owner: (u32, u32)) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if (metadata.uid(), metadata.gid()) != owner {
            lchown(entry.path(), Some(owner.0), Some(owner.1))?;
        }
        if metadata.is_dir() {
            give(&entry.path(), owner)?;
        }
    }
    Ok(())
}

/// Whether a path is `-` or the name of an open file, such as `/dev/stdin` or `/dev/fd/3`. It may
/// lead to a regular file, but nothing can be stored beside it.
pub(crate) fn is_open_file(path: &Path) -> bool {
    let names = ["/dev/stdin", "/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];
    path.as_os_str() == "-" || names.iter().any(|name| path.starts_with(name))
}

/// Whether two paths lead to the same regular file, which may have several names.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| {
        let metadata = std::fs::metadata(path).ok().filter(Metadata::is_file)?;
        Some((metadata.dev(), metadata.ino()))
    };
    identity(one).is_some_and(|one| identity(other) == Some(one))
}

/// `path` with `suffix` added to its name.
pub(crate) fn beside(path: &Path, suffix: &str) -> PathBuf {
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
            (MODE, b"old".to_vec())
        );
        replace(&path, b"new").unwrap();
        assert_eq!(
            (mode(&path), std::fs::read(&path).unwrap()),
            (MODE, b"new".to_vec())
        );
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);

        let second = directory.path().join("second");
        create(&second, b"key").unwrap();
        assert_eq!(mode(&second), MODE);
        assert!(create(&second, b"other key").is_err());
        assert_eq!(std::fs::read(&second).unwrap(), b"key");
    }

    /// Only root can give files away. The files of other users are theirs anyway.
    #[test]
    fn files_belong_to_the_owner_of_their_directory() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("db");
        let file = inner.join("log");
        std::fs::create_dir(&inner).unwrap();
        std::fs::write(&file, "").unwrap();
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(directory.path(), Some(65_534), Some(65_534)).unwrap();
        }
        give_to_owner(directory.path()).unwrap();
        let owner = |path: &Path| std::fs::metadata(path).unwrap().uid();
        assert_eq!(owner(&inner), owner(directory.path()));
        assert_eq!(owner(&file), owner(directory.path()));
    }
}
