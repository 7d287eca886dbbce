//! Finds out whether a majority of the voters answers.
//!
//! There are two checks. Health, status and metrics constantly ask whether a quorum answered
//! *recently*, so that must be cheap: everything that proves a quorum updates `network::confirmed`.
//! A voter change or a leadership transfer needs a quorum *now*: [`probe_with_empty_entry`] writes
//! an empty entry and counts the members that store it. A heartbeat would not be enough, because a
//! member whose log is far behind answers heartbeats but does not help to commit anything.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use holdfast_markers::reached;
use holdfast_types::{NodeId, counted};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::apply::Raft;
use crate::fatal::FatalSink;
use crate::runtime::timeout_at;
use crate::type_config::TypeConfig;

/// Whether more than half of these voters are among `nodes`.
pub(crate) fn is_majority(voters: &BTreeSet<NodeId>, nodes: &BTreeSet<NodeId>) -> bool {
    voters.intersection(nodes).count() * 2 > voters.len()
}

/// Why an entry was not stored by enough members.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum QuorumError {
    /// This node is not the leader; the given node may be.
    NotLeader(Option<NodeId>),
    /// Too many members did not store the entry in time.
    Missing(MissingMembers),
}

/// Members that did not store an entry in time.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MissingMembers {
    /// Members that did not answer at all.
    pub(crate) silent: BTreeSet<NodeId>,
    /// Members that answer but lag, each with the number of entries that it lacks.
    pub(crate) behind: Vec<(NodeId, u64)>,
}

impl MissingMembers {
    /// Keeps only members in `nodes`.
    pub(crate) fn restrict_to(mut self, nodes: &BTreeSet<NodeId>) -> Self {
        self.silent.retain(|node| nodes.contains(node));
        self.behind.retain(|(node, _)| nodes.contains(node));
        self
    }
}

impl fmt::Display for MissingMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        match self.silent.len() {
            0 => {}
            1 => parts.push(format!("{} does not answer", format_nodes(&self.silent))),
            _ => parts.push(format!("{} do not answer", format_nodes(&self.silent))),
        }
        for (node, entries) in &self.behind {
            parts.push(match *entries {
                0 => format!("node {node} does not store new log entries in time"),
                entries => {
                    let entries = counted(entries, "log entry", "log entries");
                    format!("node {node} is {entries} behind")
                }
            });
        }
        f.write_str(&parts.join(", "))
    }
}

/// Formats node IDs for a message: "node 1", "nodes 1 and 2", "nodes 1, 2 and 3".
pub(crate) fn format_nodes(nodes: &BTreeSet<NodeId>) -> String {
    let mut ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match ids.pop() {
        None => "no node".to_owned(),
        Some(last) if ids.is_empty() => format!("node {last}"),
        Some(last) => format!("nodes {} and {last}", ids.join(", ")),
    }
}

/// Writes an empty entry to the log and waits until the predicate `enough` is true for the set of
/// members that have stored it. The set includes this node once it has stored the entry. Works on
/// the leader only.
pub(crate) async fn probe_with_empty_entry(
    raft: &Raft,
    fatal: &FatalSink,
    patience: Duration,
    enough: impl Fn(&BTreeSet<NodeId>) -> bool,
) -> Result<(), QuorumError> {
    let began = Instant::now();
    let mut receiver = raft.metrics();
    // Every entry after this index is written after this call began.
    let before = receiver.borrow_and_update().last_log_index;
    let (writer, failed) = (raft.clone(), fatal.clone());
    // This is a separate task, because the write may wait for a quorum that never returns.
    tokio::spawn(async move { drop(failed.unless_failed(writer.write_blank()).await) });
    loop {
        {
            let metrics = receiver.borrow_and_update();
            if metrics.current_leader != Some(metrics.id) {
                return Err(QuorumError::NotLeader(metrics.current_leader));
            }
            if enough(&members_with_entry_after(&metrics, before)) {
                return Ok(());
            }
        }
        match timeout_at(began + patience, receiver.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(QuorumError::NotLeader(None)),
            Err(_) => {
                reached!("quorum.too-few-answer");
                let metrics = receiver.borrow_watched();
                return Err(QuorumError::Missing(missing_members(&metrics, before, began)));
            }
        }
    }
}

/// The members that have stored an entry after `before`.
fn members_with_entry_after(metrics: &RaftMetrics<TypeConfig>, before: Option<u64>) -> BTreeSet<NodeId> {
    let replication = metrics.replication.iter().flatten();
    let matched = replication.map(|(node, matched)| (*node, matched.map(|id| id.index)));
    matched
        .filter(|(_, matched)| *matched > before)
        .map(|(node, _)| node)
        .collect()
}

fn missing_members(metrics: &RaftMetrics<TypeConfig>, before: Option<u64>, began: Instant) -> MissingMembers {
    let holders = members_with_entry_after(metrics, before);
    let heard = members_heard_since(metrics, began);
    let mut missing = MissingMembers::default();
    let members = metrics.membership_config.nodes().map(|(node, _)| *node);
    for node in members.filter(|node| !holders.contains(node)) {
        if heard.contains(&node) {
            let matched = metrics.replication.as_ref();
            let matched = matched.and_then(|matched| matched.get(&node).copied().flatten());
            let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
            let behind = next(before).saturating_sub(next(matched.map(|id| id.index)));
            missing.behind.push((node, behind));
        } else {
            missing.silent.insert(node);
        }
    }
    missing
}

/// This node, and the members that answered a message sent after `since`.
pub(crate) fn members_heard_since(metrics: &RaftMetrics<TypeConfig>, since: Instant) -> BTreeSet<NodeId> {
    let heartbeats = metrics.heartbeat.iter().flatten();
    let heard = heartbeats.filter(|(_, sent)| sent.as_ref().is_some_and(|sent| sent.0 > since));
    heard.map(|(node, _)| *node).chain([metrics.id]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_more_than_half_of_those_that_vote() {
        let set = |nodes: &[NodeId]| -> BTreeSet<NodeId> { nodes.iter().copied().collect() };
        assert!(is_majority(&set(&[1, 2, 3]), &set(&[1, 3, 4])));
        assert!(!is_majority(&set(&[1, 2, 3]), &set(&[1, 4, 5])));
        assert!(!is_majority(&set(&[1, 3]), &set(&[1])), "one of two is none");
    }

    #[test]
    fn missing_nodes_are_named() {
        let mut missing = MissingMembers {
            silent: [3].into(),
            behind: vec![(5, 1_200), (6, 1)],
        };
        let told = "node 3 does not answer, node 5 is 1200 log entries behind, node 6 is 1 log entry behind";
        assert_eq!(missing.to_string(), told);
        missing.silent.extend([1, 2]);
        let some = missing.restrict_to(&[1, 2, 3, 4].into());
        assert_eq!(some.to_string(), "nodes 1, 2 and 3 do not answer");
    }
}
