//! A file that adds up the simulation results of one commit over several invocations. The flag
//! `--ledger` names it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::swarm::SwarmResults;
use super::{ErrorMessage, Totals};

/// The accumulated results of the simulation runs of one commit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Campaign {
    /// The commit. Runs of other commits cannot be added.
    pub commit: String,
    /// The first seed that has not been run.
    pub next_seed: u64,
    /// Seeds above `next_seed` that have already been run, because runs do not end in the order of
    /// their seeds.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub done: BTreeSet<u64>,
    /// The totals of each invocation of the simulator that used this file as `--ledger`.
    pub sittings: Vec<Totals>,
}

impl Campaign {
    /// Reads the file, or creates a new campaign that starts at `first_seed`.
    ///
    /// # Errors
    /// If the file is not a campaign, or belongs to another commit.
    pub fn open(path: &Path, commit: &str, first_seed: u64) -> Result<Self, ErrorMessage> {
        if !path.exists() {
            return Ok(Campaign {
                commit: commit.to_owned(),
                next_seed: first_seed,
                done: BTreeSet::new(),
                sittings: Vec::new(),
            });
        }
        let text =
            fs::read_to_string(path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        let campaign: Campaign = serde_json::from_str(&text)
            .map_err(|why| format!("{} is not a ledger: {why}", path.display()))?;
        if campaign.commit != commit {
            return Err(format!(
                "{} belongs to commit {}, but this is {commit}; name another file",
                path.display(),
                campaign.commit
            ));
        }
        Ok(campaign)
    }

    /// Writes the file atomically: the old file is replaced only when the new one is complete.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), ErrorMessage> {
        let text = serde_json::to_string_pretty(self).map_err(|why| why.to_string())?;
        let mut beside = path.as_os_str().to_owned();
        beside.push(".new");
        fs::write(&beside, text)
            .and_then(|()| fs::rename(&beside, path))
            .map_err(|why| format!("cannot write {}: {why}", path.display()))
    }

    /// A copy of this campaign with the results of one more batch of runs, which may be unfinished.
    #[must_use]
    pub fn with_batch_results(&self, sitting: &SwarmResults) -> Self {
        let mut campaign = self.clone();
        campaign.next_seed = sitting.next;
        campaign.done.clone_from(&sitting.done);
        campaign.sittings.push(sitting.totals.clone());
        campaign
    }

    /// The combined totals of all batches of runs in this campaign.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for sitting in &self.sittings {
            totals.merge(sitting);
        }
        totals
    }
}
