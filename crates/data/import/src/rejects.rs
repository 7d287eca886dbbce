//! The list of rejected records. `--rejects` can name a regular file, which a resumed import
//! continues, or a special file such as a pipe or `/dev/stderr`, which is only written to.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_formats::Error;
use holdfast_formats::files;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::source::is_special_file;

/// Maximum size of an entry, in bytes. Larger than any record, even if each character is escaped.
const ENTRY_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// The list of rejected records, open for writing.
pub struct Rejects {
    file: File,
    /// Whether this is a regular file, which can be read and synced.
    regular: bool,
}

/// The fields of an entry that a resumed import reads.
#[derive(Deserialize)]
struct RejectEntry {
    line: u64,
    item: Option<u64>,
    #[serde(default)]
    reason: String,
}

/// Fails if the file exists and contains anything but rejected records, because the import would
/// overwrite it.
pub fn ensure_safe_to_overwrite(path: &Path) -> Result<(), Error> {
    if is_special_file(path) {
        return Ok(());
    }
    // Ignore an unreadable file here. `Rejects::open` reports the error later.
    let Ok(file) = File::open(path) else {
        return Ok(());
    };
    let mut first = Vec::new();
    BufReader::new(file)
        .take(ENTRY_BYTES_MAX)
        .read_until(b'\n', &mut first)
        .map_err(|error| Error::io(path.display(), &error))?;
    if first.is_empty() || is_rejects_file_entry(&first) {
        return Ok(());
    }
    let what = format!(
        "{} has other content than rejected lines, which --rejects would replace",
        path.display()
    );
    Err(Error::invalid(what).hint("name another file, or delete this one first"))
}

/// Whether `line` is an entry of a rejects file, or the start of one. The last entry may be
/// truncated if the import was killed while writing it.
fn is_rejects_file_entry(line: &[u8]) -> bool {
    match serde_json::from_slice::<RejectEntry>(line) {
        Ok(entry) => !entry.reason.is_empty(),
        Err(_) => !line.ends_with(b"\n") && line.starts_with(b"{\"code\":\""),
    }
}

impl Rejects {
    /// Opens the rejects file, and removes the entries for records after the index `after`,
    /// including a partly written one. An earlier run's report is complete only up to `after`, so
    /// the later results arrive again. Also returns the number of remaining entries, by reason.
    pub fn open(path: &Path, after: u64) -> std::io::Result<(Self, BTreeMap<String, u64>)> {
        if is_special_file(path) {
            let file = match files::output_stream(path)? {
                Some(stream) => stream,
                None => OpenOptions::new().append(true).open(path)?,
            };
            return Ok((Rejects { file, regular: false }, BTreeMap::new()));
        }
        let mut file = files::open(path)?;
        let (mut kept, mut kept_bytes) = (BTreeMap::new(), 0);
        if after > 0 {
            let mut entries = BufReader::new(&file);
            let mut line = Vec::new();
            while entries.read_until(b'\n', &mut line)? > 0 {
                let entry = serde_json::from_slice::<RejectEntry>(&line)
                    .ok()
                    .filter(|_| line.ends_with(b"\n"));
                let Some(entry) = entry.filter(|entry| entry.item.unwrap_or(entry.line) <= after) else {
                    break;
                };
                *kept.entry(entry.reason).or_default() += 1;
                kept_bytes += line.len() as u64;
                line.clear();
            }
        }
        file.set_len(kept_bytes)?;
        file.seek(SeekFrom::End(0))?;
        Ok((Rejects { file, regular: true }, kept))
    }

    /// Adds an entry and the record that was rejected.
    pub fn write(&mut self, entry: &Value, record: &[u8]) -> std::io::Result<()> {
        let mut line = format_entry_with_record(entry, record);
        line.push('\n');
        self.file.write_all(line.as_bytes())
    }

    /// Syncs the file of rejected records to disk.
    pub fn sync(&mut self) -> std::io::Result<()> {
        if self.regular {
            self.file.sync_data()
        } else {
            Ok(())
        }
    }
}

/// Adds the record to its entry as the last field. A valid JSON record is embedded unchanged. Other
/// text becomes a string, and anything that is not UTF-8 becomes Base64.
fn format_entry_with_record(entry: &Value, record: &[u8]) -> String {
    let entry = entry.to_string();
    let before = entry.strip_suffix('}').unwrap_or(&entry);
    match std::str::from_utf8(record) {
        // A record over several lines has to fit on one line of JSON Lines.
        Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => {
            let text = text.replace(['\n', '\r'], " ");
            format!("{before},\"input\":{text}}}")
        }
        Ok(text) => format!("{before},\"input\":{}}}", Value::from(text)),
        Err(_) => format!("{before},\"input_base64\":\"{}\"}}", STANDARD.encode(record)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use holdfast_formats::ErrorKind;

    use super::*;

    #[test]
    fn a_rejected_record_is_written_unchanged() {
        let entry = json!({ "line": 1 });
        // The order of fields and the digits of numbers must not change.
        let texts: [(&[u8], &str); 5] = [
            (
                br#"{"z": 1.50,  "a":"\u0041","a":2}"#,
                r#"{"line":1,"input":{"z": 1.50,  "a":"\u0041","a":2}}"#,
            ),
            (b"{\r\n\"a\": 1\n}", "{\"line\":1,\"input\":{  \"a\": 1 }}"),
            (b"{\"a\" \tb", r#"{"line":1,"input":"{\"a\" \tb"}"#),
            (b"a\xff", r#"{"line":1,"input_base64":"Yf8="}"#),
            (b"", r#"{"line":1,"input":""}"#),
        ];
        for (record, written) in texts {
            let found = format_entry_with_record(&entry, record);
            assert_eq!(found, written);
            assert_eq!(serde_json::from_str::<Value>(&found).unwrap()["line"], 1);
        }
    }

    #[test]
    fn a_resumed_import_lists_each_record_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rejects.jsonl");
        let list =
            "{\"line\":3,\"reason\":\"A\"}\n{\"line\":1,\"item\":4,\"reason\":\"A\"}\n{\"line\":8}\n{\"li";
        let reopened = |after| {
            std::fs::write(&path, list).unwrap();
            let (mut rejects, kept) = Rejects::open(&path, after).unwrap();
            rejects.write(&json!({ "line": 9 }), b"5").unwrap();
            rejects.sync().unwrap();
            let text = std::fs::read_to_string(&path).unwrap();
            (
                kept.values().sum::<u64>(),
                text.lines().count() as u64,
                text.ends_with("{\"line\":9,\"input\":5}\n"),
            )
        };
        assert_eq!(reopened(5), (2, 3, true));
        assert_eq!(reopened(3), (1, 2, true));
        assert_eq!(reopened(0), (0, 1, true), "a new import begins a new list");
    }

    #[test]
    fn only_a_list_of_rejected_records_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notes.txt");
        assert!(ensure_safe_to_overwrite(&path).is_ok(), "the file does not exist");
        let entry = json!({ "line": 1, "code": "NOT_FOUND", "reason": "R", "message": "m" });
        let entry = format_entry_with_record(&entry, b"{}");
        for list in ["", &entry, &format!("{entry}\n{entry}\n"), &entry[..30]] {
            std::fs::write(&path, list).unwrap();
            assert!(ensure_safe_to_overwrite(&path).is_ok(), "{list}");
        }
        for other in [
            "buy milk\n",
            "\n",
            "[1]",
            "{\"account_id\":\"ann\"}\n",
            "{\"line\":1}\n",
        ] {
            std::fs::write(&path, other).unwrap();
            let refused = ensure_safe_to_overwrite(&path).unwrap_err();
            assert_eq!(refused.kind, ErrorKind::Invalid, "{other}");
        }
    }

    #[test]
    fn a_pipe_is_written_to_directly() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pipe");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &path,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
            0,
        )
        .unwrap();
        let reader = std::thread::spawn({
            let path = path.clone();
            move || std::fs::read_to_string(path).unwrap()
        });
        let (mut rejects, _) = Rejects::open(&path, 7).unwrap();
        rejects.write(&json!({ "line": 9 }), b"5").unwrap();
        drop(rejects);
        assert_eq!(reader.join().unwrap(), "{\"line\":9,\"input\":5}\n");
    }
}
