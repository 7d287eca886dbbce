//! The state that all modules of a node share.

use std::sync::Arc;

use holdfast_consensus::{FatalSink, Group, Leadership};
use holdfast_machine::Sequenced;
use holdfast_markers::{planted, reached};
use holdfast_storage::engine::Engine;
use holdfast_types::{Clock, ClusterId, ConsistencyToken, Millis, NodeId, Placement, RealmNumber, ShardId};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::base::admission::{Admission, Permit, Work};
use crate::base::alarms::Alarms;
use crate::base::clock::ClockGuard;
use crate::base::disk::DiskGuard;
use crate::base::failure::Failure;
use crate::base::lifecycle::{Lifecycle, Phase, Tasks};
use crate::calls::access::AccessCache;
use crate::calls::audit::Audit;
use crate::calls::load::Load;
use crate::calls::slow_requests::SlowRequests;
use crate::config::Config;
use crate::duties::backups::Backups;
use crate::members::rebuilding::Rebuilding;
use crate::members::replicas::Differing;
use crate::observe::log_level::LogLevel;
use crate::shard::realm_cache::RealmCache;
use crate::streams::bulk_reads::BulkReads;
use crate::streams::watchers::Watchers;
use crate::transport::peers::Peers;
use crate::transport::{SpanExporter, Tls};
use crate::write::feature_level::Reported;
use crate::write::level1::latches::Latches;
use crate::write::queue::Queue;

/// The only shard.
pub(crate) const SHARD: ShardId = ShardId(0);

/// The shared parts of a node.
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) group: Group,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) fatal: FatalSink,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) tasks: Tasks,
    pub(crate) bulk_reads: BulkReads,
    pub(crate) latches: Latches,
    pub(crate) queue: Queue,
    pub(crate) realms: RealmCache,
    pub(crate) access: AccessCache,
    pub(crate) audit: Audit,
    pub(crate) admission: Admission,
    pub(crate) disk: DiskGuard,
    pub(crate) clock_guard: ClockGuard,
    pub(crate) alarms: Alarms,
    pub(crate) watchers: Watchers,
    pub(crate) load: Load,
    pub(crate) slow_requests: SlowRequests,
    pub(crate) log_level: LogLevel,
    /// `None`: this node exports no traces.
    pub(crate) exporter: Option<SpanExporter>,
    pub(crate) backups: Backups,
    /// The feature levels that the other members support.
    pub(crate) reported_levels: Reported,
    /// The members whose state differs from this node's.
    pub(crate) differing: Differing,
    /// The nodes that began again because their data was damaged.
    pub(crate) rebuilding: Rebuilding,
    pub(crate) peers: Peers,
    pub(crate) tls: Option<Tls>,
    /// Asks for the certificate files to be read again at once.
    pub(crate) read_certificates: Notify,
    pub(crate) started: Instant,
    pub(crate) started_wall: Millis,
}

impl Core {
    /// This node's id.
    pub(crate) fn node_id(&self) -> NodeId {
        self.config.node.id
    }

    /// The id of this node's cluster.
    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.config.cluster_id()
    }

    /// The time for evaluating and stamping: this node's clock, or the log clock while this node's
    /// clock is not trusted. Using the log clock does not advance it.
    pub(crate) fn wall(&self) -> Millis {
        let log_clock = self.group.state().stamp.millis();
        let now = self.clock.now();
        if self.clock_guard.may_stamp(now, log_clock) {
            now
        } else {
            log_clock
        }
    }

    /// The share of requests that this node exports as traces, unless their callers have decided.
    /// `None`: it exports none.
    pub(crate) fn sampling_ratio(&self) -> Option<f64> {
        let exporter = self.exporter.as_ref();
        exporter.map(|_| self.config.traces.sampling_ratio)
    }

    /// The leadership as far as this node knows. A leader is not ready while it does not trust its
    /// state, because the others might skip what it evaluates on that state.
    pub(crate) fn leadership(&self) -> Leadership {
        let mut leadership = *self.group.leadership().borrow();
        leadership.ready = leadership.ready && self.group.trusts_state();
        leadership
    }

    /// Whether changes go through the sequencer. They do as soon as all members can read its log
    /// entries: from the start, or once an upgrade from the first release is final.
    pub(crate) fn uses_sequencer(&self) -> bool {
        self.group.state().feature_level >= Sequenced::LEVEL
    }

    /// Whether the last membership that this node knows includes it. A new node knows no membership
    /// until the leader adds it.
    pub(crate) fn is_member(&self) -> bool {
        self.group.with_member(self.node_id(), |_| ()).is_some()
    }

    /// Admits a public call if the node is serving and has capacity for it.
    pub(crate) fn admit(&self, work: Work, bytes: usize) -> Result<Permit, Failure> {
        self.serving()?;
        if planted!("memory-of-calls-kept") {
            std::mem::forget(vec![1_u8; 256 * 1024]);
        }
        if planted!("calls-leave-tasks-behind") {
            drop(tokio::spawn(std::future::pending::<()>()));
        }
        self.admission.admit(work, bytes).map_err(|_| {
            Failure::new(
                Reason::Overloaded,
                "this node is already handling as many requests as it allows; back off and retry",
            )
        })
    }

    /// Returns `result`, unless the node has failed: then no result can be trusted.
    pub(crate) fn unless_failed<T>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        match self.failure() {
            Some(silence) => Err(silence),
            None => result,
        }
    }

    /// What ends every stream, if the node has failed or is a suspect.
    pub(crate) fn silence(&self) -> Option<Failure> {
        let suspected = || Some(self.suspicion()?.outcome(OutcomeView::Unknown).into());
        self.failure().or_else(suspected)
    }

    /// The answer to every call about accounts while this node is a suspect.
    fn suspicion(&self) -> Option<Problem> {
        if !self.group.is_suspect() || planted!("suspect-serves") {
            return None;
        }
        reached!("core.suspect-turns-away");
        let why = "the state of this node differs from that of another, and no majority has judged yet; use another node";
        Some(Problem::new(Reason::NodeNotServing, why))
    }

    /// The answer to every call once the node has failed. `None` until then.
    fn failure(&self) -> Option<Failure> {
        if !self.fatal.has_failed() || planted!("doors-left-open-after-failure") {
            return None;
        }
        reached!("core.silent-after-failure");
        let why = "this node has failed and is shutting down. The outcome of this call is unknown; retry on another node";
        let silence = Problem::new(Reason::NodeNotServing, why).outcome(OutcomeView::Unknown);
        Some(silence.into())
    }

    /// Stops the node because a stored row cannot be read: the row is damaged, or a newer release
    /// wrote it. Returns the failure for the caller.
    pub(crate) fn stop_on_unreadable_row(&self, error: &dyn std::fmt::Display) -> Failure {
        reached!("core.row-not-readable");
        self.fatal.report(format!("a stored row cannot be read: {error}"));
        Failure::new(
            Reason::NodeNotServing,
            "this node cannot read its state and is stopping",
        )
    }

    /// Rejects clients once the node has stopped, and while it is a suspect. While the node starts,
    /// calls are admitted, and those that need a leader wait for one. While it drains or is about
    /// to stop, it has told its clients to leave, but still answers those that have not noticed.
    pub(crate) fn serving(&self) -> Result<(), Failure> {
        if self.lifecycle.phase() >= Phase::Stopped {
            return Err(turned_away());
        }
        self.suspicion().map_or(Ok(()), |problem| Err(problem.into()))
    }

    /// Rejects requests that add data while this node's disk is nearly full, or the disks of too
    /// many other members are.
    pub(crate) fn room_to_grow(&self) -> Result<(), Failure> {
        if self.disk.nearly_full() || self.disk.quorum_nearly_full() {
            reached!("disk.growth-refused");
            return Err(Failure::new(
                Reason::DiskFull,
                "the disk of the leader, or of too many other nodes, is nearly full: creates and imports are refused until \
                 there is space again; reads, updates and deletes still work",
            ));
        }
        Ok(())
    }

    /// Rejects forwarded requests once this node is stopping, so that the sender waits for the next
    /// leader. A draining node accepts them: if it leads although it has handed over, there may be
    /// no other node that can.
    pub(crate) fn leading_on(&self) -> Result<(), Failure> {
        if self.lifecycle.phase() >= Phase::Stopping {
            return Err(turned_away());
        }
        Ok(())
    }

    /// The consistency token of an answer that reflects the log up to `index`.
    pub(crate) fn token(&self, realm: RealmNumber, index: u64) -> bytes::Bytes {
        let token = ConsistencyToken {
            cluster: self.token_cluster(),
            realm,
            placement: Placement(0),
            shard: SHARD,
            epoch: self.group.state().epoch,
            index,
        };
        token.encode()
    }

    /// The start of the cluster id, which marks this cluster's tokens.
    pub(crate) fn token_cluster(&self) -> [u8; 8] {
        let mut cluster = [0; 8];
        cluster.copy_from_slice(&self.cluster_id().0.as_bytes()[..8]);
        cluster
    }

    /// The leader's client address, if a leader is known.
    pub(crate) fn leader_client_address(&self) -> Option<String> {
        let leader = self.leadership().leader?;
        self.group
            .with_member(leader, |addresses| addresses.client.clone())
    }

    /// The leader's admin address, if a leader is known.
    pub(crate) fn leader_admin_address(&self) -> Option<String> {
        let leader = self.leadership().leader?;
        self.group
            .with_member(leader, |addresses| addresses.admin.clone())
    }

    /// The failure of a node that is not the leader. It names the leader if one is known.
    pub(crate) fn not_leader(&self) -> Failure {
        let problem = Problem::new(Reason::NotLeader, "this node is not the leader of the shard");
        match self.leader_client_address() {
            Some(leader) => problem.fact("leader", leader).into(),
            None => problem.into(),
        }
    }
}

fn turned_away() -> Failure {
    reached!("core.turned-away");
    Failure::new(Reason::NodeNotServing, "this node is stopping; use another node")
}
