//! The target of an export. A regular file is replaced as a whole, and a link to it keeps pointing
//! to it. Anything else, such as a pipe or `/dev/stdout`, is written to directly.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_formats::files::{self, beside};
use rustix::fs::{AtFlags, CWD, Mode, OFlags};

use crate::terminal::exit::Failure;

/// What the path of an export refers to.
#[derive(Debug, PartialEq)]
pub(crate) enum Target {
    /// Standard output, under any name.
    Stdout,
    /// A pipe, a terminal or another special file.
    Stream,
    /// A regular or new file at this path, with all links resolved.
    File(PathBuf),
}

impl Target {
    /// Determines whether the path is standard output, a special file or a regular file.
    pub(crate) fn resolve(path: &Path) -> Result<Self, Failure> {
        if path.as_os_str() == "-" {
            return Ok(Target::Stdout);
        }
        let failed = |error: std::io::Error| Failure::io(path.display(), &error);
        let metadata = match std::fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return resolve_dangling_link(path).map(Target::File).map_err(failed);
            }
            Err(error) => return Err(failed(error)),
        };
        if metadata.is_dir() {
            return Err(Failure::usage(format!(
                "{} is a directory; name the file to write",
                path.display()
            )));
        }
        let out = rustix::fs::fstat(std::io::stdout().as_fd());
        if out.is_ok_and(|out| (out.st_dev, out.st_ino) == (metadata.dev(), metadata.ino())) {
            return Ok(Target::Stdout);
        }
        if metadata.is_file() {
            return std::fs::canonicalize(path).map(Target::File).map_err(failed);
        }
        Ok(Target::Stream)
    }
}

/// Resolves a chain of links whose target does not exist.
fn resolve_dangling_link(path: &Path) -> std::io::Result<PathBuf> {
    let mut path = path.to_owned();
    // Linux follows at most 40 links.
    for _ in 0..40 {
        match std::fs::read_link(&path) {
            Ok(target) => path = parent_dir(&path).join(target),
            Err(_) => return Ok(path),
        }
    }
    Err(std::io::Error::other("too many links"))
}

fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

/// An unnamed temporary file (`O_TMPFILE`), so that nothing remains if the process is killed. If
/// the file system does not support that, the file is `FILE.partial`, and is removed unless it is
/// published.
pub(crate) struct StagedFile {
    pub(crate) file: File,
    target: PathBuf,
    partial: PathBuf,
    has_name: bool,
}

impl StagedFile {
    pub(crate) fn new(target: &Path) -> std::io::Result<Self> {
        let partial = beside(target, ".partial");
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let nameless = rustix::fs::open(parent_dir(target), flags, Mode::RUSR | Mode::WUSR);
        let (file, has_name) = match nameless {
            Ok(file) if Path::new("/proc/self/fd").exists() => (File::from(file), false),
            _ => {
                let file = files::open(&partial)?;
                file.set_len(0)?;
                (file, true)
            }
        };
        Ok(StagedFile {
            file,
            target: target.to_owned(),
            partial,
            has_name,
        })
    }

    /// Syncs the file, then renames it to the target, replacing any previous file.
    pub(crate) fn publish(mut self) -> std::io::Result<()> {
        self.file.sync_all()?;
        if !self.has_name {
            // Remove a `.partial` file that an interrupted export may have left.
            let _ = std::fs::remove_file(&self.partial);
            let open = format!("/proc/self/fd/{}", self.file.as_raw_fd());
            rustix::fs::linkat(CWD, open, CWD, &self.partial, AtFlags::SYMLINK_FOLLOW)?;
            self.has_name = true;
        }
        std::fs::rename(&self.partial, &self.target)?;
        self.has_name = false;
        File::open(parent_dir(&self.target))?.sync_all()
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if self.has_name {
            let _ = std::fs::remove_file(&self.partial);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn write_export(path: &Path, text: &str) {
        let Target::File(target) = Target::resolve(path).unwrap() else {
            panic!("{} is a file", path.display());
        };
        let mut draft = StagedFile::new(&target).unwrap();
        draft.file.write_all(text.as_bytes()).unwrap();
        draft.publish().unwrap();
    }

    #[test]
    fn an_export_replaces_the_target_of_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir(path("sub")).unwrap();
        symlink("sub/accounts.jsonl", path("latest")).unwrap();
        symlink("latest", path("link")).unwrap();
        for text in ["first", "second"] {
            write_export(&path("link"), text);
            assert!(std::fs::symlink_metadata(path("link")).unwrap().is_symlink());
            assert_eq!(std::fs::read_to_string(path("sub/accounts.jsonl")).unwrap(), text);
        }
        let mode = std::fs::metadata(path("link")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "only its owner may read it");
        assert_eq!(std::fs::read_dir(path("sub")).unwrap().count(), 1);
    }

    #[test]
    fn a_hyphen_means_standard_output() {
        assert_eq!(Target::resolve(Path::new("-")).unwrap(), Target::Stdout);
        let file = Target::resolve(Path::new("./-")).unwrap();
        assert_eq!(file, Target::File("./-".into()));
    }

    #[test]
    fn an_unpublished_export_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("accounts.jsonl");
        std::fs::write(&target, "old").unwrap();
        let mut draft = StagedFile::new(&target).unwrap();
        draft.file.write_all(b"half").unwrap();
        drop(draft);
        assert_eq!(std::fs::read_to_string(&target).unwrap(), "old");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
