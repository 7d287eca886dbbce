//! Writes each change as a line: to standard output, a file or a pipe.
//!
//! A file may be moved, emptied or deleted at any time, as log rotation does. Lines count as
//! written only if the name still leads to the file that has them.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_external::{Error, ErrorKind, Notify};
use holdfast_formats::files;
use serde::de::IgnoredAny;

use crate::cursor::lock_exclusively;
use crate::encoding::{CHANGE_LINE_PREFIXES, ChangeFormat};
use crate::sink::{Batch, Sink, Written};

/// The number of bytes at the start of a line that identify it as a change.
const LINE_PREFIX_BYTES: u64 = 16;

/// A sink that writes each change as a line of JSON.
pub struct Lines {
    path: PathBuf,
    file: Arc<File>,
    kind: OutputKind,
    format: ChangeFormat,
    notify: Notify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputKind {
    /// A pipe, a terminal or a device.
    Stream,
    /// A regular file that was opened by its name.
    Named,
    /// A regular file that was inherited as an open descriptor. `had_name` is false for an
    /// anonymous temporary file.
    Inherited { had_name: bool },
}

impl Lines {
    /// Opens a file to append to it, and locks it. `None` or `-`: standard output.
    pub fn open(path: Option<&Path>, format: ChangeFormat, notify: Notify) -> Result<Self, Error> {
        let path = path.unwrap_or(Path::new("/dev/stdout"));
        let (file, kind) = open_output(path)?;
        Ok(Lines {
            path: path.to_owned(),
            file: Arc::new(file),
            kind,
            format,
            notify,
        })
    }

    /// Whether this is a regular file that was opened by its name. Such a file can be rotated.
    pub fn is_named_file(&self) -> bool {
        self.kind == OutputKind::Named
    }

    /// Whether written lines are synced to disk, which is not so for a pipe or a terminal.
    pub fn is_durable(&self) -> bool {
        self.kind != OutputKind::Stream
    }

    /// Writes whole lines. When this returns, they are in the pipe or on disk. Returns
    /// `NoLongerWanted` if the reader has closed the pipe, as `| head` does.
    async fn write_lines(&mut self, lines: Vec<u8>) -> Result<Written, Error> {
        let lines = Arc::new(lines);
        self.reopen_if_moved_or_deleted()?;
        loop {
            match self.append(lines.clone()).await {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                    return Ok(Written::NoLongerWanted);
                }
                other => other.map_err(|error| Error::io(self.path.display(), &error))?,
            }
            if !self.reopen_if_moved_or_deleted()? {
                return Ok(Written::Stored);
            }
        }
    }

    /// Appends on a blocking thread, so that a paused reader does not stall the cluster connection.
    async fn append(&self, lines: Arc<Vec<u8>>) -> io::Result<()> {
        let (file, kind) = (self.file.clone(), self.kind);
        let written = tokio::task::spawn_blocking(move || {
            // Seek to the end, because log rotation may have truncated the file.
            if kind == OutputKind::Named {
                (&*file).seek(SeekFrom::End(0))?;
            }
            (&*file).write_all(&lines)?;
            if kind == OutputKind::Stream {
                Ok(())
            } else {
                file.sync_data()
            }
        });
        written.await.unwrap_or_else(|ended| Err(io::Error::other(ended)))
    }

    /// Reopens the output file if it was moved, replaced or deleted. Returns whether it did.
    fn reopen_if_moved_or_deleted(&mut self) -> Result<bool, Error> {
        let path = self.path.display();
        let open = self.file.metadata().map_err(|error| Error::io(&path, &error))?;
        let is_open = |named: std::fs::Metadata| (named.dev(), named.ino()) == (open.dev(), open.ino());
        match self.kind {
            OutputKind::Named if !std::fs::metadata(&self.path).is_ok_and(is_open) => {
                (self.notify)(&format!(
                    "{path} was moved or deleted; a new file of that name gets the further changes"
                ));
                *self = Self::open(Some(&self.path), self.format, self.notify)?;
                Ok(true)
            }
            OutputKind::Inherited { had_name: true } if open.nlink() == 0 => {
                let why = format!("the file that {path} leads to was deleted");
                let hint = "give the command the file's name; it then creates the file again";
                Err(Error::new(ErrorKind::Conflict, why).hint(hint))
            }
            _ => Ok(false),
        }
    }
}

#[async_trait]
impl Sink for Lines {
    async fn write(&mut self, batch: Batch) -> Result<Written, Error> {
        let lines = self.format.encode_lines(batch.changes, &batch.origin)?;
        self.write_lines(lines).await
    }
}

/// Opens the output with this name, so that lines can be appended.
fn open_output(path: &Path) -> Result<(File, OutputKind), Error> {
    let failed = |error: io::Error| Error::io(path.display(), &error);
    if let Some(stream) = files::output_stream(path).map_err(failed)? {
        return detect_output_kind(stream).map_err(failed);
    }
    match std::fs::metadata(path) {
        Ok(found) if found.is_dir() => Err(Error::invalid(format!(
            "{} is a directory; name the file to write",
            path.display()
        ))),
        Ok(found) if !found.is_file() => {
            let opened = OpenOptions::new().write(true).open(path);
            opened.and_then(detect_output_kind).map_err(failed)
        }
        _ => {
            let mut file = files::open(path).map_err(failed)?;
            lock_exclusively(&file, path)?;
            repair_last_line(&mut file).map_err(failed)?;
            // Sync the directory, so that a new file survives a power cut, as the cursor does. Skip
            // that if the directory cannot be opened.
            let directory = std::fs::canonicalize(path).map_err(failed)?.with_file_name("");
            if let Ok(directory) = File::open(directory) {
                directory.sync_all().map_err(failed)?;
            }
            Ok((file, OutputKind::Named))
        }
    }
}

/// Finds the kind of a stream, or of a file that another program has opened.
fn detect_output_kind(file: File) -> io::Result<(File, OutputKind)> {
    let found = file.metadata()?;
    let had_name = found.nlink() > 0;
    let kind = if found.is_file() {
        OutputKind::Inherited { had_name }
    } else {
        OutputKind::Stream
    };
    Ok((file, kind))
}

/// Prepares a file for appending lines. If an earlier run was killed in the middle of a write,
/// removes the partial change at the end. Any other last line is kept, including a complete change
/// without a line break.
fn repair_last_line(file: &mut File) -> io::Result<()> {
    let last = last_line_offset(file)?;
    file.seek(SeekFrom::Start(last))?;
    let mut line_start = Vec::new();
    let mut rest = (&*file).take(LINE_PREFIX_BYTES);
    rest.read_to_end(&mut line_start)?;
    if line_start.is_empty() {
        return Ok(());
    }
    let is_change = |start: &&[u8]| start.starts_with(&line_start) || line_start.starts_with(start);
    if CHANGE_LINE_PREFIXES.iter().any(is_change) && !is_complete_json(file, last)? {
        file.set_len(last)?;
        file.seek(SeekFrom::End(0))?;
        return Ok(());
    }
    file.seek(SeekFrom::End(0))?;
    file.write_all(b"\n")
}

/// Whether the text from `start` on is valid JSON. A complete last line may lack its line break,
/// because many editors remove it.
fn is_complete_json(file: &mut File, start: u64) -> io::Result<bool> {
    file.seek(SeekFrom::Start(start))?;
    match serde_json::from_reader::<_, IgnoredAny>(BufReader::new(&*file)) {
        Ok(_) => Ok(true),
        Err(error) if error.is_io() => Err(error.into()),
        Err(_) => Ok(false),
    }
}

/// The position after the last line break, or the start of the file.
fn last_line_offset(file: &mut File) -> io::Result<u64> {
    let mut buffer = vec![0; 64 * 1024];
    let mut end = file.seek(SeekFrom::End(0))?;
    while end > 0 {
        let start = end.saturating_sub(buffer.len() as u64);
        let block = &mut buffer[..(end - start) as usize];
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(block)?;
        if let Some(at) = block.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_sink(path: &Path) -> Result<Lines, Error> {
        Lines::open(Some(path), ChangeFormat::Json, |_| {})
    }

    async fn write(sink: &mut Lines, lines: &str) {
        assert_eq!(sink.write_lines(lines.into()).await.unwrap(), Written::Stored);
    }

    #[tokio::test]
    async fn lines_reach_the_name_after_the_file_was_moved_emptied_or_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let (path, moved) = (directory.path().join("changes"), directory.path().join("moved"));
        let text = |path: &Path| std::fs::read_to_string(path).unwrap();
        let mut sink = open_sink(&path).unwrap();
        write(&mut sink, "one\n").await;
        std::fs::rename(&path, &moved).unwrap();
        write(&mut sink, "two\n").await;
        assert_eq!([text(&moved), text(&path)], ["one\n", "two\n"]);
        std::fs::write(&path, "").unwrap();
        write(&mut sink, "three\n").await;
        assert_eq!(text(&path), "three\n");
        std::fs::remove_file(&path).unwrap();
        write(&mut sink, "four\n").await;
        assert_eq!(text(&path), "four\n");

        let (file, kind) = detect_output_kind(File::create(&moved).unwrap()).unwrap();
        let mut redirected = Lines {
            file: Arc::new(file),
            kind,
            ..open_sink(Path::new("-")).unwrap()
        };
        std::fs::remove_file(&moved).unwrap();
        assert_eq!(
            redirected.write_lines(b"five\n".into()).await.unwrap_err().kind,
            ErrorKind::Conflict
        );
    }

    #[tokio::test]
    async fn lines_are_added_after_whole_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("changes.jsonl");
        let partial = format!("one\n{{\"account_id\":\"{}", "x".repeat(100_000));
        for (before, expected) in [
            ("", "new\n"),
            ("one\n", "one\nnew\n"),
            (partial.as_str(), "one\nnew\n"),
            ("{\"acc", "new\n"),
            ("{\"account_id\":\"a\"}", "{\"account_id\":\"a\"}\nnew\n"),
            ("{\"specversion\":\"1.0\",\"id\":\"a", "new\n"),
            ("notes", "notes\nnew\n"),
        ] {
            std::fs::write(&path, before).unwrap();
            let mut sink = open_sink(&path).unwrap();
            write(&mut sink, "new\n").await;
            assert_eq!(std::fs::read_to_string(&path).unwrap(), expected);
        }
    }

    #[test]
    fn two_commands_cannot_write_to_one_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("changes.jsonl");
        let first = open_sink(&path).unwrap();
        let refused = open_sink(&path).err().unwrap();
        assert!(refused.message.contains("in use"), "{}", refused.message);
        drop(first);
        open_sink(&path).unwrap();
    }

    #[test]
    fn a_hyphen_means_standard_output() {
        open_sink(Path::new("-")).unwrap();
        assert!(!Path::new("-").exists());
    }
}
