//! The ledger of a cluster's erasures, outside the cluster.
//!
//! ```text
//! erasures-CLUSTER/FIRST-LAST-0-TIME   the entries FIRST to LAST, in the form of the archived log
//! erasures-CLUSTER/end.json            how far the ledger went when the leader last looked
//! ```
//!
//! The entries are copied from the state, so a gap in the archived log loses none. The leader
//! continues after `end.json`. If a deposed one has set that back, files overlap, which does no
//! harm.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_markers::planted;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_types::Millis;
use serde::{Deserialize, Serialize};

use crate::log_archive::{LOG, LogArchive, LogContent, LogFile};
use crate::{BackupError, Format, Key, Keys, Place};

pub(crate) const DIRECTORY: &str = "erasures-";
const END: &str = "end.json";
/// Maximum number of entries in a file.
const FILE_ENTRIES: usize = if cfg!(madsim) { 2 } else { 50_000 };

/// How far a ledger went at some time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct End {
    /// The clusters that this one was restored from.
    ancestors: Vec<String>,
    /// The files begin after this entry.
    inherited: u64,
    last: u64,
    /// The stamp of that entry. It differs in a cluster that was put back from copies.
    last_stamp: u64,
    /// The log clock.
    time_ms: u64,
}

/// The ledger of one cluster in one place.
#[derive(Clone)]
pub struct Ledger {
    place: Place,
    directory: String,
}

impl Ledger {
    /// The ledger of this cluster, which may not exist yet.
    pub fn new(place: &Place, cluster_id: &str) -> Self {
        Ledger {
            place: place.clone(),
            directory: format!("{DIRECTORY}{cluster_id}"),
        }
    }

    fn archive(&self) -> LogArchive {
        LogArchive::in_directory(&self.place, self.directory.clone())
    }

    /// Deletes the files with the first entry, so that a judge can see whether that is noticed.
    #[cfg(madsim)]
    pub async fn lose_first_entry(&self) -> Result<(), BackupError> {
        self.archive().delete(|file| file.first == 1).await
    }

    async fn end(&self) -> Result<Option<End>, BackupError> {
        let text = self.place.store.read(&self.directory, END, None).await?;
        let unreadable =
            |error| BackupError::LedgerGap(format!("{}/{END} cannot be read: {error}", self.directory));
        text.map(|text| serde_json::from_slice(&text).map_err(unreadable))
            .transpose()
    }

    /// The first entry that is recorded according to these stages, but no file has. It goes by
    /// names alone, because older files may have another key.
    ///
    /// # Errors
    /// If the place cannot be reached.
    pub async fn first_missing(&self, stages: &Stages) -> Result<Option<u64>, BackupError> {
        let mut next = stages.inherited + 1;
        for file in self.archive().files().await? {
            if file.first <= next {
                next = next.max(file.last + 1);
            }
        }
        Ok((next <= stages.recorded).then_some(next))
    }

    /// Adds the entries of this view that the ledger lacks. `log_clock` is the view's time. Returns
    /// the number of the last one.
    ///
    /// # Errors
    /// Also if the ledger has other entries under the same numbers.
    pub async fn continue_from(
        &self,
        view: &dyn View,
        log_clock: Millis,
        key: Option<&Key>,
    ) -> Result<u64, BackupError> {
        let unreadable =
            |error| BackupError::Erasures(format!("the ledger cannot be read from the state: {error}"));
        let stamp_of =
            |number| ledger::entry(view, number).map(|entry| entry.map_or(0, |entry| entry.stamp.0));
        let Stages {
            ancestors, inherited, ..
        } = ledger::stages(view).map_err(unreadable)?.value;
        let mut last = match self.end().await {
            Ok(Some(end)) if stamp_of(end.last).map_err(unreadable)? != end.last_stamp => {
                return Err(BackupError::Erasures(format!(
                    "{}/{} has an entry {} that this node lacks; if the cluster was put back from copies of its \
                     directories, erased people are back: make a new cluster with `holdfast recover`",
                    self.place.shown(),
                    self.directory,
                    end.last
                )));
            }
            Ok(Some(end)) => end.last,
            Ok(None) | Err(BackupError::LedgerGap(_)) => inherited,
            Err(error) => return Err(error),
        };
        loop {
            let entries = ledger::stored_after(view, last).take(FILE_ENTRIES);
            let entries: Vec<Bytes> = entries.collect::<Result<_, _>>().map_err(unreadable)?;
            let is_last = entries.len() < FILE_ENTRIES;
            if !entries.is_empty() {
                let (first, time) = (last + 1, log_clock);
                last += entries.len() as u64;
                let file = LogFile {
                    first,
                    last,
                    last_term: 0,
                    time,
                };
                let content = LogContent {
                    previous_term: 0,
                    state_digest: None,
                    entries,
                };
                self.archive()
                    .write(&file, &content, Format::Compressed, key)
                    .await?;
            }
            if is_last {
                break;
            }
        }
        let last_stamp = stamp_of(last).map_err(unreadable)?;
        let end = End {
            ancestors,
            inherited,
            last,
            last_stamp,
            time_ms: log_clock.0,
        };
        let text = serde_json::to_vec(&end).expect("it is valid JSON");
        self.place.store.write(&self.directory, END, text.into()).await?;
        Ok(last)
    }
}

/// Whose erasures count for a restored state.
#[derive(Debug, Clone, Default)]
pub struct Lineage {
    /// The cluster that had the state.
    pub cluster_id: String,
    /// For clusters that were restored from it: whether their erasures count. They do for its
    /// successor, but not for a copy in which someone has tried things out.
    pub descendants: BTreeMap<String, bool>,
}

/// The erasures that came after a state.
#[derive(Debug, Default)]
pub struct Later {
    /// In the order in which they happened.
    pub entries: Vec<Entry>,
    /// All erasures until this time are known. `None`: there is no ledger.
    pub known_until: Option<Millis>,
    /// What is missing or cannot be read.
    pub gaps: Vec<String>,
    /// Descendants with erasures, about which the [`Lineage`] says nothing.
    pub undecided: Vec<String>,
}

impl Later {
    /// Reads the ledgers in these places. The state has the entries up to `last`.
    ///
    /// # Errors
    /// If a place cannot be reached.
    pub async fn read(
        places: &[Place],
        lineage: &Lineage,
        last: u64,
        keys: &Keys,
    ) -> Result<Self, BackupError> {
        let mut ledgers: BTreeMap<String, Vec<(Ledger, End)>> = BTreeMap::new();
        let mut later = Later::default();
        for place in places {
            for cluster in place.named(DIRECTORY).await? {
                let (ledger, is_own) = (Ledger::new(place, &cluster), cluster == lineage.cluster_id);
                let end = match ledger.end().await {
                    Err(BackupError::LedgerGap(why)) => {
                        later.gaps.extend(is_own.then_some(why));
                        None
                    }
                    Ok(None) if is_own => {
                        let why = format!(
                            "the ledger of cluster {cluster} lacks {END}, and may lack its newest entries"
                        );
                        later.gaps.push(why);
                        None
                    }
                    other => other?,
                };
                let end = end.unwrap_or_default();
                if is_own || end.ancestors.contains(&lineage.cluster_id) {
                    ledgers.entry(cluster).or_default().push((ledger, end));
                }
            }
        }
        // Each cluster after its ancestors.
        let mut ledgers: Vec<_> = ledgers.into_iter().collect();
        ledgers.sort_by_key(|(cluster, found)| (*cluster != lineage.cluster_id, found[0].1.ancestors.len()));
        for (cluster, found) in ledgers {
            let inherited = found[0].1.inherited;
            match lineage.descendants.get(&cluster) {
                _ if cluster == lineage.cluster_id => later.add(&cluster, &found, last, keys).await?,
                Some(true) => later.add(&cluster, &found, inherited, keys).await?,
                None if found.iter().any(|(_, end)| end.last > inherited) => later.undecided.push(cluster),
                _ => {}
            }
        }
        Ok(later)
    }

    /// Adds the entries of one cluster after `last`.
    async fn add(
        &mut self,
        cluster: &str,
        ledgers: &[(Ledger, End)],
        mut last: u64,
        keys: &Keys,
    ) -> Result<(), BackupError> {
        let mut files = Vec::new();
        for (ledger, _) in ledgers {
            files.extend(
                ledger
                    .archive()
                    .files()
                    .await?
                    .into_iter()
                    .map(|file| (file, ledger)),
            );
        }
        files.sort_by_key(|(file, _)| file.clone());
        let (mut entries, mut unreadable) = (Vec::new(), None);
        let mut end = ledgers.iter().map(|(_, end)| end.last).max().unwrap_or(0);
        let mut lacks = |from: u64, to: u64, unreadable: Option<BackupError>| {
            if from <= to && !planted!("gap-in-the-ledger-ignored") {
                let why = unreadable.map_or_else(String::new, |error| format!(" ({error})"));
                self.gaps.push(format!(
                    "the ledger of cluster {cluster} lacks the entries {from} to {to}{why}"
                ));
            }
        };
        for (file, ledger) in files {
            end = end.max(file.last);
            if file.last <= last {
                continue;
            }
            let read = ledger.archive().read(file.clone(), keys).await;
            // Another file may have the same entries.
            match read.and_then(|content| decode(&file, &content)) {
                Err(error) if error.trouble().is_some() && !error.is_of_one_backup() => return Err(error),
                Err(error) => unreadable = Some(error),
                Ok(found) => {
                    lacks(last + 1, file.first - 1, unreadable.take());
                    entries.extend(found.into_iter().filter(|entry| entry.number > last));
                    last = file.last;
                }
            }
        }
        lacks(last + 1, end, unreadable);
        let times = ledgers.iter().map(|(_, end)| Millis(end.time_ms));
        let times = times.chain(entries.last().map(|entry: &Entry| entry.stamp.millis()));
        self.known_until = self.known_until.max(times.max().filter(|time| time.0 > 0));
        self.entries.extend(entries);
        Ok(())
    }
}

fn decode(file: &LogFile, content: &LogContent) -> Result<Vec<Entry>, BackupError> {
    let entries: Result<Vec<Entry>, _> = content.entries.iter().map(Entry::decode).collect();
    let entries = entries
        .ok()
        .filter(|all| all.iter().map(|entry| entry.number).eq(file.first..=file.last));
    entries.ok_or_else(|| {
        BackupError::Erasures(format!(
            "{} does not have the entries that its name says",
            file.name()
        ))
    })
}

/// The place has no state and no log entry from before this log index. The inner error says why
/// that is not known.
///
/// # Errors
/// If the place cannot be examined.
pub async fn oldest_copy(place: &Place, cluster_id: &str) -> Result<Result<u64, String>, BackupError> {
    let foreign = |what: &str| {
        Ok(Err(format!(
            "{what} is of another cluster, and may have the same people"
        )))
    };
    let mut oldest = u64::MAX;
    for backup in place.list().await? {
        match &backup.manifest {
            None => {
                return Ok(Err(format!(
                    "the backup {} is not complete or cannot be read",
                    backup.name
                )));
            }
            Some(manifest) if manifest.cluster_id != cluster_id => {
                return foreign(&format!("the backup {}", backup.name));
            }
            Some(manifest) => oldest = oldest.min(manifest.shard()?.log_index),
        }
    }
    for cluster in place.named(LOG).await? {
        match LogArchive::new(place, &cluster).files().await?.first() {
            Some(_) if cluster != cluster_id => return foreign(&format!("{LOG}{cluster}")),
            Some(first) => oldest = oldest.min(first.first.saturating_sub(1)),
            None => {}
        }
    }
    if place.keeps_versions() {
        return Ok(Err("the bucket keeps deleted files as old versions".into()));
    }
    Ok(Ok(oldest))
}
