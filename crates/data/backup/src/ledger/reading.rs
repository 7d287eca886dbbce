//! Finds the ledgers of a family, and reads from each what a state lacks. These are the rules for
//! clusters that ran side by side, or were put back from copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_markers::planted;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_storage::schema::realm;
use holdfast_types::{Erasure, Millis, Stamp};

use super::{DIRECTORY, END, End, History, Known, Ledger, Lineage, has, stamp_of, unreadable};
use crate::log_archive::LogFile;
use crate::{BackupError, Keys, Place};

/// What all places have of one cluster's ledger.
#[derive(Default)]
pub(super) struct Copies {
    pub(super) ends: Vec<End>,
    /// Sorted.
    pub(super) files: Vec<(LogFile, Ledger)>,
    /// Why entries may be missing that neither a name nor an end shows.
    pub(super) gaps: Vec<String>,
}

impl Copies {
    fn last(&self) -> u64 {
        let ends = self.ends.iter().map(|end| end.last);
        ends.chain(self.files.iter().map(|(file, _)| file.last))
            .max()
            .unwrap_or(0)
    }

    /// A state of this time has no later entry. A file has all entries until its time.
    fn last_until(&self, time: Millis) -> u64 {
        let files = || self.files.iter().map(|(file, _)| file);
        let Some(next) = files().map(|file| file.time).filter(|one| *one > time).min() else {
            return self.last();
        };
        files()
            .filter(|file| file.time <= next)
            .map(|file| file.last)
            .max()
            .unwrap_or(0)
    }
}

/// What was read of one cluster's ledger.
#[derive(Default)]
pub(super) struct Read {
    pub(super) entries: Vec<Entry>,
    pub(super) sources: Vec<(Ledger, LogFile, u64)>,
    /// `None`: the entries continue the history of the state.
    pub(super) history: Option<Arc<History>>,
    /// The number up to which the ledger goes.
    pub(super) last: u64,
    pub(super) known_until: Option<Millis>,
    pub(super) gaps: Vec<String>,
    pub(super) has_unencrypted: bool,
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

pub(super) struct Reading<'r> {
    pub(super) known: Known,
    pub(super) lineage: &'r Lineage,
    pub(super) answers: BTreeMap<String, bool>,
    pub(super) view: &'r dyn View,
    pub(super) stages: Stages,
    pub(super) origin: Option<String>,
    pub(super) keys: &'r Keys,
}

impl Reading<'_> {
    /// Whether the erasures of this cluster count.
    pub(super) fn answer(&self, cluster: &str) -> Option<bool> {
        self.answers.get(cluster).copied()
    }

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
    pub(super) fn missing_sources<'e>(
        &self,
        end: &'e End,
        found: &BTreeMap<String, Copies>,
    ) -> BTreeSet<&'e String> {
        let mut missing = BTreeSet::from_iter(&end.ancestors);
        missing.retain(|one| {
            !self.is_of_line(one) && !found.contains_key(*one) && !self.stages.repeated.contains_key(*one)
        });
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
        if self.answer(relative) == Some(false) || self.stages.repeated.contains_key(relative) {
            return Ok(gaps);
        }
        for (source, &stamp) in &end.fork_stamps {
            let (Some(&number), Some(copies)) = (end.forks.get(source), found.get(source)) else {
                continue;
            };
            if self.answer(source) == Some(false)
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
    pub(super) async fn find(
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
    pub(super) async fn own(
        &self,
        copies: &Copies,
        relatives: &BTreeMap<String, Copies>,
    ) -> Result<Read, BackupError> {
        let (cluster, last) = (
            &self.lineage.cluster_id,
            ledger::last(self.view).map_err(unreadable)?,
        );
        if self.known != Known::All {
            let last = match self.known {
                Known::EarlierMeta(time) => last.max(copies.last_until(time)),
                _ => last,
            };
            let mut read = self.after(cluster, copies, last).await?;
            read.gaps.extend(self.lost_end(copies));
            return Ok(read);
        }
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
        read.gaps.extend(self.lost_end(copies));
        for (relative, of_relative) in relatives {
            read.gaps.extend(self.lost_forks(relative, relatives).await?);
            let fork = |end: &End| Some((*end.forks.get(cluster)?, *end.fork_stamps.get(cluster)?));
            if let Some((number, stamp)) = of_relative.ends.iter().find_map(fork)
                && self.answer(relative) != Some(false)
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

    /// The gap if the state's own ledger is shorter than the state has seen it.
    fn lost_end(&self, copies: &Copies) -> Option<String> {
        let (cluster, recorded) = (&self.lineage.cluster_id, self.stages.recorded);
        if copies.ends.is_empty() && copies.gaps.is_empty() {
            return (self.stages.is_kept || recorded > 0)
                .then(|| format!("cluster {cluster} kept a ledger, but no place has it"));
        }
        (copies.last() < recorded).then(|| {
            format!(
                "the ledger of cluster {cluster} is an outdated copy: it ends at entry {}, but has had {recorded}",
                copies.last()
            )
        })
    }

    /// Reads the ledger of another cluster. `None`: it turns out to be about other people.
    pub(super) async fn relative(
        &self,
        cluster: &String,
        copies: &Copies,
    ) -> Result<Option<Read>, BackupError> {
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
            let until = match self.known {
                Known::All => Stamp(stamp_of(self.view, self.stages.inherited)?).millis(),
                _ => Millis(u64::MAX),
            };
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
    pub(super) async fn after(
        &self,
        cluster: &str,
        copies: &Copies,
        mut last: u64,
    ) -> Result<Read, BackupError> {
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
                    let mut new = found.into_iter().filter(|entry| entry.number > last);
                    match self.known {
                        Known::All => read.entries.extend(new),
                        _ if read.entries.is_empty() => {
                            read.entries
                                .extend(new.find(|entry| entry.erasure != Erasure::Replaced));
                        }
                        _ => {}
                    }
                    read.sources.push((ledger.clone(), file.clone(), last));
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
