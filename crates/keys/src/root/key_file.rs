//! Makes a file with a root key, and adds versions to it.
//!
//! A lost root key means lost secrets. So the new content is synced under another name, and then
//! takes the file's name in one step. Versions are never removed here, because backups need them.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use zeroize::Zeroizing;

use crate::root::{KeySourceError, text, versions};
use crate::{DataKey, RootKeyError};

const FILE_HEADER: &str = "# The root key of a Holdfast cluster: a version and a key on each line.\n\
    # Keep a copy away from the backups. Without it, their secrets cannot be read.\n";

/// Makes a file with version 1, which only its owner can read. Returns the name of that version.
///
/// # Errors
/// If the file exists, or cannot be written.
pub fn create(path: &Path) -> Result<String, RootKeyError> {
    let created = write_key_file(path, FILE_HEADER, 1, None).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => KeySourceError::permanent(
            "it exists, and a root key is never overwritten; add a version, or name another file",
        ),
        io::ErrorKind::NotFound => {
            KeySourceError::permanent("its directory does not exist; create that first")
        }
        _ => write_error(error),
    });
    created.map_err(|cause| key_file_error("cannot create a root key", path, cause))
}

/// Adds a version after the newest, and returns its name. Comments and other versions stay. The
/// file keeps its owner and group, so that the node can still read it. Other users lose access.
///
/// # Errors
/// If the file is not a valid key file, or cannot be replaced.
pub fn add_version(path: &Path) -> Result<String, RootKeyError> {
    let add = || {
        // Read the file first, for a clear error if it is missing.
        text::read_secret_file(path)?;
        // Replace the target of a symbolic link, not the link.
        let path = path.canonicalize().map_err(write_error)?;
        // Lock the directory. Otherwise two concurrent commands could overwrite each other's new
        // key version.
        let directory = File::open(directory_of(&path)).map_err(write_error)?;
        directory.lock().map_err(write_error)?;
        let content = text::read_secret_file(&path)?;
        let version = text::parse_key_file(&content)?.newest()?.0.checked_add(1);
        let version =
            version.ok_or_else(|| KeySourceError::permanent("its newest version is the highest possible"))?;
        let replaced = path.metadata().map_err(write_error)?;
        write_key_file(&path, &text::decode_text(&content), version, Some(&replaced)).map_err(write_error)
    };
    add().map_err(|cause| key_file_error("cannot add a version to the root key", path, cause))
}

/// Atomically writes the key file: the text `before`, and a line with a new key.
fn write_key_file(
    path: &Path,
    before: &str,
    version: u32,
    replaced: Option<&Metadata>,
) -> io::Result<String> {
    let key = DataKey::random();
    let digits = blake3::Hash::from_bytes(*key.bytes()).to_hex();
    let content = Zeroizing::new(format!("{}\n{version} {digits}\n", before.trim_end()));
    // The temporary file has the mode 0600, and is removed after a failure.
    let mut file = tempfile::NamedTempFile::new_in(directory_of(path))?;
    file.write_all(content.as_bytes())?;
    if let Some(old) = replaced {
        fchown(file.as_file(), Some(old.uid()), Some(old.gid()))?;
        file.as_file()
            .set_permissions(Permissions::from_mode(old.mode() & 0o640))?;
    }
    file.as_file().sync_all()?;
    match replaced {
        Some(_) => file.persist(path)?,
        None => file.persist_noclobber(path)?,
    };
    File::open(directory_of(path))?.sync_all()?;
    Ok(versions::describe_version(version, &key))
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn write_error(error: io::Error) -> KeySourceError {
    KeySourceError::permanent(format!("it cannot be written: {error}"))
}

fn key_file_error(what: &str, path: &Path, cause: KeySourceError) -> RootKeyError {
    RootKeyError::new(what, [(format!("file {}", path.display()), cause)])
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o777
    }

    #[test]
    fn a_new_file_is_private_and_never_replaces_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("root.key");
        assert!(
            add_version(&path)
                .unwrap_err()
                .to_string()
                .contains("does not exist")
        );
        assert!(create(&path).unwrap().starts_with("version 1 ("));
        let content = fs::read(&path).unwrap();
        assert!(
            create(&path)
                .unwrap_err()
                .to_string()
                .contains("never overwritten")
        );
        assert_eq!(fs::read(&path).unwrap(), content);
        assert!(add_version(&path).unwrap().starts_with("version 2 ("));
        assert!(fs::read(&path).unwrap().starts_with(&content));
        assert_eq!((mode(&path), fs::read_dir(&folder).unwrap().count()), (0o600, 1));
    }

    #[test]
    fn versions_that_are_added_at_once_through_a_link_all_stay() {
        let folder = tempfile::tempdir().unwrap();
        let (path, link) = (folder.path().join("root.key"), folder.path().join("link"));
        fs::write(&path, "ab".repeat(32)).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| add_version(&link).unwrap());
            }
        });
        let keys = text::parse_key_file(&fs::read(&path).unwrap()).unwrap().0;
        assert!(keys.keys().eq(&[1, 2, 3, 4, 5]));
        assert_eq!(keys[&1], DataKey::from([0xab; 32]));
        assert_eq!((mode(&path), link.is_symlink()), (0o640, true));
    }
}
