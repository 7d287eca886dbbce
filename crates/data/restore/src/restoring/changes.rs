//! The later restrictions and changes of credentials, from the log of the state's cluster and those
//! of its successors.

mod relatives;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{BackupError, Life};
use holdfast_consensus::{Amending, LogPosition, Moment};
use holdfast_machine::State;
use holdfast_markers::reached;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger;
use holdfast_types::{Millis, counted};

use super::log::Log;
use super::trail::{Start, Trail};
use super::{Asked, Changes, Ending, Outcome, Surroundings, findings};
use crate::erasing::Erasing;

/// What has happened after a state, as far as it was read.
pub(super) struct Reading<'a> {
    asked: &'a Asked<'a>,
    /// The state, without any repetitions.
    pub(super) view: Arc<dyn View>,
    since: Millis,
    /// The last entry of the state, if it is wanted as the newest.
    newest_index: Option<u64>,
    /// That of the state's cluster is the first.
    logs: Vec<Log<'a>>,
    /// The logs of the other clusters that count. Only [`Reading::finish`] finds them.
    relatives: Vec<Log<'a>>,
    /// See [`Trail::starts`].
    starts: Vec<Option<Start>>,
    /// `None`: no later entry is archived.
    trail: Option<Trail>,
    /// Why changes may be missing, apart from the flaws of the logs.
    pub(super) unknown: Vec<String>,
    /// The clusters that have archived all that they did before they saw the fence.
    pub(super) fenced: BTreeSet<String>,
}

impl<'a> Reading<'a> {
    pub(super) fn after(
        asked: &'a Asked<'a>,
        (view, state, position): (Arc<dyn View>, State, LogPosition),
    ) -> Self {
        let (kin, since) = (&asked.kin, state.stamp.millis());
        let successors = kin
            .successors
            .iter()
            .filter(|id| kin.lineage.relatives.get(*id) != Some(&false));
        let mut logs = vec![Log::after(kin, state, position)];
        let mut starts = Vec::new();
        for descent in successors.filter_map(|id| asked.generations.descent(id)) {
            let parent = logs.iter().position(|log| log.cluster_id() == descent.from);
            let fork = parent.map_or(since, |log| logs[log].fork).min(descent.log_time);
            let index = descent.log_index;
            let parent = parent.filter(|log| *log > 0 || index > position.index);
            starts.push(parent.map(|log| Start { log, index }));
            logs.push(Log::of_successor(kin, descent, fork));
        }
        Reading {
            asked,
            view,
            since,
            newest_index: asked.origin.newest().map(|_| position.index),
            logs,
            relatives: Vec::new(),
            starts,
            trail: None,
            unknown: Vec::new(),
            fenced: BTreeSet::new(),
        }
    }

    /// The same if the state may lack the last entries up to its position.
    pub(super) fn roughly(mut self) -> Self {
        self.logs = self.logs.into_iter().map(Log::roughly).collect();
        self
    }

    pub(super) fn trail(&self) -> Option<&Trail> {
        self.trail.as_ref()
    }

    /// The trail, even if it is empty.
    pub(super) async fn open(&mut self, around: &mut dyn Surroundings) -> Result<&mut Trail, BackupError> {
        let trail = match self.trail.take() {
            Some(trail) => trail,
            None => {
                let root = self.asked.order.root.keys.clone();
                let mut trail = Trail::new(around.scratch()?, self.view.clone(), self.since, root).await?;
                trail.starts.clone_from(&self.starts);
                // A successor from an earlier moment may have the keys of the backup.
                trail.open_keys(&self.asked.outline.meta).await?;
                for (at, log) in self.logs.iter().enumerate().skip(1) {
                    if !Box::pin(self.read_start(&mut trail, at, log.cluster_id(), around)).await? {
                        break;
                    }
                    trail.stored_starts = at;
                }
                trail
            }
        };
        Ok(self.trail.insert(trail))
    }

    /// Gives the trail what the successor with this log began with. Returns whether that is known.
    async fn read_start(
        &self,
        trail: &mut Trail,
        log: usize,
        id: &str,
        around: &mut dyn Surroundings,
    ) -> Result<bool, BackupError> {
        let kin = &self.asked.kin;
        let read = async {
            for place in &kin.places {
                let start = holdfast_backup::Start::new(place, id);
                let Some(files) = start.files().await? else {
                    continue;
                };
                for file in files {
                    let entries = start.read(file, &kin.keys).await?;
                    entries
                        .iter()
                        .try_for_each(|entry| trail.note_start(log, entry))?;
                }
                return Ok(true);
            }
            Ok::<_, BackupError>(false)
        };
        match read.await {
            // As with a file of the log, the restore may be the way around the damage.
            Err(error) if !error.is_outage() => {
                around.note(format!(
                    "warning: what cluster {id} began with is worked out from the logs: {error}"
                ));
                Ok(false)
            }
            read => read,
        }
    }

    /// Stores what a replacement in `view` begins with, if all that it is made from is known.
    async fn store_start(
        &mut self,
        view: Arc<dyn View>,
        is_known: bool,
        ending: &Ending,
        around: &mut dyn Surroundings,
    ) -> Result<(), BackupError> {
        let (order, successors) = (self.asked.order, self.starts.len());
        let (Some(place), Some(key)) = (&self.asked.new_place, &order.archives_with) else {
            return Ok(());
        };
        let start = holdfast_backup::Start::new(place, &order.new_id());
        let mut writer = start.begin(key.as_ref(), around.now()).await?;
        let last = self.logs.last().filter(|_| !ending.is_complete);
        let open_end = last.map(|log| (log.cluster_id().to_owned(), log.last_index()));
        let trail = Box::pin(self.open(around)).await?;
        if !is_known || trail.stored_starts < successors {
            return writer.abandon().await;
        }
        Box::pin(trail.store_start(&view, open_end, &mut writer)).await?;
        writer.finish().await
    }

    /// Reads what was archived since the last call.
    pub(super) async fn go_on(&mut self, around: &mut dyn Surroundings) -> Result<(), BackupError> {
        for at in 0..self.logs.len() {
            if !self.logs[at].find().await? {
                continue;
            }
            if self.trail.is_none() {
                around.note(
                    "reading the archived log for later restrictions and changes of credentials".into(),
                );
                self.open(around).await?;
            }
            if let Some(trail) = &mut self.trail {
                (trail.log, trail.fork) = (at, self.logs[at].fork);
                self.logs[at].read_into(trail, Moment::Newest).await?;
                trail.note_end(self.logs[at].cluster_id(), self.logs[at].last_index());
            }
        }
        Ok(())
    }

    /// Until when changes are known, and why some may be missing.
    pub(super) async fn limits(&self) -> Result<Changes, BackupError> {
        let mut unknown = Vec::new();
        for (at, log) in self.logs.iter().enumerate() {
            let id = log.cluster_id();
            let of = if at == 0 {
                String::new()
            } else {
                format!("cluster {id}: ")
            };
            unknown.extend(log.flaws.iter().map(|flaw| format!("{of}{flaw}")));
            if at == 0 && !log.is_archived {
                unknown.push("no archived log continues this state".to_owned());
            } else if !log.is_archived && Life::find(&self.asked.kin.places, id).await?.is_some() {
                unknown.push(format!("{of}it has run, but has no archived log"));
            }
            let descents = self
                .logs
                .iter()
                .filter_map(|one| self.asked.generations.descent(one.cluster_id()));
            let taken = descents
                .filter(|one| one.from == id)
                .map(|one| one.log_index)
                .max();
            if let Some(index) = taken.filter(|index| log.is_archived && *index > log.last_index()) {
                unknown.push(format!(
                    "{of}the archived log lacks the entries {} to {index}",
                    log.last_index() + 1
                ));
            }
        }
        unknown.extend(self.asked.kin.gaps.iter().cloned());
        unknown.extend(self.others().await?.into_iter().map(|(id, sign)| {
            format!("cluster {id} {sign}; if it has served the same people, its changes are not listed")
        }));
        unknown.extend(self.unknown.iter().cloned());
        Ok(Changes {
            counts: BTreeMap::new(),
            known_until: self
                .logs
                .iter()
                .rfind(|log| log.is_archived)
                .map_or(self.since, Log::time),
            unknown,
            ending: self.ending().await?,
        })
    }

    /// How the log of the last cluster that has run ends.
    async fn ending(&self) -> Result<Ending, BackupError> {
        for log in self.logs.iter().rev() {
            let id = log.cluster_id();
            let Some(life) = Life::find(&self.asked.kin.places, id).await? else {
                continue;
            };
            let reached = self.newest_index.unwrap_or(log.last_index());
            let has_stop = life.stop().is_some_and(|stop| stop.log_index <= reached);
            // A successor whose place is lost may have gone on.
            let is_read = log.is_archived && log.flaws.is_empty() && self.asked.kin.gaps.is_empty();
            return Ok(Ending {
                cluster_id: id.to_owned(),
                archive: log.is_archived.then(|| life.place().shown().to_owned()),
                is_complete: is_read && self.unknown.is_empty() && (has_stop || self.fenced.contains(id)),
            });
        }
        Ok(Ending {
            cluster_id: self.asked.origin.cluster_id().to_owned(),
            ..Ending::default()
        })
    }

    /// The clusters that may have served later, but whose logs are not read.
    async fn others(&self) -> Result<BTreeMap<String, &'static str>, BackupError> {
        let (kin, mut others) = (&self.asked.kin, BTreeMap::new());
        for place in &kin.places {
            // A successor serves for hours before its first backup is complete.
            for id in place.founded_after(self.since).await? {
                others.entry(id).or_insert("was founded later");
            }
            for manifest in place
                .list()
                .await?
                .into_iter()
                .filter_map(|backup| backup.manifest)
            {
                if manifest
                    .shard()
                    .is_ok_and(|shard| shard.time() > Some(self.since))
                {
                    others.insert(manifest.cluster_id, "has later backups");
                }
            }
        }
        let answers = kin.lineage.answers(&ledger::stages(&*self.view)?.value);
        let logs = || self.logs.iter().chain(&self.relatives);
        let is_read = |id: &String| logs().any(|log| log.cluster_id() == id);
        others.retain(|id, _| !is_read(id) && answers.get(id) != Some(&false));
        Ok(others)
    }

    /// Compares the accounts of the new cluster with their last versions. With `erasing`, it
    /// repeats what is not spared.
    pub(super) async fn finish(
        mut self,
        state: &mut Amending,
        erasing: Option<&Erasing<'_>>,
        around: &mut dyn Surroundings,
    ) -> Result<Changes, BackupError> {
        let has_news = Box::pin(self.find_relatives()).await?;
        let mut changes = self.limits().await?;
        Box::pin(self.compare(state, erasing, &mut changes, around)).await?;
        if erasing.is_some() {
            let is_known = changes.unknown.is_empty() && !has_news;
            Box::pin(self.store_start(state.view(), is_known, &changes.ending, around)).await?;
        }
        Box::pin(self.read_relatives(state, erasing, &mut changes, around)).await?;
        around.found_all(&changes)?;
        Ok(changes)
    }

    /// Counts and reports the findings of the trail.
    async fn compare(
        &self,
        state: &mut Amending,
        erasing: Option<&Erasing<'_>>,
        changes: &mut Changes,
        around: &mut dyn Surroundings,
    ) -> Result<(), BackupError> {
        if let Some(trail) = &self.trail {
            let (later, now, mut sealed) = (trail.view(), around.now(), 0);
            for found in findings::all(trail, &*later, state.view(), &self.asked.order.sparing, now) {
                let found = found?;
                sealed += u64::from(found.is_sealed);
                for mut finding in found.findings {
                    if let Some(erasing) = erasing.filter(|_| finding.outcome == Outcome::LeftOut)
                        && let Some(repair) = finding.repair(now)
                    {
                        erasing
                            .protect(state, &finding.realm, &finding.account, repair)
                            .await?;
                        reached!("restore.ban-repeated");
                        finding.outcome = Outcome::Repeated;
                    }
                    *changes
                        .counts
                        .entry((finding.outcome, finding.change))
                        .or_default() += 1;
                    around.found(&finding)?;
                }
            }
            changes.unknown.extend((sealed > 0).then(|| {
                let accounts = counted(sealed, "account", "accounts");
                format!(
                    "the credentials of {accounts} cannot be compared: {}",
                    trail.why_sealed()
                )
            }));
        }
        Ok(())
    }
}
