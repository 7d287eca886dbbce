//! What the generations mean for one state: whose erasures count, and whether it is the newest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_consensus::Moment;
use holdfast_storage::engine::View;

use super::{Chosen, Generations, Life};
use crate::ledger::Known;
use crate::restore::Reach;
use crate::{BackupError, Keys, Later, Lineage, Obstacle, Place, SCHEDULED, time_text};

/// An archive may be this far behind the ledger, or five intervals if that is more.
const LAG_MIN: Duration = Duration::from_secs(30);

/// The clusters around a state.
pub struct Kin {
    /// All places with their files.
    pub places: Vec<Place>,
    /// Whose erasures count.
    pub lineage: Lineage,
    pub(crate) keys: Keys,
    /// The clusters that have replaced the state's own, in order.
    pub(crate) successors: Vec<String>,
    /// The last cluster of that line, and of the line of each relative that counts.
    pub(crate) heads: BTreeSet<String>,
    /// The clusters whose lines join one of these.
    pub(crate) joined: BTreeSet<String>,
    /// What could not be read of these lines.
    pub(crate) gaps: Vec<String>,
}

impl Generations {
    /// Follows the lines of a state's cluster, and of the `relatives` that count.
    ///
    /// # Errors
    /// If a place fails that was read before.
    pub async fn kin(
        &mut self,
        cluster_id: &str,
        relatives: &BTreeMap<String, bool>,
    ) -> Result<Kin, BackupError> {
        let own = self.follow(cluster_id).await?;
        let successors = own.clusters[1..].to_vec();
        let mut lines = vec![own];
        for (relative, _) in relatives.iter().filter(|(_, counts)| **counts) {
            lines.push(self.follow(relative).await?);
        }
        let mut stored: BTreeMap<_, _> = self.copies().into_iter().map(|id| (id, false)).collect();
        for old in lines.iter().flat_map(|line| &line.clusters) {
            stored.extend(
                self.successor(old)
                    .into_iter()
                    .flat_map(|new| new.relatives.clone()),
            );
        }
        stored.extend(
            lines
                .iter()
                .flat_map(|line| &line.clusters[1..])
                .map(|id| (id.clone(), true)),
        );
        let mut joined: BTreeSet<String> = lines.iter().flat_map(|line| line.clusters.clone()).collect();
        while let Some(old) = self.members.keys().find(|old| {
            !joined.contains(*old)
                && self
                    .successor(old)
                    .is_some_and(|new| joined.contains(&new.cluster_id))
        }) {
            joined.insert(old.clone());
        }
        Ok(Kin {
            places: self.places.clone(),
            lineage: Lineage {
                cluster_id: cluster_id.to_owned(),
                relatives: relatives.clone(),
                stored,
            },
            keys: self.keys.clone(),
            successors,
            heads: lines.iter().map(|line| line.head().clone()).collect(),
            joined,
            gaps: BTreeSet::from_iter(lines.into_iter().flat_map(|line| line.gaps))
                .into_iter()
                .collect(),
        })
    }
}

impl Kin {
    /// Reads what the ledgers have after the state in this view.
    ///
    /// # Errors
    /// If a place cannot be reached, or the state cannot be read.
    pub async fn later(&self, view: &dyn View) -> Result<Later, BackupError> {
        let mut later = self.ledgers(Known::All, view).await?;
        later.gaps.extend(self.gaps.iter().cloned());
        Ok(later)
    }

    /// The same without the gaps of the lines.
    pub(crate) async fn ledgers(&self, known: Known, view: &dyn View) -> Result<Later, BackupError> {
        Later::read_for(known, &self.places, &self.lineage, view, &self.keys).await
    }

    /// Fails if the newest state is wanted, but the places show a later one.
    ///
    /// # Errors
    /// Also if a place cannot be reached, or the archived log has a gap.
    pub async fn require_newest(&self, chosen: &Chosen) -> Result<(), BackupError> {
        if chosen.until != Some(Moment::Newest) {
            return Ok(());
        }
        let reach = Reach::of(chosen, &self.keys).await?;
        self.require_no_successor(chosen, &reach)?;
        self.require_no_later_sign(chosen, &reach).await
    }

    pub(crate) fn require_no_successor(&self, chosen: &Chosen, reach: &Reach) -> Result<(), BackupError> {
        match self
            .successors
            .last()
            .filter(|_| chosen.until == Some(Moment::Newest))
        {
            None => Ok(()),
            Some(newest) => Err(overtaken(
                format!(
                    "cluster {} was replaced, and {newest} is the newest generation",
                    self.lineage.cluster_id
                ),
                "leave out --cluster to get the newest generation",
                reach,
            )),
        }
    }

    /// A restore without a purpose stores no generation, so only the ledgers show its cluster.
    pub(crate) async fn require_no_later_sign(
        &self,
        chosen: &Chosen,
        reach: &Reach,
    ) -> Result<(), BackupError> {
        let (id, all) = (&self.lineage.cluster_id, Life::all(&self.places).await?);
        let Some(own) = all.get(id).filter(|_| chosen.until == Some(Moment::Newest)) else {
            return Ok(());
        };
        let silent_at = own.log_clock().plus(own.silence().as_millis() as u64);
        for (other, life) in &all {
            let counts = self
                .lineage
                .relatives
                .get(other)
                .or(self.lineage.stored.get(other));
            let is_later = match counts {
                Some(counts) => *counts && life.log_clock() > own.log_clock(),
                None => life.log_clock() > silent_at,
            };
            if is_later && life.end.as_ref().is_some_and(|end| end.ancestors.contains(id)) {
                return Err(overtaken(
                    format!(
                        "cluster {other} was restored from {id}, and has run until {}",
                        time_text(life.log_clock())
                    ),
                    &format!("use --cluster {other}, or --not-erasures-of {other} if that was a test"),
                    reach,
                ));
            }
        }
        let lag = match reach.has_log {
            true => LAG_MIN.max(own.interval() * 5),
            false if chosen.manifest.name.starts_with(SCHEDULED) => own.silence(),
            // The cluster archives no log, so all know that a backup is only of its own moment.
            false => return Ok(()),
        };
        match reach.time.plus(lag.as_millis() as u64) < own.log_clock() {
            false => Ok(()),
            true => Err(overtaken(
                format!(
                    "cluster {id} has run until {}, but its archived log is lost or ends early",
                    time_text(own.log_clock())
                ),
                "if one of its nodes is left, start it or use `holdfast recover`",
                reach,
            )),
        }
    }
}

fn overtaken(why: String, advice: &str, reach: &Reach) -> BackupError {
    Obstacle::State.because(
        format!("the state of {} is not the newest: {why}", time_text(reach.time)),
        format!(
            "{advice}; --to-index {} takes this state nevertheless",
            reach.index
        ),
    )
}
