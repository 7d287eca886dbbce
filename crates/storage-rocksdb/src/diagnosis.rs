//! Explains what is wrong with a store, in messages that name the file.
//!
//! RocksDB detects damage, but its messages are inconsistent: it reports a missing manifest as an
//! I/O error, and a missing table as corruption that quotes an I/O error. So the few files that
//! everything depends on are checked before RocksDB opens the store, and RocksDB's messages are
//! searched for the name of the damaged file.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_storage::engine::EngineError;
use holdfast_types::{Family, counted};
use rocksdb::{ErrorKind, LiveFile, properties};

use crate::errors::{
    DAMAGE_REMEDY, damage_error, damage_on_read_error, io_error, strip_repeated_text, with_remedy,
};
use crate::families::Db;

/// Whether `db` contains a store, as far as that is visible before RocksDB opens it.
///
/// If `synced_through` shows that data has been synced, a store must exist. Missing files then mean
/// damage.
pub(crate) fn store_exists(db: &Path, synced_through: u64) -> Result<bool, EngineError> {
    let current = db.join("CURRENT");
    let text = match fs::read(&current) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound && synced_through == 0 => return Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let missing = if db.exists() { &current } else { db };
            return Err(damage_error(missing, "is missing"));
        }
        Err(error) => return Err(io_error("reading", &current, &error)),
    };
    let manifest = std::str::from_utf8(&text)
        .ok()
        .and_then(|text| text.strip_suffix('\n'))
        .filter(|name| name.starts_with("MANIFEST-") && is_number(&name["MANIFEST-".len()..]));
    let Some(manifest) = manifest else {
        return Err(damage_error(&current, "does not name a manifest"));
    };
    let manifest = db.join(manifest);
    match fs::metadata(&manifest) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(damage_error(&manifest, "is missing")),
        Err(error) => Err(io_error("reading", &manifest, &error)),
    }
}

/// Converts RocksDB's error on opening an existing store into an [`EngineError`].
pub(crate) fn open_error(db: &Path, error: &rocksdb::Error) -> EngineError {
    let said = error.as_ref();
    let gone = is_missing_file_message(said);
    if error.kind() != ErrorKind::Corruption && !gone {
        return EngineError::Io {
            operation: "opening the store",
            message: with_remedy(format!(
                "{}: {}",
                damaged_path(db, said).display(),
                strip_repeated_text(said)
            )),
        };
    }
    let file = damaged_path(db, said);
    if gone {
        damage_error(&file, "is missing")
    } else {
        damage_error(
            &file,
            &format!("is damaged (RocksDB: {})", strip_repeated_text(said)),
        )
    }
}

/// Why a store was not opened.
pub(crate) struct OpenFailure {
    pub(crate) why: EngineError,
    /// The path of the missing table file, if that is why the store did not open.
    pub(crate) missing_table: Option<PathBuf>,
}

impl OpenFailure {
    /// Builds the failure from the error with which RocksDB refused to open the store.
    pub(crate) fn from_rocks_error(db: &Path, error: &rocksdb::Error) -> Self {
        let file = damaged_path(db, error.as_ref());
        OpenFailure {
            why: open_error(db, error),
            missing_table: (is_table(&file) && is_missing_file_message(error.as_ref())).then_some(file),
        }
    }
}

impl From<EngineError> for OpenFailure {
    fn from(why: EngineError) -> Self {
        OpenFailure {
            why,
            missing_table: None,
        }
    }
}

/// Checks that every table and every blob file exists and has the right length. RocksDB checks only
/// some of the tables when it opens a store, and finds out about the others when they are read.
pub(crate) fn check_live_files(path: &Path, db: &Db) -> Result<(), OpenFailure> {
    let files = || live_files(db).map_err(|error| OpenFailure::from_rocks_error(path, &error));
    for (name, length) in files()? {
        let file = path.join(&name);
        let found = match fs::metadata(&file) {
            Ok(found) => found.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // A compaction may have replaced the file since the listing.
                if !files()?.contains_key(&name) {
                    continue;
                }
                return Err(OpenFailure {
                    why: damage_on_read_error(&format!("{} is missing", file.display())),
                    missing_table: is_table(&file).then_some(file),
                });
            }
            Err(error) => return Err(io_error("reading", &file, &error).into()),
        };
        if found != length {
            let file = file.display();
            let found = counted(found, "byte", "bytes");
            let why = format!("{file} has {found}, not the {length} that were written");
            return Err(damage_on_read_error(&why).into());
        }
    }
    Ok(())
}

/// The tables and blob files in use, with their lengths.
pub(crate) fn live_files(db: &Db) -> Result<BTreeMap<String, u64>, rocksdb::Error> {
    let tables = db.live_files()?.into_iter();
    let name = |table: &LiveFile| table.name.trim_start_matches('/').to_owned();
    let mut files: BTreeMap<_, _> = tables.map(|table| (name(&table), table.size as u64)).collect();
    for family in Family::ALL {
        if let Some(handle) = db.cf_handle(family.name()) {
            let listing = db.property_value_cf(&handle, properties::SSTABLES)?;
            files.extend(blob_files(&listing.unwrap_or_default()));
        }
    }
    Ok(files)
}

/// The blob files in RocksDB's listing of a family's files, with their lengths. Each has a line
/// such as `blob_file_number: 12 total_blob_count: 3 total_blob_bytes: 4567 …`. There is no other
/// interface that names them.
fn blob_files(listing: &str) -> impl Iterator<Item = (String, u64)> {
    /// A blob file has a header of 30 bytes and a footer of 32.
    const BLOB_HEADER_AND_FOOTER_BYTES: u64 = 30 + 32;
    listing.lines().filter_map(|line| {
        let mut words = line.strip_prefix("blob_file_number: ")?.split(' ');
        let number: u64 = words.next()?.parse().ok()?;
        let bytes: u64 = words
            .skip_while(|word| *word != "total_blob_bytes:")
            .nth(1)?
            .parse()
            .ok()?;
        Some((format!("{number:06}.blob"), bytes + BLOB_HEADER_AND_FOOTER_BYTES))
    })
}

fn is_table(file: &Path) -> bool {
    file.extension().is_some_and(|is| is == "sst")
}

fn is_missing_file_message(said: &str) -> bool {
    said.contains("No such file") || said.contains("missing in")
}

/// The error for a write-ahead log that ends before the last sequence number that was synced.
pub(crate) fn truncated_wal_error(db: &Path, synced_through: u64, readable_through: u64) -> EngineError {
    EngineError::Damaged {
        message: format!(
            "the log in {} was durable up to sequence {synced_through}, but could be read only up to {readable_through}, so it \
             was truncated or damaged. None of it was used. {DAMAGE_REMEDY}",
            db.display(),
        ),
    }
}

/// The file that RocksDB's message is about, or the whole store if it names none.
fn damaged_path(db: &Path, said: &str) -> PathBuf {
    said.split(|c: char| c.is_whitespace() || ":;,#".contains(c))
        .filter_map(|word| word.rsplit('/').next())
        .find(|name| is_store_file(name))
        .map_or_else(|| db.to_owned(), |name| db.join(name))
}

fn is_store_file(name: &str) -> bool {
    let numbered = ["sst", "blob", "log"].iter().any(|extension| {
        name.strip_suffix(extension)
            .and_then(|rest| rest.strip_suffix('.'))
            .is_some_and(is_number)
    });
    let named = ["MANIFEST-", "OPTIONS-"]
        .iter()
        .any(|word| name.strip_prefix(word).is_some_and(is_number));
    numbered || named || name == "CURRENT"
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blob_files_are_found_in_rocksdbs_listing() {
        let listing = "--- level 0 --- version# 2 ---\n 11:1234[1 .. 9]['00' seq:1, type:1 .. '09' seq:9, type:1] blob_file:12\n\
                       --- blob files --- version# 2 ---\n\
                       blob_file_number: 12 total_blob_count: 3 total_blob_bytes: 4567 checksum_method:  checksum_value:  linked_ssts: \
                       { 11 } garbage_blob_count: 1 garbage_blob_bytes: 1500\n";
        let found: Vec<_> = blob_files(listing).collect();
        assert_eq!(found, [("000012.blob".to_owned(), 4567 + 62)]);
    }

    #[test]
    fn the_damaged_file_is_found_in_rocksdbs_message() {
        let db = Path::new("/data/db");
        for (said, file) in [
            (
                "Corruption: Can't access /000012.sst: IO error: No such file or directory",
                "/data/db/000012.sst",
            ),
            (
                "IO error: No such file or directory: While opening a file: /data/db/MANIFEST-000005: No such file or \
                 directory",
                "/data/db/MANIFEST-000005",
            ),
            (
                "Corruption: block checksum mismatch: stored = 1, computed = 2  in /x/000007.sst offset 0",
                "/data/db/000007.sst",
            ),
            ("Corruption: no idea", "/data/db"),
        ] {
            assert_eq!(damaged_path(db, said), Path::new(file), "{said}");
        }
    }
}
