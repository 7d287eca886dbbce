//! This node's replica of the shard, and the `node` that hosts it.
//!
//! `reads` makes the local state as fresh as a caller requires, and `rows` reads it. `realms` and
//! `rules` find the two rows that every call needs: its realm and the access rules. `keys` unwraps
//! the encryption keys, `time` provides the cluster's time, and `expiry` keeps expired items out of
//! responses. `lookup_cache` caches session lookups. `floor` keeps a cluster of an old release from
//! serving.
//!
//! Only `write` changes rows. No other module depends on it.
#![forbid(unsafe_code)]

pub mod bootstrap_id;
pub mod collections;
mod expiry;
pub mod fence;
mod floor;
pub(crate) mod keys;
pub mod legal_holds;
pub mod lookup_cache;
pub mod node;
pub mod purged;
pub mod reads;
mod realm_cache;
pub mod realms;
pub mod rows;
pub mod rules;
mod time;
pub mod write;

use std::any::Any;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdfast_accounts::Versioned;
use holdfast_consensus::{Group, Leadership};
use holdfast_machine::{State, layout};
use holdfast_markers::{planted, reached};
use holdfast_node_base::admission::{Permit, WorkKind};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_storage::engine::{Engine, EngineError, Usage, View};
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{ConsistencyToken, Family, Placement, Realm, RealmNumber, ShardId};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use parking_lot::Mutex;

use self::keys::UnwrappedKeys;
use self::lookup_cache::LookupCache;
use self::realm_cache::RealmCache;
use self::rules::AccessCache;
use crate::node::{Node, stopping_error};

/// The ID of the cluster's only shard.
pub const SHARD: ShardId = ShardId(0);

/// The Raft group of the shard, its rows and their caches.
pub struct Shard {
    /// The process that hosts this replica.
    pub node: Arc<Node>,
    /// The Raft group that replicates the shard.
    pub group: Group,
    /// The storage engine with the replica's rows.
    pub engine: Arc<dyn Engine>,
    /// The cache of decoded realm rows.
    pub realms: RealmCache,
    /// The cache of the decoded access rules.
    pub access: AccessCache,
    /// The cache of item lookups by key.
    pub lookups: LookupCache,
    /// The data keys that this node has unwrapped.
    pub keys: UnwrappedKeys,
    /// Whether a restore has fenced (replaced) this cluster, as last read from the backup location.
    pub fence: Mutex<fence::FenceStatus>,
    /// Set once the feature level is known to have reached the floor. The level never falls.
    has_reached_floor: AtomicBool,
}

impl Shard {
    /// Wraps a started Raft group and its engine, with empty caches and no unwrapped keys.
    pub fn new(node: Arc<Node>, group: Group, engine: Arc<dyn Engine>) -> Self {
        Shard {
            keys: UnwrappedKeys::new(&node.config),
            lookups: LookupCache::new(node.config.limits.lookup_cache_bytes()),
            node,
            group,
            engine,
            realms: RealmCache::default(),
            access: AccessCache::default(),
            fence: Mutex::default(),
            has_reached_floor: AtomicBool::new(false),
        }
    }

    /// The leadership as far as this node knows. A leader is not ready while its state may have
    /// diverged, because other replicas might skip the entries that it evaluates on that state.
    pub fn leadership(&self) -> Leadership {
        let mut leadership = *self.group.leadership().borrow();
        leadership.ready = leadership.ready && self.group.trusts_state();
        leadership
    }

    /// The state machine's metadata in this view, such as the log clock and the feature level.
    pub fn machine_state_in(&self, view: &dyn View) -> Result<State, Failure> {
        let stored = view.get(Family::Meta, &layout::state_key(SHARD));
        match stored.map_err(|error| self.stop_on_unreadable_row(&error))? {
            Some(stored) => State::decode(&stored).map_err(|error| self.stop_on_unreadable_row(&error)),
            None => Ok(State::new(SHARD)),
        }
    }

    /// Whether the last membership that this node knows includes it. A new node knows no membership
    /// until the leader adds it.
    pub fn is_member(&self) -> bool {
        self.group.with_member_addresses(self.node.id(), |_| ()).is_some()
    }

    /// Admits a public call if the node is serving and has capacity for it.
    pub fn admit(&self, work: WorkKind, bytes: usize) -> Result<Permit, Failure> {
        self.require_serving()?;
        if planted!("memory-of-calls-kept") {
            std::mem::forget(vec![1_u8; 256 * 1024]);
        }
        if planted!("calls-leave-tasks-behind") {
            drop(tokio::spawn(std::future::pending::<()>()));
        }
        self.node.admission.admit(work, bytes).map_err(|_| {
            Failure::new(
                Reason::Overloaded,
                "this node is already handling as many requests as it allows; back off and retry",
            )
        })
    }

    /// The failure that ends every stream once the node has failed, or may have diverged.
    pub fn health_failure(&self) -> Option<Failure> {
        let suspected = || Some(self.divergence_error()?.outcome(OutcomeView::Unknown).into());
        self.node.failure().or_else(suspected)
    }

    /// The error for all account calls while this replica is suspected of divergence, or belongs to
    /// the later of two clusters that were bootstrapped with one ID.
    fn divergence_error(&self) -> Option<Problem> {
        if let Some(two) = self.unresolved_cluster_id_conflict() {
            return Some(Problem::new(Reason::NodeNotServing, two.to_string()));
        }
        if !self.group.is_suspect() || planted!("suspect-serves") {
            return None;
        }
        reached!("core.suspect-turns-away");
        let why = "the state of this node differs from that of another, and no majority has decided yet; use another node";
        Some(Problem::new(Reason::NodeNotServing, why))
    }

    /// The rows of a realm in a view, with the keys to decrypt its secrets.
    pub fn rows(&self, view: Arc<dyn View>, realm: Arc<Versioned<Realm>>) -> RowView {
        RowView::new(view, realm).with_decryption_keys(&self.keys.ring)
    }

    /// Runs `f` on the applied state, without a read barrier. An unreadable row stops the node.
    pub fn read_applied<T>(&self, f: impl FnOnce(&dyn View) -> Result<T, EngineError>) -> Result<T, Failure> {
        f(&*self.group.view()).map_err(|error| self.stop_on_unreadable_row(&error))
    }

    /// Whether this node lacks one of the data keys that encrypt secrets.
    pub fn is_locked(&self) -> bool {
        self.read_applied(schema::keys::read)
            .is_ok_and(|stored| self.keys.is_locked(&stored.value))
    }

    /// Stops the node because a stored row cannot be read: the row is damaged, or a newer release
    /// wrote it. Returns the failure for the caller. A missing encryption key does not stop the
    /// node, or one outage of a key service would stop every node.
    pub fn stop_on_unreadable_row(&self, error: &(impl Display + Any)) -> Failure {
        if let Some(locked @ EngineError::Locked { .. }) = (error as &dyn Any).downcast_ref() {
            reached!("keys.row-is-locked");
            return keys::missing_key_error(locked);
        }
        reached!("core.row-not-readable");
        self.node
            .fatal
            .report(format!("a stored row cannot be read: {error}"));
        Failure::new(
            Reason::NodeNotServing,
            "this node cannot read its state and is stopping",
        )
    }

    /// Fails for clients once the node has stopped, and while it is suspected of divergence. While
    /// the node starts, calls are admitted, and those that need a leader wait for one. While it
    /// drains or is about to stop, it has told its clients to leave, but still answers those that
    /// have not noticed.
    pub(crate) fn require_serving(&self) -> Result<(), Failure> {
        if self.node.lifecycle.phase() >= Phase::Stopped {
            return Err(stopping_error());
        }
        self.divergence_error()
            .map_or(Ok(()), |problem| Err(problem.into()))
    }

    /// The consistency token of an answer that reflects the log up to `index`.
    pub fn token(&self, realm: RealmNumber, index: u64) -> bytes::Bytes {
        let token = ConsistencyToken {
            cluster: self.node.cluster_id_prefix(),
            realm,
            placement: Placement(0),
            shard: SHARD,
            epoch: self.group.state().epoch,
            index,
        };
        token.encode()
    }

    /// The leader's client address, if a leader is known.
    pub fn leader_client_address(&self) -> Option<String> {
        let leader = self.leadership().leader?;
        self.group
            .with_member_addresses(leader, |addresses| addresses.client.clone())
    }

    /// The leader's admin address, if a leader is known.
    pub fn leader_admin_address(&self) -> Option<String> {
        let leader = self.leadership().leader?;
        self.group
            .with_member_addresses(leader, |addresses| addresses.admin.clone())
    }

    /// The failure of a node that is not the leader. It names the leader if one is known.
    pub fn not_leader(&self) -> Failure {
        let problem = Problem::new(Reason::NotLeader, "this node is not the leader of the shard");
        match self.leader_client_address() {
            Some(leader) => problem.fact("leader", leader).into(),
            None => problem.into(),
        }
    }
}

/// The total size of these column families, in bytes.
pub fn size_of(usage: &Usage, families: &[Family]) -> u64 {
    let wanted = usage
        .families
        .iter()
        .filter(|(family, _)| families.contains(family));
    wanted.map(|(_, bytes)| bytes).sum()
}
