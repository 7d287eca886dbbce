//! The configuration of a long life.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::Fault;

/// One in this many seeds draws a long life. It is odd, so that lives have odd and even seeds.
const ONE_IN: u64 = 11;

/// A run in which the same people use a cluster, and the clusters that take its place.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Life {
    /// Whether nodes found a cluster only on a command. Otherwise they have the files of release
    /// 0.3.0, in which a restored node lists itself as the only founder.
    pub founds_on_command: bool,
    /// The nodes' `history.log_entries`. It decides whether a member that is behind gets entries or
    /// a snapshot.
    pub log_entries: u64,
    /// What happens, one after the other.
    pub chapters: Vec<Chapter>,
}

impl Life {
    /// Whether this seed draws a long life.
    pub fn is_drawn_by(seed: u64) -> bool {
        seed.is_multiple_of(ONE_IN)
    }
}

/// A part of a long life. The cluster is whole before and after each.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Chapter {
    /// A fault of the other runs.
    Fault {
        /// The fault.
        fault: Fault,
        /// How long it lasts, in milliseconds.
        for_ms: u64,
    },
    /// A job is stopped, and accounts are repaired under etags during a fault.
    Repair {
        /// The fault.
        fault: Fault,
        /// How long it lasts, in milliseconds.
        for_ms: u64,
    },
    /// The realm mirrors another database, whose changes are copied during a fault.
    Mirror {
        /// The fault.
        fault: Fault,
        /// How long it lasts, in milliseconds.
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
        /// How far they are ahead, in milliseconds. Negative: behind.
        by_ms: i64,
        /// How long that lasts, in milliseconds.
        for_ms: u64,
        /// Whether all nodes are off when it begins, so that none sees the leap.
        restarts: bool,
    },
    /// People only use their sessions, while retention looks for unused accounts.
    Sliding,
    /// A read replica must get 3 MB over a slow link.
    SlowLink {
        /// The link's bandwidth.
        kbit_per_s: NonZeroU64,
        /// Whether the replica is new. Otherwise it was cut off.
        is_new: bool,
    },
    /// All nodes are lost. The start of a chapter is restored, and the new cluster grows.
    Restore {
        /// How many chapters before this one. It may be one of an earlier cluster.
        back: usize,
    },
    /// A restore replaces the cluster while it serves. Then the fence is lifted.
    Fence,
    /// The nodes stop in order, and a restore replaces the cluster. Then the fence is lifted.
    Stop,
    /// An account is deleted by mistake, and purged. A restore spares it.
    Spare,
    /// A member is cut off, and later the others are lost. It is recovered, and the new cluster
    /// grows.
    Recover,
}
