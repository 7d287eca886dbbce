//! The owner and the permissions of a node's data directory, for the commands that write one.

use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use rustix::fs::Mode;

use crate::terminal::exit::Failure;

/// Sets the umask so that only the owner can access new files. The files of a node or a backup
/// contain personal data.
pub(crate) fn keep_new_files_private() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Creates the data directory. A failure is reported as a configuration error, not as a fatal one,
/// because no data is at risk.
pub(crate) fn create(path: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(path).map_err(|error| {
        Failure::usage(format!(
            "node.data_dir: cannot create the directory {}: {error}",
            path.display()
        ))
        .hint("check the path, and whether this user has write permission")
    })?;
    let usable = rustix::fs::Access::READ_OK | rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
    rustix::fs::access(path, usable).map_err(|error| {
        Failure::usage(format!(
            "node.data_dir: no write access to {}: {error}",
            path.display()
        ))
        .hint("check the permissions of this user, and whether the file system is mounted read-only")
    })?;
    remove_world_access(path)
        .map_err(|error| Failure::io(format!("node.data_dir: {}", path.display()), &error))
}

/// Removes other users' access to the data directory. An earlier release, or systemd, may have made
/// it world-readable. A directory that only its owner and group can access is left unchanged,
/// because group access is deliberate. A non-empty directory without a node's data is also left
/// unchanged.
fn remove_world_access(path: &Path) -> std::io::Result<()> {
    let open_to_all = std::fs::metadata(path)?.permissions().mode() & 0o007 != 0;
    let ours = path.join("FORMAT").exists() || std::fs::read_dir(path)?.next().is_none();
    if open_to_all && ours {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// If this process runs as root, gives everything in `directory` to the directory's owner.
/// Otherwise the node's user could not open the files that root has written. Does nothing for other
/// users, whose files already have the right owner.
pub(crate) fn chown_to_dir_owner(directory: &Path) -> Result<(), Failure> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    std::fs::metadata(directory)
        .and_then(|metadata| chown_recursively(directory, (metadata.uid(), metadata.gid())))
        .map_err(|error| Failure::io(directory.display(), &error))
}

fn chown_recursively(directory: &Path, owner: (u32, u32)) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if (metadata.uid(), metadata.gid()) != owner {
            lchown(entry.path(), Some(owner.0), Some(owner.1))?;
        }
        if metadata.is_dir() {
            chown_recursively(&entry.path(), owner)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_users_cannot_access_the_data_directory() {
        let root = tempfile::tempdir().unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let directory = |name: &str, mode: u32, file: &str| {
            let path = root.path().join(name);
            std::fs::create_dir(&path).unwrap();
            if !file.is_empty() {
                std::fs::write(path.join(file), "").unwrap();
            }
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        let table = [
            (directory("made-by-systemd", 0o755, ""), 0o700),
            (directory("of-an-earlier-release", 0o755, "FORMAT"), 0o700),
            (directory("for-the-backup", 0o750, "FORMAT"), 0o750),
            (directory("of-others", 0o755, "their-file"), 0o755),
        ];
        for (path, expected) in table {
            create(&path).unwrap();
            assert_eq!(mode(&path), expected, "{}", path.display());
        }
    }

    /// Only root can change a file's owner. For other users, the files already have the right one.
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
        chown_to_dir_owner(directory.path()).unwrap();
        let owner = |path: &Path| std::fs::metadata(path).unwrap().uid();
        assert_eq!(owner(&inner), owner(directory.path()));
        assert_eq!(owner(&file), owner(directory.path()));
    }
}
