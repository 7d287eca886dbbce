//! The input of an import: a file, which can be read again, or a stream.

use std::path::Path;

use holdfast_formats::Error;
use holdfast_formats::files::{is_descriptor_path, is_same_file, is_stdin};

/// The source of the accounts.
pub enum Source {
    /// A regular file, which can be read again.
    File {
        /// The file's size.
        bytes: u64,
    },
    /// Standard input, another open file, or a pipe, such as `<(gunzip -c accounts.gz)`.
    Stream,
}

impl Source {
    pub(super) fn from_path(path: &Path) -> Result<Self, Error> {
        if is_descriptor_path(path) {
            return Ok(Source::Stream);
        }
        let metadata = std::fs::metadata(path).map_err(|error| Error::io(path.display(), &error))?;
        if metadata.is_dir() {
            return Err(Error::invalid(format!(
                "{} is a directory; name the file to import",
                path.display()
            )));
        }
        Ok(if metadata.is_file() {
            Source::File {
                bytes: metadata.len(),
            }
        } else {
            Source::Stream
        })
    }

    /// The size, if it is known.
    pub fn bytes(&self) -> Option<u64> {
        match self {
            Source::File { bytes } => Some(*bytes),
            Source::Stream => None,
        }
    }
}

/// Whether the path names a pipe or another special file. A file that does not exist yet is not
/// special.
pub fn is_special_file(path: &Path) -> bool {
    is_descriptor_path(path) || std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file())
}

/// Fails if both paths are the same file. The rejects file is truncated first, which would destroy
/// the input.
pub fn ensure_different_files(input: &Path, rejects: &Path) -> Result<(), Error> {
    let input = match is_stdin(input) {
        true => Path::new("/dev/stdin"),
        false => input,
    };
    if is_same_file(input, rejects) {
        return Err(Error::invalid(format!(
            "{} is the input file; writing rejected lines to it would destroy the input",
            rejects.display()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd;

    use holdfast_formats::ErrorKind;

    use super::*;

    #[test]
    fn rejected_lines_are_never_written_to_the_input() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("accounts.jsonl");
        std::fs::write(&file, "one\n").unwrap();
        let (soft, hard) = (directory.path().join("soft"), directory.path().join("hard"));
        std::os::unix::fs::symlink(&file, &soft).unwrap();
        std::fs::hard_link(&file, &hard).unwrap();
        for same in [&file, &soft, &hard] {
            assert_eq!(
                ensure_different_files(&file, same).unwrap_err().kind,
                ErrorKind::Invalid
            );
        }
        std::fs::write(directory.path().join("other"), "one\n").unwrap();
        assert!(ensure_different_files(&file, &directory.path().join("other")).is_ok());
        assert!(ensure_different_files(&file, &directory.path().join("absent")).is_ok());
    }

    #[test]
    fn an_open_file_is_a_stream() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("accounts.jsonl");
        std::fs::write(&path, "one\n").unwrap();
        assert!(matches!(Source::from_path(&path), Ok(Source::File { bytes: 4 })));
        // The path of an open file, as in `holdfast import /dev/fd/3 3< accounts.jsonl`.
        let file = File::open(&path).unwrap();
        for directory in ["/dev/fd", "/proc/self/fd"] {
            let open = format!("{directory}/{}", file.as_raw_fd());
            assert!(
                matches!(Source::from_path(Path::new(&open)), Ok(Source::Stream)),
                "{open}"
            );
        }
        for path in ["-", "/dev/stdin"] {
            assert!(
                matches!(Source::from_path(Path::new(path)), Ok(Source::Stream)),
                "{path}"
            );
        }
    }
}
