//! The configuration of a long life: a run in which the cluster is repeatedly lost and restored.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::Fault;

/// One in this many seeds gives a run in which the cluster is lost and restored. The interval is
/// odd, so that both odd and even seeds give such runs.
const SEEDS_PER_LONG_LIFE_RUN: u64 = 11;

/// A long life: a run in which the same simulated users work on a cluster, and then on the clusters
/// that are restored from it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Life {
    /// Whether nodes bootstrap a cluster only on an operator's command. Otherwise they have the
    /// configuration files of release 0.3.0, in which a restored node lists itself as the only
    /// initial member.
    pub founds_on_command: bool,
    /// The nodes' setting `history.log_entries`. It decides whether a lagging member catches up
    /// from log entries or from a snapshot.
    pub log_entries: u64,
    /// The steps (chapters) of the run, in order.
    pub chapters: Vec<Chapter>,
}

impl Life {
    /// Whether this seed gives a long life (a run with restores) instead of an ordinary run.
    pub fn is_long_life_seed(seed: u64) -> bool {
        seed.is_multiple_of(SEEDS_PER_LONG_LIFE_RUN)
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
    /// An operator stops a faulty batch job. Then, while a fault is active, the affected accounts
    /// are repaired with writes that are conditional on etags.
    Repair {
        /// The fault to inject.
        fault: Fault,
        /// How long the fault lasts, in milliseconds.
        for_ms: u64,
    },
    /// The realm mirrors another database, and copies its changes while a fault is active.
    Mirror {
        /// The fault to inject.
        fault: Fault,
        /// How long the fault lasts, in milliseconds.
        for_ms: u64,
    },
    /// The cluster's first node loses its disk, and cannot reach any other node when it restarts.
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
    /// Users do nothing but use their sessions, which extends each session's expiry. Meanwhile, a
    /// dry run of the retention rules lists the inactive accounts.
    Sliding,
    /// A read replica must get 3 MB over a slow link.
    SlowLink {
        /// The link's bandwidth.
        kbit_per_s: NonZeroU64,
        /// Whether the replica is new. Otherwise it is an existing one that was partitioned.
        is_new: bool,
    },
    /// All nodes are lost. The state at the start of an earlier step of the run is restored, and
    /// nodes are added to the new cluster.
    Restore {
        /// How many steps (chapters) of the run the restore goes back. The restored state may be
        /// that of an earlier cluster.
        back: usize,
    },
    /// A restore replaces a cluster that is still serving, and fences the old cluster (blocks its
    /// writes). Then the fence is lifted.
    Fence,
    /// The nodes shut down cleanly, and a restore replaces the cluster. Then the fence that blocks
    /// the old cluster's writes is lifted.
    Stop,
    /// An account is deleted by mistake, and purged. A restore brings it back, because the operator
    /// excludes it from the purges that are re-applied.
    Spare,
    /// One member is partitioned, and later all others are lost. A new cluster is recovered from
    /// that member's disk, and nodes are added to it.
    Recover,
}
