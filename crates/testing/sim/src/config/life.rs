//! The configuration of a long life: a run in which the cluster is repeatedly lost and restored.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::Fault;

/// One in this many seeds gives a long life (a run with restores). The number is odd, so that such
/// runs have both odd and even seeds.
const LONG_LIFE_SEED_INTERVAL: u64 = 11;

/// A long life: a run in which the same simulated users work on a cluster, and then on the clusters
/// that are restored from it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Life {
    /// Whether nodes bootstrap a cluster only on an operator's command. Otherwise they have the
    /// configuration files of release 0.3.0, in which a restored node lists itself as the only
    /// initial member.
    pub founds_on_command: bool,
    /// The nodes' `history.log_entries`. It decides whether a member that is behind gets entries or
    /// a snapshot.
    pub log_entries: u64,
    /// The steps (chapters) of the run, in order.
    pub chapters: Vec<Chapter>,
}

impl Life {
    /// Whether this seed gives a long life (a run with restores) instead of an ordinary run.
    pub fn is_long_life_seed(seed: u64) -> bool {
        seed.is_multiple_of(LONG_LIFE_SEED_INTERVAL)
    }
}

/// One step of a long life (a run with restores), such as a fault or a restore. The cluster is
/// healthy before and after each chapter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Chapter {
    /// One of the faults that ordinary runs have.
    Fault {
        /// The fault to inject.
        fault: Fault,
        /// How long the fault lasts, in milliseconds.
        for_ms: u64,
    },
    /// A faulty batch job is stopped, and its accounts are repaired by writes with etags during a
    /// fault.
    Repair {
        /// The fault to inject.
        fault: Fault,
        /// How long the fault lasts, in milliseconds.
        for_ms: u64,
    },
    /// The realm mirrors another database, whose changes are copied during a fault.
    Mirror {
        /// The fault to inject.
        fault: Fault,
        /// How long the fault lasts, in milliseconds.
        for_ms: u64,
    },
    /// The cluster's first node loses its disk, and reaches no other node at its start.
    EmptyFirstNode,
    /// A session expires while there is no quorum.
    Outage {
        /// Whether the leader keeps running. Otherwise all nodes lose power.
        leader_stays: bool,
    },
    /// The clocks of all nodes are wrong together, and are then corrected.
    WrongClocks {
        /// How far the clocks are ahead, in milliseconds. Negative: behind.
        by_ms: i64,
        /// How long the clocks stay wrong, in milliseconds.
        for_ms: u64,
        /// Whether all nodes are powered off when the clocks jump, so that no node sees the jump.
        restarts: bool,
    },
    /// Users only use their sessions, which extends (slides) their expiry. Meanwhile, a dry run of
    /// the retention rules lists the inactive accounts.
    Sliding,
    /// A read replica must get 3 MB over a slow link.
    SlowLink {
        /// The link's bandwidth.
        kbit_per_s: NonZeroU64,
        /// Whether the replica is new. Otherwise it is an existing one that was partitioned.
        is_new: bool,
    },
    /// All nodes are lost. The state at the start of an earlier chapter is restored, and the new
    /// cluster grows.
    Restore {
        /// How many chapters the restore goes back. That chapter may belong to an earlier cluster.
        back: usize,
    },
    /// A restore replaces the cluster while it serves, and fences it against writes. Then the fence
    /// is lifted.
    Fence,
    /// The nodes shut down cleanly, and a restore replaces the cluster. Then the fence is lifted.
    Stop,
    /// An account is deleted by mistake, and purged. A restore excludes that purge from being
    /// re-applied.
    Spare,
    /// A member is cut off, and later the others are lost. A new cluster is recovered from that
    /// member's disk, and the new cluster grows.
    Recover,
}
