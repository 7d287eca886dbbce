//! Finds the entries that a restored state lacks.
//!
//! Restores make a family of clusters with the same people, and each has its own ledger. That of
//! the state's cluster always counts. Any other may be that of its successor or of a test, which
//! only the operator knows. So it needs a decision if it has entries that the state has not seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_markers::planted;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_storage::schema::realm;
use holdfast_types::{Erasure, Millis, Stamp};

use super::{DIRECTORY, END, End, History, Ledger, has, origin, stamp_of, unreadable};
use crate::log_archive::LogFile;
use crate::{BackupError, Keys, Place};

/// Whose erasures count for a restored state.
#[derive(Debug, Clone, Default)]
pub struct Lineage {
    /// The cluster that had the state.
    pub cluster_id: String,
    /// For clusters that are related to it by restores: whether their erasures count. They do for
    /// one that has served people, but not for a copy in which someone has tried things out.
    pub relatives: BTreeMap<String, bool>,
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
    /// Relatives with erasures, about which the [`Lineage`] says nothing.
    pub undecided: Vec<String>,
    /// Clusters in the [`Lineage`] about which there is nothing to decide.
    unrelated: Vec<String>,
    /// Whether entries are missing only because their file is not encrypted.
    has_unencrypted: bool,
    /// By cluster, the last entry that the state or `entries` has.
    pub(crate) repeated: BTreeMap<String, u64>,
    /// The relatives whose erasures do not count.
    pub(crate) left_out: Vec<String>,
    /// What earlier restores have repeated, if a relative has new entries. It shows which accounts
    /// are merged there.
    pub(crate) earlier: Vec<(Entry, Arc<History>)>,
    /// The history of the state.
    pub(crate) own: Arc<History>,
    /// That of each entry from another one.
    histories: BTreeMap<(Stamp, u64), Arc<History>>,
}

/// Why a restore must not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// The [`Lineage`] names this cluster in vain.
    #[error("no place has a ledger that shows cluster {0} to be a relative of the restored one")]
    Unrelated(String),
    /// There are keys, so files that are not encrypted were not read.
    #[error("the ledger of erasures is not encrypted, so the key does not prove where it comes from")]
    Unencrypted,
    /// Entries are missing.
    #[error("some erasures cannot be repeated, so erased people might come back: {0}")]
    Gaps(String),
    /// The [`Lineage`] must say whether this cluster counts.
    #[error(
        "cluster {0} is related to this one by a restore, and has erased people since, or changed deletions or holds"
    )]
    Undecided(String),
}

impl Later {
    /// Reads from the ledgers in these places what the state in this view lacks.
    ///
    /// # Errors
    /// If a place cannot be reached, or the state cannot be read.
    pub async fn read(
        places: &[Place],
        lineage: &Lineage,
        view: &dyn View,
        keys: &Keys,
    ) -> Result<Self, BackupError> {
        let (stages, origin) = (ledger::stages(view).map_err(unreadable)?.value, origin(view)?);
        let left_out = lineage.relatives.iter().filter(|(_, counts)| !**counts);
        let mut later = Later {
            repeated: stages.repeated.clone(),
            left_out: left_out.map(|(cluster, _)| cluster.clone()).collect(),
            own: History::of_state(&lineage.cluster_id, &stages),
            ..Later::default()
        };
        let reading = Reading {
            lineage,
            view,
            stages,
            origin,
            keys,
        };
        let (mut found, lost) = reading.find(places).await?;
        let own = found.remove(&lineage.cluster_id).unwrap_or_default();
        later.add(&lineage.cluster_id, reading.own(&own, &found).await?);
        let mut unused = lineage.relatives.clone();
        unused.retain(|cluster, counts| !(*counts && *cluster == lineage.cluster_id));
        for cluster in lost.iter().filter(|one| **one != lineage.cluster_id) {
            found.remove(cluster);
            if unused.remove(cluster) != Some(false) {
                later.gaps.push(format!(
                    "cluster {cluster} has used the place and may be a relative, but its ledger was not found"
                ));
            }
        }
        for (cluster, copies) in &found {
            unused.remove(cluster);
            let counts = lineage.relatives.get(cluster).copied();
            if counts == Some(false) {
                continue;
            }
            let Some(mut read) = reading.relative(cluster, copies).await? else {
                later.unrelated.extend(counts.map(|_| cluster.clone()));
                continue;
            };
            let end = copies.ends.first().cloned().unwrap_or_default();
            for source in reading.missing_sources(&end, &found) {
                unused.remove(source);
                if !later.left_out.contains(source) {
                    read.gaps.push(format!(
                        "cluster {cluster} may have taken over the erasures of cluster {source}, whose ledger was not found \
                         or is outdated"
                    ));
                }
            }
            if counts.is_some() {
                read.history = Some(History::of_ledger(cluster, &end));
                later.add(cluster, read);
            } else if read.gaps.is_empty() && read.entries.iter().all(|one| one.erasure == Erasure::Replaced)
            {
                // It may still run, so the new cluster watches its ledger.
                later.repeated.insert(cluster.clone(), read.last);
            } else {
                later.undecided.push(cluster.clone());
            }
        }
        later.unrelated.extend(unused.into_keys());
        later.entries.sort_by_key(|entry| entry.stamp);
        later.recall(&reading, &found).await?;
        Ok(later)
    }

    /// Reads [`Later::earlier`].
    async fn recall(
        &mut self,
        reading: &Reading<'_>,
        found: &BTreeMap<String, Copies>,
    ) -> Result<(), BackupError> {
        if self.histories.is_empty() {
            return Ok(());
        }
        for (cluster, copies) in found {
            let (Some(repeated), Some(end)) = (reading.stages.repeated.get(cluster), copies.ends.first())
            else {
                continue;
            };
            let history = History::of_ledger(cluster, end);
            let shared = self.own.shared_with(&history).max(end.inherited);
            if shared >= *repeated || self.left_out.contains(cluster) {
                continue;
            }
            let mut read = reading.after(cluster, copies, shared).await?;
            read.gaps.retain(|gap| !self.gaps.contains(gap));
            self.gaps.extend(read.gaps);
            self.has_unencrypted |= read.has_unencrypted;
            for entry in read.entries.into_iter().filter(|entry| entry.number <= *repeated) {
                self.earlier.push((entry, history.clone()));
            }
        }
        Ok(())
    }

    /// The first reason why a restore must not go on. `accepts_gaps` is the operator's decision.
    pub fn doubt(&self, accepts_gaps: bool) -> Option<Doubt> {
        if let Some(cluster) = self.unrelated.first() {
            Some(Doubt::Unrelated(cluster.clone()))
        } else if self.has_unencrypted {
            Some(Doubt::Unencrypted)
        } else if !self.gaps.is_empty() && !accepts_gaps {
            Some(Doubt::Gaps(self.gaps.join("; ")))
        } else {
            self.undecided.first().cloned().map(Doubt::Undecided)
        }
    }

    /// The history in which an entry was written.
    pub(crate) fn history_of(&self, entry: &Entry) -> &Arc<History> {
        self.histories
            .get(&(entry.stamp, entry.number))
            .unwrap_or(&self.own)
    }

    fn add(&mut self, cluster: &str, read: Read) {
        if let Some(history) = &read.history {
            let keys = read.entries.iter().map(|entry| (entry.stamp, entry.number));
            self.histories.extend(keys.map(|key| (key, history.clone())));
        }
        self.entries.extend(read.entries);
        self.gaps.extend(read.gaps);
        self.has_unencrypted |= read.has_unencrypted;
        self.known_until = self.known_until.max(read.known_until);
        self.repeated.insert(cluster.to_owned(), read.last);
    }
}

/// What all places have of one cluster's ledger.
#[derive(Default)]
struct Copies {
    ends: Vec<End>,
    /// Sorted.
    files: Vec<(LogFile, Ledger)>,
    /// Why entries may be missing that neither a name nor an end shows.
    gaps: Vec<String>,
}

impl Copies {
    fn last(&self) -> u64 {
        let ends = self.ends.iter().map(|end| end.last);
        ends.chain(self.files.iter().map(|(file, _)| file.last))
            .max()
            .unwrap_or(0)
    }
}

/// What was read of one cluster's ledger.
#[derive(Default)]
struct Read {
    entries: Vec<Entry>,
    /// `None`: the entries continue the history of the state.
    history: Option<Arc<History>>,
    /// The number up to which the ledger goes.
    last: u64,
    known_until: Option<Millis>,
    gaps: Vec<String>,
    has_unencrypted: bool,
}

impl Read {
    fn lacks(&mut self, cluster: &str, from: u64, to: u64, cause: Option<BackupError>) {
        if from <= to && !planted!("gap-in-the-ledger-ignored") {
            self.has_unencrypted |= matches!(cause, Some(BackupError::Unencrypted(_)));
            let why = cause.map_or_else(String::new, |error| format!(" ({error})"));
            self.gaps.push(format!(
                "the ledger of cluster {cluster} lacks the entries {from} to {to}{why}"
            ));
        }
    }
}

struct Reading<'r> {
    lineage: &'r Lineage,
    view: &'r dyn View,
    stages: Stages,
    origin: Option<String>,
    keys: &'r Keys,
}

impl Reading<'_> {
    /// Whether this is the state's cluster, or one of its ancestors.
    fn is_of_line(&self, cluster: &String) -> bool {
        *cluster == self.lineage.cluster_id || self.stages.ancestors.contains(cluster)
    }

    fn is_related(&self, cluster: &String, end: &End) -> bool {
        let shares_origin = end.origin.is_some() && end.origin == self.origin;
        let shares_ancestor = end
            .ancestors
            .iter()
            .chain([cluster])
            .any(|one| self.is_of_line(one));
        shares_origin || (shares_ancestor && !end.has_other_origin(self.origin.as_ref()))
    }

    /// The clusters from which a relative has inherited entries that neither the state nor `found`
    /// has. Its own ledger does not have them.
    fn missing_sources<'e>(&self, end: &'e End, found: &BTreeMap<String, Copies>) -> BTreeSet<&'e String> {
        let mut missing = BTreeSet::from_iter(&end.ancestors);
        missing.retain(|one| !self.is_of_line(one) && !found.contains_key(*one));
        for (source, last) in &end.repeated {
            let is_enough = |copies: &Copies| copies.last() >= *last;
            let known = self.stages.repeated.get(source).copied().unwrap_or(0);
            if *source != self.lineage.cluster_id
                && known < *last
                && !found.get(source).is_some_and(is_enough)
            {
                missing.insert(source);
            }
        }
        missing
    }

    /// The gaps that a relative shows in the ledgers of other relatives that were put back.
    async fn lost_forks(
        &self,
        relative: &str,
        found: &BTreeMap<String, Copies>,
    ) -> Result<Vec<String>, BackupError> {
        let mut gaps = Vec::new();
        let Some(end) = found.get(relative).and_then(|copies| copies.ends.first()) else {
            return Ok(gaps);
        };
        // It was a test, or an earlier restore has judged it.
        if self.lineage.relatives.get(relative) == Some(&false) || self.stages.repeated.contains_key(relative)
        {
            return Ok(gaps);
        }
        for (source, &stamp) in &end.fork_stamps {
            let (Some(&number), Some(copies)) = (end.forks.get(source), found.get(source)) else {
                continue;
            };
            if self.lineage.relatives.get(source) == Some(&false)
                || copies.ends.iter().all(|end| number <= end.inherited)
                || stamp_of(self.view, number)? == stamp
            {
                continue;
            }
            let read = self.after(source, copies, number - 1).await?;
            let differs = |entry: &Entry| entry.number == number && entry.stamp.0 != stamp;
            if number > copies.last() || read.entries.iter().any(differs) {
                gaps.push(format!(
                    "cluster {relative} has taken over erasures that the ledger of cluster {source} lacks"
                ));
            }
        }
        Ok(gaps)
    }

    /// The ledgers by cluster, without those that are known to be about other people. Also the
    /// clusters that have reserved a place, but have no ledger in any.
    async fn find(
        &self,
        places: &[Place],
    ) -> Result<(BTreeMap<String, Copies>, BTreeSet<String>), BackupError> {
        let mut found: BTreeMap<String, Copies> = BTreeMap::new();
        let mut lost = BTreeSet::new();
        for place in places {
            lost.extend(place.founded().await?);
        }
        for place in places {
            for cluster in place.named(DIRECTORY).await? {
                let ledger = Ledger::new(place, &cluster);
                let end = match ledger.end().await {
                    Ok(Some(end)) if self.is_related(&cluster, &end) => Ok(end),
                    Ok(Some(_)) => {
                        lost.remove(&cluster);
                        continue;
                    }
                    Ok(None) => Err(format!(
                        "the ledger of cluster {cluster} lacks {END}, and may lack its newest entries"
                    )),
                    Err(BackupError::LedgerGap(why)) => Err(why),
                    Err(error) => return Err(error),
                };
                let files = ledger.archive().files().await?;
                if end.is_ok() || !files.is_empty() {
                    lost.remove(&cluster);
                }
                let copies = found.entry(cluster).or_default();
                copies
                    .files
                    .extend(files.into_iter().map(|file| (file, ledger.clone())));
                copies.files.sort_by_key(|(file, _)| file.clone());
                match end {
                    Ok(end) => copies.ends.push(end),
                    Err(why) => copies.gaps.push(why),
                }
            }
        }
        Ok((found, lost))
    }

    /// Reads the ledger of the state's own cluster. Its relatives show how long it must be.
    async fn own(&self, copies: &Copies, relatives: &BTreeMap<String, Copies>) -> Result<Read, BackupError> {
        let (cluster, last) = (
            &self.lineage.cluster_id,
            ledger::last(self.view).map_err(unreadable)?,
        );
        // A cluster that was put back from copies has used numbers again, but has recorded none.
        let certain = self.stages.recorded.max(self.stages.inherited).min(last);
        let mut read = self.after(cluster, copies, certain).await?;
        let mut has_forked = false;
        for end in copies.ends.iter().filter(|end| end.last <= last) {
            has_forked |= stamp_of(self.view, end.last)? != end.last_stamp;
        }
        for entry in std::mem::take(&mut read.entries) {
            if entry.number > last || !has(self.view, &entry)? {
                has_forked |= entry.number <= last;
                read.entries.push(entry);
            }
        }
        if has_forked {
            read.history = Some(History::of_state(cluster, &self.stages).forked_after(certain));
        } else {
            // The ledger need not have what the state has.
            if !read.gaps.is_empty() {
                read = self.after(cluster, copies, last).await?;
            }
            read.last = read.last.max(last);
        }
        let recorded = self.stages.recorded;
        if copies.ends.is_empty() && copies.gaps.is_empty() {
            if self.stages.is_kept || recorded > 0 {
                read.gaps
                    .push(format!("cluster {cluster} kept a ledger, but no place has it"));
            }
        } else if copies.last() < recorded {
            read.gaps.push(format!(
                "the ledger of cluster {cluster} is an outdated copy: it ends at entry {}, but has had {recorded}",
                copies.last()
            ));
        }
        for (relative, of_relative) in relatives {
            read.gaps.extend(self.lost_forks(relative, relatives).await?);
            let fork = |end: &End| Some((*end.forks.get(cluster)?, *end.fork_stamps.get(cluster)?));
            if let Some((number, stamp)) = of_relative.ends.iter().find_map(fork)
                && self.lineage.relatives.get(relative) != Some(&false)
                && stamp_of(self.view, number)? != stamp
                && !read.entries.iter().any(|entry| entry.stamp.0 == stamp)
            {
                read.gaps.push(format!(
                    "cluster {relative} has taken over erasures that the ledger of cluster {cluster} lacks"
                ));
            }
            // Even a test shows how far this cluster's own entries went.
            let inherited = of_relative
                .ends
                .iter()
                .filter_map(|end| end.repeated.get(cluster));
            if let Some(inherited) = inherited.max().filter(|number| **number > read.last) {
                read.gaps.push(format!(
                    "the ledger of cluster {cluster} lacks the entries {} to {inherited}, which cluster {relative} has \
                     taken over",
                    read.last + 1
                ));
            }
        }
        Ok(read)
    }

    /// Reads the ledger of another cluster. `None`: it turns out to be about other people.
    async fn relative(&self, cluster: &String, copies: &Copies) -> Result<Option<Read>, BackupError> {
        if let Some(repeated) = self.stages.repeated.get(cluster) {
            return self.after(cluster, copies, *repeated).await.map(Some);
        }
        let first_file = copies.files.first().map(|(file, _)| file.first.saturating_sub(1));
        let inherited = copies
            .ends
            .first()
            .map(|end| end.inherited)
            .or(first_file)
            .unwrap_or(0);
        if self.is_of_line(cluster) {
            // Release 0.3.0 has restored the state. It gave each repeated entry its original time.
            let until = Stamp(stamp_of(self.view, self.stages.inherited)?).millis();
            let ends = copies
                .ends
                .iter()
                .map(|end| (end.last, Stamp(end.last_stamp).millis()));
            let files = copies.files.iter().map(|(file, _)| (file.last, file.time));
            let seen = ends.chain(files).filter(|(_, time)| *time <= until).max();
            let mut read = self
                .after(cluster, copies, seen.map_or(inherited, |(last, _)| last))
                .await?;
            read.entries.retain(|entry| entry.stamp.millis() > until);
            return Ok(Some(read));
        }
        let read = self.after(cluster, copies, inherited).await?;
        // Without its end, only the entries show whose people a ledger is about.
        if copies.ends.is_empty() && read.gaps == copies.gaps {
            let realms: Vec<_> = realm::all(self.view)
                .collect::<Result<_, _>>()
                .map_err(unreadable)?;
            let is_ours = |entry: &Entry| realms.iter().any(|realm| entry.is_of(&realm.value));
            return Ok(read.entries.iter().any(is_ours).then_some(read));
        }
        Ok(Some(read))
    }

    /// Reads the entries after this number.
    async fn after(&self, cluster: &str, copies: &Copies, mut last: u64) -> Result<Read, BackupError> {
        let mut read = Read {
            last: copies.last().max(last),
            gaps: copies.gaps.clone(),
            ..Read::default()
        };
        let mut cause = None;
        for (file, ledger) in &copies.files {
            if file.last <= last {
                continue;
            }
            match ledger.read(file, self.keys).await {
                Err(error) if error.trouble().is_some() && !error.is_of_one_backup() => return Err(error),
                Err(_) if matches!(cause, Some(BackupError::Unencrypted(_))) => {}
                // Another file may have the same entries.
                Err(error) => cause = Some(error),
                Ok(found) => {
                    read.lacks(cluster, last + 1, file.first - 1, cause.take());
                    read.entries
                        .extend(found.into_iter().filter(|entry| entry.number > last));
                    last = file.last;
                }
            }
        }
        read.lacks(cluster, last + 1, read.last, cause);
        let times = copies.ends.iter().map(|end| Millis(end.time_ms));
        read.known_until = times
            .chain(read.entries.last().map(|entry| entry.stamp.millis()))
            .max();
        Ok(read)
    }
}
