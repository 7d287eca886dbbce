//! The shutdown records of voters. They show whether a cluster has stopped, and its backup location
//! has every write that it acknowledged.
//!
//! ```text
//! stops-CLUSTER/NODE   how far a stopped voter has archived; `null` once it has started again
//! ```
//!
//! A write is acknowledged by a node that has applied it, and after a majority has logged it. So
//! the backup location has all writes once each voter has archived what it applied, in any order.
//! The same holds once the whole logs of half of the voters are archived, because each majority has
//! one of them.
//!
//! A node that starts while the location is unreachable cannot withdraw its record. Only its data
//! directory then shows that the record is stale. So a restore can ask for *confirmations* from the
//! directories of half of the voters.

use std::collections::BTreeMap;

use holdfast_types::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::{BackupError, Place};

const DIRECTORY_PREFIX: &str = "stops-";

/// The record that a voter writes when it shuts down. The ledger has all erasures up to
/// `log_index`, and so does the archived log if the cluster keeps one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRecord {
    /// The last entry that the node has applied.
    pub log_index: u64,
    /// The log clock after the entry at `log_index`.
    pub log_time: Millis,
    /// Whether the node's Raft log has no later entry.
    pub is_whole_log: bool,
    /// The voters. During a change of members, these are the old and the new ones.
    pub voter_sets: Vec<Vec<NodeId>>,
    /// Set if this record was checked against the node's data directory for a restore. The value is
    /// the ID of the new cluster, or empty if the operator has named none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_for: Option<String>,
}

/// The shutdown records of one cluster's voters in one backup location.
pub struct StopRecords {
    place: Place,
    directory: String,
}

impl StopRecords {
    /// The shutdown records of this cluster, which may have none.
    pub fn new(place: &Place, cluster_id: &str) -> Self {
        StopRecords {
            place: place.clone(),
            directory: format!("{DIRECTORY_PREFIX}{cluster_id}"),
        }
    }

    /// Records that a node has shut down.
    pub async fn record(&self, node: NodeId, stop: &StopRecord) -> Result<(), BackupError> {
        self.write(node, Some(stop)).await
    }

    /// Withdraws a node's shutdown record. If it has none, nothing is written.
    pub async fn withdraw(&self, node: NodeId) -> Result<(), BackupError> {
        match self.read(node).await? {
            Some(_) => self.write(node, None).await,
            None => Ok(()),
        }
    }

    /// Withdraws the shutdown records that end before the committed entry `log_index`, except those
    /// that were confirmed for the restore named `restore`.
    pub async fn withdraw_records_before(&self, log_index: u64, restore: &str) -> Result<(), BackupError> {
        for (node, stop) in self.all().await? {
            if stop.log_index < log_index && stop.confirmed_for.as_deref() != Some(restore) {
                self.write(node, None).await?;
            }
        }
        Ok(())
    }

    /// Whether at least half of the voters listed in `last` have a shutdown record that is
    /// confirmed for the restore named `restore`.
    pub async fn is_confirmed(&self, last: &StopRecord, restore: &str) -> Result<bool, BackupError> {
        let all = self.all().await?;
        let confirmed_for = |node: &NodeId| all.get(node).and_then(|stop| stop.confirmed_for.as_deref());
        let is_confirmed = |node: &NodeId| confirmed_for(node) == Some(restore);
        Ok((last.voter_sets.iter()).all(|voters| is_true_for_half_of_voters(voters, is_confirmed)))
    }

    /// Lets the nodes overwrite a shutdown record that another user has written.
    pub async fn grant_folder_owner_access(&self) -> Result<(), BackupError> {
        self.place.store.grant_folder_owner_access(&self.directory).await
    }

    /// The shutdown record with the highest log index, if the cluster cannot have acknowledged a
    /// later entry.
    pub(crate) async fn final_record(&self) -> Result<Option<StopRecord>, BackupError> {
        Ok(final_shutdown_record(&self.all().await?).cloned())
    }

    async fn all(&self) -> Result<BTreeMap<NodeId, StopRecord>, BackupError> {
        let mut all = BTreeMap::new();
        for name in self.place.files(&self.directory).await? {
            if let Ok(node) = name.parse() {
                all.extend(self.read(node).await?.map(|stop| (node, stop)));
            }
        }
        Ok(all)
    }

    /// Reads a node's shutdown record. One that cannot be decoded counts as missing.
    pub async fn read(&self, node: NodeId) -> Result<Option<StopRecord>, BackupError> {
        let name = node.to_string();
        let found = self.place.store.read_newest(&self.directory, &name).await?;
        Ok(found.and_then(|(text, _)| serde_json::from_slice(&text).ok().flatten()))
    }

    async fn write(&self, node: NodeId, stop: Option<&StopRecord>) -> Result<(), BackupError> {
        let (name, text) = (node.to_string(), serde_json::json!(stop).to_string());
        let store = &self.place.store;
        store.rewrite(&self.directory, &name, text.into()).await
    }
}

/// Half of the voters are enough, because each majority includes one of them.
fn is_true_for_half_of_voters(voters: &[NodeId], holds: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().filter(|node| holds(node)).count() * 2 >= voters.len()
}

fn final_shutdown_record(all: &BTreeMap<NodeId, StopRecord>) -> Option<&StopRecord> {
    let last = all.values().max_by_key(|stop| stop.log_index)?;
    let has_whole_log = |node: &NodeId| all.get(node).is_some_and(|stop| stop.is_whole_log);
    let has_ended = |voters: &Vec<NodeId>| {
        voters.iter().all(|node| all.contains_key(node)) || is_true_for_half_of_voters(voters, has_whole_log)
    };
    last.voter_sets.iter().all(has_ended).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_keeps_its_form() {
        let stored = r#"{"log_index":7,"log_time":9,"is_whole_log":true,"voter_sets":[[1,2,3]]}"#;
        for stored in [stored, &stored.replace('}', r#","confirmed_for":"new"}"#)] {
            let stop: StopRecord = serde_json::from_str(stored).unwrap();
            assert_eq!(serde_json::to_string(&stop).unwrap(), stored);
        }
    }

    #[test]
    fn an_end_needs_all_voters_or_the_whole_logs_of_half() {
        let end = |sets: &[&[NodeId]], stopped: &[(NodeId, u64, bool)]| {
            let stop = |&(node, log_index, is_whole_log): &(NodeId, u64, bool)| {
                let stop = StopRecord {
                    log_index,
                    log_time: Millis(0),
                    is_whole_log,
                    voter_sets: sets.iter().map(|set| set.to_vec()).collect(),
                    confirmed_for: None,
                };
                (node, stop)
            };
            final_shutdown_record(&stopped.iter().map(stop).collect()).map(|stop| stop.log_index)
        };
        let three: &[&[NodeId]] = &[&[1, 2, 3]];
        assert_eq!(end(three, &[]), None);
        assert_eq!(
            end(three, &[(1, 5, false), (2, 9, false), (3, 7, false)]),
            Some(9)
        );
        assert_eq!(end(three, &[(1, 5, true), (2, 9, false)]), None);
        assert_eq!(end(three, &[(1, 5, true), (2, 9, true)]), Some(9));
        assert_eq!(end(three, &[(1, 5, true), (4, 9, true)]), None, "4 has no vote");
        assert_eq!(
            end(&[&[1, 2, 3], &[1, 4, 5]], &[(1, 5, true), (2, 9, true)]),
            None
        );
    }
}
