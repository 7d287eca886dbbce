//! The archive of a cluster's log. With a backup and the entries after it, the state of any later
//! point in time can be restored.
//!
//! ```text
//! log-CLUSTER/FIRST-LAST-TERM-TIME   the entries FIRST to LAST
//! ```
//!
//! Every member of a cluster has the same committed entries. So files may overlap, and two nodes
//! may write at the same time. The end of the archive and its gaps can be found from the names
//! alone.
//!
//! If full backups are rare, an archive has millions of files. So frequent operations list only the
//! names after a known one.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_types::Millis;
use object_store::{ObjectMeta, PutPayload};
use serde::{Deserialize, Serialize};

use crate::format::{CONCURRENT_PARTS_MAX, FORMAT_VERSION_MAX, Format, UNCOMPRESSED_BYTES_MAX, compress};
use crate::key::{Key, Keys};
use crate::manifest::{Encryption, digest_text};
use crate::place::Place;
use crate::{BackupError, frames};

/// The directory of a cluster's log has this name, followed by the cluster's id.
pub(crate) const LOG_PREFIX: &str = "log-";
/// The entries of a file are compressed in parts of this size.
const COMPRESSION_BLOCK_BYTES: usize = 512 << 10;
/// The end of an archive is usually at most this many entries behind a node's log.
const ARCHIVE_LAG_ENTRIES_MAX: u64 = 1 << 18;
/// The name of the file in a backup's directory that holds its [`LogKeyCheckProgress`].
pub(crate) const KEY_CHECK_PROGRESS_FILE: &str = "rows-log-examined";
/// The header of a file ends within this many bytes.
const HEADER_BYTES_MAX: u64 = 4_096;
/// No write of a file takes this long, so an older partial file is abandoned.
const PARTIAL_FILE_AGE_MAX: Duration = Duration::from_secs(86_400);

/// A file of the archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogFile {
    /// Index of the first entry in the file.
    pub first: u64,
    /// Index of the last entry.
    pub last: u64,
    /// Raft term of the last entry.
    pub last_term: u64,
    /// When the last command in the file was proposed.
    pub time: Millis,
}

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogContent {
    /// The Raft term of the entry before the first one.
    pub previous_term: u64,
    /// The digest of the cluster's state after the last entry. `None` if the writer did not know
    /// it.
    pub state_digest: Option<[u8; 16]>,
    /// The entries in their stored form.
    pub entries: Vec<Bytes>,
}

/// The header of a file, which is never encrypted.
#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    previous_term: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state_digest: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encryption: Option<Encryption>,
    /// BLAKE3 of the rest of the file.
    blake3: String,
}

impl LogFile {
    /// The file's name. Names sort in the order of the first entries.
    pub fn name(&self) -> String {
        let LogFile {
            first,
            last,
            last_term,
            time,
        } = self;
        format!("{first:020}-{last:020}-{last_term}-{}", time.0)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.split('-').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();
        let file = LogFile {
            first: next()?,
            last: next()?,
            last_term: next()?,
            time: Millis(next()?),
        };
        (file.first <= file.last && file.name() == name).then_some(file)
    }
}

impl Header {
    /// The associated data that the cipher authenticates together with the file's entries.
    fn associated_data(&self, file: &LogFile) -> String {
        let digest = self.state_digest.as_deref().unwrap_or_default();
        format!("{}/{}/{digest}", file.name(), self.previous_term)
    }
}

/// Records up to which file the archived log after a backup is known to be encrypted with one key.
/// It is stored with the backup, so that a restarted node need not read the headers of all files
/// again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogKeyCheckProgress {
    /// The [fingerprint](Key::fingerprint) of the key. `None`: the files are not encrypted.
    pub key_fingerprint: Option<String>,
    /// The last log file that was checked.
    pub until: LogFile,
}

impl LogKeyCheckProgress {
    /// Reads the marker stored with this backup. `None`: it is missing or unreadable.
    pub async fn read(place: &Place, backup: &str) -> Option<Self> {
        let (text, _) = place
            .store
            .read_newest(backup, KEY_CHECK_PROGRESS_FILE)
            .await
            .ok()??;
        let (key_fingerprint, until): (_, String) = serde_json::from_slice(&text).ok()?;
        Some(LogKeyCheckProgress {
            key_fingerprint,
            until: LogFile::parse(&until)?,
        })
    }

    /// Stores this marker with a backup.
    pub async fn write(&self, place: &Place, backup: &str) -> Result<(), BackupError> {
        let text = serde_json::json!([self.key_fingerprint, self.until.name()]).to_string();
        place
            .store
            .rewrite(backup, KEY_CHECK_PROGRESS_FILE, text.into())
            .await
    }
}

/// The archived log of one cluster.
#[derive(Clone)]
pub struct LogArchive {
    place: Place,
    directory: String,
}

impl LogArchive {
    /// The archive of this cluster, which may not exist yet.
    pub fn new(place: &Place, cluster_id: &str) -> Self {
        Self::in_directory(place, format!("{LOG_PREFIX}{cluster_id}"))
    }

    /// An archive of other numbered entries, such as a ledger's, in the same file format.
    pub(crate) fn in_directory(place: &Place, directory: String) -> Self {
        let place = place.clone();
        LogArchive { place, directory }
    }

    /// The backup location, as the user wrote it.
    pub(crate) fn location(&self) -> &str {
        self.place.shown()
    }

    /// All files, in the order of their first entries.
    pub async fn files(&self) -> Result<Vec<LogFile>, BackupError> {
        self.list(None, |_| true).await
    }

    /// The files that sort after this one, in order.
    pub async fn files_after(&self, file: &LogFile) -> Result<Vec<LogFile>, BackupError> {
        self.list(Some(&file.name()), |_| true).await
    }

    async fn list(
        &self,
        after: Option<&str>,
        is_wanted: impl Fn(&LogFile) -> bool,
    ) -> Result<Vec<LogFile>, BackupError> {
        let pick = |file: &ObjectMeta| LogFile::parse(file.location.filename()?).filter(&is_wanted);
        let mut files = self.place.store.list(&self.directory, after, pick).await?;
        files.sort_unstable();
        Ok(files)
    }

    /// The file with the newest log entry. `known` is the previous result of this method. If it is
    /// `None`, the search begins shortly before `applied`, the caller's last log index.
    pub async fn newest(
        &self,
        known: Option<&LogFile>,
        applied: u64,
    ) -> Result<Option<LogFile>, BackupError> {
        let near = applied
            .checked_sub(ARCHIVE_LAG_ENTRIES_MAX)
            .map(|first| format!("{first:020}"));
        let after = known.map(LogFile::name).or(near);
        let mut found = self.list(after.as_deref(), |_| true).await?;
        found.extend(known.cloned());
        if found.is_empty() && after.is_some() {
            found = self.files().await?;
        }
        Ok(found.into_iter().max_by_key(|file| file.last))
    }

    /// Stores a file, encrypted if there is a key.
    pub async fn write(
        &self,
        file: &LogFile,
        content: &LogContent,
        key: Option<&Key>,
    ) -> Result<(), BackupError> {
        let entries = self.encode_entries(content.entries.clone()).await?;
        let mut header = Header {
            format: FORMAT_VERSION_MAX,
            previous_term: content.previous_term,
            state_digest: content.state_digest.map(digest_text),
            encryption: key.map(Encryption::new),
            blake3: String::new(),
        };
        let cipher = key.zip(header.encryption.as_ref());
        let cipher = cipher.map(|(key, encryption)| key.cipher(encryption, header.associated_data(file)));
        let seal = move || {
            let mut entries = entries;
            if let Some(cipher) = cipher {
                cipher.encrypt(0, 0, &mut entries);
            }
            (blake3::hash(&entries), entries)
        };
        let (hash, entries) = self.place.workers.run(seal).await;
        header.blake3 = hex::encode(hash.as_bytes());
        let mut begin = Vec::new();
        let header = serde_json::to_vec(&header).expect("a header is valid JSON");
        frames::push_part(&mut begin, &header);
        let content: PutPayload = [Bytes::from(begin), Bytes::from(entries)].into_iter().collect();
        self.place
            .store
            .write(&self.directory, &file.name(), content)
            .await
    }

    /// Encodes the entries, each preceded by its length. The result is split into parts, which
    /// are compressed and preceded by their lengths in turn.
    async fn encode_entries(&self, entries: Vec<Bytes>) -> Result<Vec<u8>, BackupError> {
        let workers = &self.place.workers;
        let plain = workers.run(move || frames::join_parts(&entries)).await;
        if plain.len() as u64 > UNCOMPRESSED_BYTES_MAX {
            let what = format!("{} bytes of entries are too many for one file", plain.len());
            return Err(BackupError::Invalid(what));
        }
        let plain = Bytes::from(plain);
        let parts: Vec<Bytes> = plain
            .chunks(COMPRESSION_BLOCK_BYTES)
            .map(|part| plain.slice_ref(part))
            .collect();
        let parts = stream::iter(parts).map(move |part| workers.run(move || compress(&part)));
        let parts: Vec<Bytes> = parts.buffered(CONCURRENT_PARTS_MAX).boxed().collect().await;
        Ok(frames::join_parts(&parts))
    }

    /// Reads a file.
    ///
    /// # Errors
    /// Also if the file is encrypted and its key is missing, or if there are keys and it is not.
    pub async fn read(&self, file: LogFile, keys: &Keys) -> Result<LogContent, BackupError> {
        let content = self.place.store.read(&self.directory, &file.name(), None).await?;
        let content = content.ok_or_else(|| self.damage_error(&file, "it is missing"))?;
        let (archive, keys) = (self.clone(), keys.clone());
        let open = move || archive.decode_file(&file, content, &keys);
        self.place.workers.run(open).await
    }

    fn decode_file(&self, file: &LogFile, mut rest: Bytes, keys: &Keys) -> Result<LogContent, BackupError> {
        let header = self.split_header(file, &mut rest)?;
        if hex::encode(blake3::hash(&rest).as_bytes()) != header.blake3 {
            return Err(self.damage_error(file, "its content has changed"));
        }
        let decryptor = keys.decryptor(
            self.describe_file(file),
            header.encryption.as_ref(),
            &header.associated_data(file),
        )?;
        let cut_off = || self.damage_error(file, "an entry is cut off");
        let mut entries = frames::split_parts(decryptor.decrypt(0, 0, rest)?).ok_or_else(cut_off)?;
        let format = Format::from_number(header.format);
        if format != Format::Plain {
            let plain = format
                .decompress(&entries)
                .map_err(|why| self.damage_error(file, &why))?;
            entries = frames::split_parts(plain).ok_or_else(cut_off)?;
        }
        let digest = header.state_digest.as_deref();
        let digest = digest.map(|digest| u128::from_str_radix(digest, 16).map(u128::to_be_bytes));
        Ok(LogContent {
            previous_term: header.previous_term,
            state_digest: digest
                .transpose()
                .map_err(|_| self.damage_error(file, "its digest cannot be read"))?,
            entries,
        })
    }

    /// How a file is encrypted. `None` if it is not. Only its header is read.
    pub async fn encryption(&self, file: &LogFile) -> Result<Option<Encryption>, BackupError> {
        let name = file.name();
        let store = &self.place.store;
        let start = store.read(&self.directory, &name, Some(HEADER_BYTES_MAX));
        let mut start = start
            .await?
            .ok_or_else(|| self.damage_error(file, "it is missing"))?;
        Ok(self.split_header(file, &mut start)?.encryption)
    }

    /// Fails if the header of a file shows that these keys cannot read it. Other damage is left to
    /// the reader of the file.
    pub async fn require_key(&self, file: &LogFile, keys: &Keys) -> Result<(), BackupError> {
        match self.encryption(file).await {
            Ok(encryption) => keys
                .decryptor(self.describe_file(file), encryption.as_ref(), "")
                .map(drop),
            Err(error) if error.is_outage() => Err(error),
            Err(_) => Ok(()),
        }
    }

    fn describe_file(&self, file: &LogFile) -> String {
        let whole = match &self.directory {
            name if name.starts_with(LOG_PREFIX) => "archived log",
            name if name.starts_with(crate::ledger::LEDGER_DIRECTORY_PREFIX) => "ledger of erasures",
            name => name,
        };
        format!("the {whole} from entry {} on", file.first)
    }

    /// Gives the owner of the backup folder access to the files that another user has written.
    pub async fn grant_folder_owner_access(&self) -> Result<(), BackupError> {
        self.place.store.grant_folder_owner_access(&self.directory).await
    }

    /// Deletes the files that are no longer needed.
    pub(crate) async fn delete(&self, is_expired: impl Fn(&LogFile) -> bool) -> Result<(), BackupError> {
        let store = &self.place.store;
        store
            .delete_stale_partial_files(&self.directory, PARTIAL_FILE_AGE_MAX)
            .await?;
        let expired = self.list(None, is_expired).await?;
        let names: Vec<String> = expired.iter().map(LogFile::name).collect();
        self.place.delete_files(&self.directory, &names).await
    }

    /// Splits the header off the content of a file, and decodes it.
    fn split_header(&self, file: &LogFile, content: &mut Bytes) -> Result<Header, BackupError> {
        let text = frames::take_part(content).ok_or_else(|| self.damage_error(file, "it is cut off"))?;
        let damaged = |error: serde_json::Error| self.damage_error(file, &error.to_string());
        // A newer format may have other fields, so read only the format's number first.
        let value: serde_json::Value = serde_json::from_slice(&text).map_err(damaged)?;
        match value["format"].as_u64() {
            Some(found) if found > u64::from(FORMAT_VERSION_MAX) => Err(BackupError::NewerFormat {
                name: format!("{}/{}", self.directory, file.name()),
                found,
                known: FORMAT_VERSION_MAX,
            }),
            _ => serde_json::from_value(value).map_err(damaged),
        }
    }

    fn damage_error(&self, file: &LogFile, what: &str) -> BackupError {
        BackupError::DamagedLog {
            file: format!("{}/{}", self.directory, file.name()),
            what: what.to_owned(),
        }
    }
}

/// The archived entries that follow a backup, up to the first gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContiguousLogSuffix {
    /// The log files that continue the backup, in order.
    pub files: Vec<LogFile>,
    /// The first and the last entry of the gap. `None` if the archive ends without one.
    pub gap: Option<(u64, u64)>,
}

impl ContiguousLogSuffix {
    /// Selects the files that continue after the entry `index`. `files` are all files, in order.
    pub fn after(index: u64, files: &[LogFile]) -> Self {
        let mut files = files.iter().peekable();
        let mut found: Vec<LogFile> = Vec::new();
        let mut next = index + 1;
        loop {
            let mut furthest: Option<&LogFile> = None;
            while let Some(file) = files.next_if(|file| file.first <= next) {
                if file.last >= furthest.map_or(next, |furthest| furthest.last + 1) {
                    furthest = Some(file);
                }
            }
            let Some(furthest) = furthest else { break };
            next = furthest.last + 1;
            found.push(furthest.clone());
        }
        ContiguousLogSuffix {
            files: found,
            gap: files.peek().map(|later| (next, later.first - 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(first: u64, last: u64) -> LogFile {
        LogFile {
            first,
            last,
            last_term: 3,
            time: Millis(1_700_000_000_000),
        }
    }

    #[test]
    fn a_name_says_which_entries_a_file_has() {
        let name = "00000000000000000041-00000000000000000100-3-1700000000000";
        assert_eq!(file(41, 100).name(), name);
        assert_eq!(LogFile::parse(name), Some(file(41, 100)));
        let short = "41-100-3-1700000000000";
        for other in ["", "begun", short, &name[1..], &format!("{name}-1")] {
            assert_eq!(LogFile::parse(other), None, "{other}");
        }
    }

    #[test]
    fn files_continue_a_backup_until_the_first_gap() {
        let all = [file(1, 9), file(4, 12), file(10, 11), file(13, 20), file(30, 40)];
        for (after, found, gap) in [
            (0, vec![0, 1, 3], Some((21, 29))),
            (9, vec![1, 3], Some((21, 29))),
            (12, vec![3], Some((21, 29))),
            (20, vec![], Some((21, 29))),
            (25, vec![], Some((26, 29))),
            (30, vec![4], None),
            (40, vec![], None),
            (50, vec![], None),
        ] {
            let continuation = ContiguousLogSuffix::after(after, &all);
            let expected: Vec<LogFile> = found.into_iter().map(|at: usize| all[at].clone()).collect();
            assert_eq!((continuation.files, continuation.gap), (expected, gap), "{after}");
        }
    }
}
