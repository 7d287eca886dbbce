//! The judge of nodes whose states differ.
//!
//! A *suspect* is a node that knows that its state differs from that of another node. It answers no
//! call about accounts, and is not elected. A damaged node that has been a suspect remains one,
//! whatever happens to its process. Only damaged nodes are stopped for differing from the majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::network::{MessageKind, SentMessage};

use crate::cluster::Cluster;
use crate::config::Node;
use crate::judges::Violation;
use crate::trace;

/// How long a node may keep acting after it has learned that its state differs from another node's.
/// Within this time, it stores that fact, and sends its last responses and vote requests.
const DIVERGENCE_GRACE_PERIOD: Duration = Duration::from_millis(200);
/// The services that a node must not serve while it knows that its state differs from another
/// node's.
const SERVICES_FORBIDDEN_WHEN_DIVERGED: [&str; 7] = [
    "/holdfast.v1.AccountService/",
    "/holdfast.v1.ChangeService/",
    "/holdfast.v1.CredentialService/",
    "/holdfast.v1.IdentifierService/",
    "/holdfast.v1.ItemService/",
    "/holdfast.v1.LifecycleService/",
    "/holdfast.v1.PrivacyService/",
];
/// A part of the error message with which a node stops when its state differs from that of a
/// majority.
const DIVERGENCE_ERROR_TEXT: &str = "differs from that of a majority";

/// Checks the behaviour of damaged nodes, and of nodes that know that their state differs from
/// another node's.
#[derive(Default)]
pub(crate) struct DivergenceJudge(Mutex<DivergenceJudgeState>);

#[derive(Default)]
struct DivergenceJudgeState {
    damaged: BTreeSet<Node>,
    suspects: BTreeMap<Node, DivergentNode>,
    /// The first violation of each node.
    violations: BTreeMap<Node, Violation>,
}

struct DivergentNode {
    since: Instant,
    /// Whether the node has known of its state mismatch for at least [`DIVERGENCE_GRACE_PERIOD`].
    is_settled: bool,
    /// The term of the node's vote in the grace period after it learned of its state mismatch. The
    /// node may still win the election of that term.
    term: u64,
}

impl DivergenceJudge {
    /// Records that a fault has damaged the state of this node.
    pub(crate) fn record_damage(&self, node: Node) {
        self.lock().damaged.insert(node);
    }

    pub(crate) fn is_damaged(&self, node: Node) -> bool {
        self.lock().damaged.contains(&node)
    }

    /// Checks all running nodes.
    pub(crate) fn check_nodes(&self, cluster: &Cluster) {
        let mut inner = self.lock();
        for id in cluster.all_node_ids() {
            let Some(node) = cluster.node(id) else { continue };
            let group = node.group();
            if !group.is_suspect() {
                let was_settled = inner
                    .suspects
                    .remove(&id)
                    .is_some_and(|suspect| suspect.is_settled);
                if was_settled && inner.damaged.contains(&id) {
                    inner.report_violation(id, "is damaged and was a suspect, but is none any more");
                }
                continue;
            }
            let suspect = inner.suspects.entry(id).or_insert(DivergentNode {
                since: Instant::now(),
                is_settled: false,
                term: 0,
            });
            if !suspect.is_settled {
                suspect.term = group.voted_term();
                suspect.is_settled = suspect.since.elapsed() >= DIVERGENCE_GRACE_PERIOD;
            }
            let leadership = *group.leadership().borrow();
            if leadership.is_me && leadership.term > suspect.term {
                inner.report_violation(id, "was elected although it is a suspect");
            }
        }
    }

    /// Reports an answer that a node sends although it knows that its state differs from another's.
    pub(crate) fn check_message(&self, cluster: &Cluster, overheard: &SentMessage) {
        if !matches!(overheard.said, MessageKind::Answers) || self.lock().suspects.is_empty() {
            return;
        }
        let path = overheard.path.path();
        let Some(id) = cluster.node_on_machine(overheard.from) else {
            return;
        };
        // Read the node's current status, because an undamaged node may have ruled out its
        // suspected state mismatch since the last check.
        let is_suspect = cluster.node(id).is_some_and(|node| node.group().is_suspect());
        let mut inner = self.lock();
        let is_settled = inner.suspects.get(&id).is_some_and(|suspect| suspect.is_settled);
        if is_suspect
            && is_settled
            && SERVICES_FORBIDDEN_WHEN_DIVERGED
                .iter()
                .any(|service| path.starts_with(service))
        {
            inner.report_violation(id, &format!("answered a call of {path} although it is a suspect"));
        }
    }

    /// Reports a damaged node that a majority has not stopped in time.
    pub(crate) fn report_undetected_damage(&self, node: Node) {
        let what = "is damaged, but was not stopped although all voters run";
        self.lock().report_violation(node, what);
    }

    /// All violations of the run.
    pub(crate) fn violations(&self, cluster: &Cluster) -> Vec<Violation> {
        let mut inner = self.lock();
        for id in cluster.all_node_ids() {
            if has_stopped_for_divergence(cluster, id) && !inner.damaged.contains(&id) {
                inner.report_violation(id, "is undamaged, but was stopped as damaged");
            }
        }
        inner.violations.values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, DivergenceJudgeState> {
        self.0.lock()
    }
}

impl DivergenceJudgeState {
    fn report_violation(&mut self, node: Node, what: &str) {
        self.violations.entry(node).or_insert_with(|| {
            let message = format!("node {node} {what}");
            trace::event("violation", &message);
            Violation::new("suspects", message)
        });
    }
}

/// Whether the node has stopped because its state differs from that of a majority.
pub(crate) fn has_stopped_for_divergence(cluster: &Cluster, node: Node) -> bool {
    cluster
        .fatal_errors(node)
        .iter()
        .any(|(_, why)| why.contains(DIVERGENCE_ERROR_TEXT))
}
