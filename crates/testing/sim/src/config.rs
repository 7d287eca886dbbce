//! The configuration of a run. It is drawn from a seed, printed, hashed, stored with a failure, and
//! shrunk.
//!
//! A seed stands for the same run only while the drawing code stays the same. A stored
//! configuration always stands for the same run (with the same program), so regressions store all
//! of it. It consists of lists and numbers, so that [`crate::runner::shrink`] can remove parts and
//! check whether the run still fails.

mod fault;
mod life;

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

pub use self::fault::{DamagedPart, DiskFailure, Fault, IdentityPart, Target};
pub use self::life::{Chapter, Life};

/// A node's number, from 1.
pub type Node = u64;

/// The configuration of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Configuration {
    /// The seed for the simulator (scheduling, latencies) and for the disks.
    pub seed: u64,
    /// Where the configuration came from: `swarm` if it was generated at random, or else the name
    /// of a stored scenario.
    pub scenario: String,
    /// The number of initial members, which bootstrap the cluster: 3 to 5.
    pub nodes: u64,
    /// How long faults and clients are active, in simulated milliseconds.
    pub safety_ms: u64,
    /// The network's latency and loss while no fault is active.
    pub network: Network,
    /// The disks' latencies while no fault is active.
    pub disk: Disk,
    /// The realm's rules that affect what clients see.
    pub realm: RealmRules,
    /// If set, the run simulates a cluster that an earlier release created. The upgrade becomes
    /// final once all nodes have run for this many seconds without a restart, or never if the value
    /// is `0`. `None` means that this release created the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade_final_after_s: Option<u64>,
    /// Whether the simulated upgrade starts from the previous release. Otherwise the cluster starts
    /// below the floor, as the first release created it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub upgrades_from_last: bool,
    /// Whether the nodes have a root key, and so encrypt secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub root_key: bool,
    /// The zones and regions. `None`: no node has a zone or a region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<Regions>,
    /// The clients' workload.
    pub workload: Workload,
    /// An initial member that loses its power during the bootstrap, and is restarted shortly
    /// afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<BootstrapCrash>,
    /// The faults, ordered by time.
    pub faults: Vec<ScheduledFault>,
    /// The fault that stays in effect after all other faults have ended.
    pub ending: PermanentFault,
    /// If set, the run is a long life: its cluster is repeatedly lost and restored. That replaces
    /// the usual phases and their faults. It uses only the workload's `clients`, `pause_ms`,
    /// `deadline_ms` and `sessions`, and the realm's grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<Life>,
    /// A bug to plant in this run, if the program was built with planted bugs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planted: Option<String>,
}

impl Configuration {
    /// Whether the cluster starts at feature level 1, which its first leader must raise.
    pub fn starts_below_floor(&self) -> bool {
        self.upgrade_final_after_s.is_some() && !self.upgrades_from_last
    }

    /// Whether the network may deliver a request twice.
    pub fn may_duplicate_requests(&self) -> bool {
        let is_twin = |scheduled: &ScheduledFault| matches!(scheduled.fault, Fault::Duplicates { .. });
        self.faults.iter().any(is_twin)
    }
}

/// Latency and loss of every message, in every direction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// Minimum latency of a message, in microseconds.
    pub latency_min_us: u64,
    /// Maximum latency of a message, in microseconds.
    pub latency_max_us: u64,
    /// The fraction of messages that are lost and retransmitted later.
    pub loss: f64,
    /// The fraction of refused connections that get no reply until the caller gives up, as with a
    /// firewall that drops packets.
    pub silent: f64,
    /// The bandwidth of each link. `None`: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kbit_per_s: Option<NonZeroU64>,
}

/// The voters are in the zones `a`, `b` and `c` of one region. Other regions are far away.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Regions {
    /// The zones in which the leader should be, best first.
    pub leader_zones: Vec<String>,
    /// For each far region, how much longer a message to or from it takes, in milliseconds.
    pub latencies_ms: Vec<u64>,
}

/// How long syncs and reads take.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// Minimum duration of a sync, in microseconds.
    pub sync_min_us: u64,
    /// Each sync takes longer than the minimum by a random time up to this, in microseconds.
    pub sync_jitter_us: u64,
    /// How likely it is that a row is not in memory. Reading such a row takes as long as a sync.
    #[serde(default)]
    pub cold_percent: u8,
}

/// The realm's rules, with periods short enough to end within a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RealmRules {
    /// How long a released identifier stays reserved, in milliseconds.
    pub quarantine_ms: u64,
    /// How long a deleted account can be undeleted, in milliseconds.
    pub deletion_grace_ms: u64,
    /// The maximum age of a request id, in milliseconds.
    pub request_window_ms: u64,
    /// The number of failed logins in a row after which an account is restricted. `0` means no
    /// limit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub login_failures_max: u32,
    /// Whether the realm has search indexes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub search: bool,
}

/// The clients' workload: how many there are, and which actions they take.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workload {
    /// How many clients work at the same time.
    pub clients: u32,
    /// Mean pause between two operations of a client, in milliseconds.
    pub pause_ms: u64,
    /// The number of accounts that most operations use.
    pub hot_accounts: u32,
    /// The number of accounts that are rarely used.
    pub tail_accounts: u32,
    /// The fraction of operations that go to the `hot_accounts`.
    pub hot_share: f64,
    /// The number of identifiers that all clients compete for.
    pub identifiers: u32,
    /// How long a client waits for an answer, in milliseconds.
    pub deadline_ms: u64,
    /// The minimum number of calls per second. When the clients make fewer because they wait for
    /// answers, additional clients read accounts. `None` means no minimum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls_per_second_min: Option<u32>,
    /// The clients stop after this many calls, even before `safety_ms` has passed. `None` means no
    /// maximum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls_max: Option<u64>,
    /// How many consumers follow the changes of all accounts.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub consumers: u32,
    /// Whether callers need roles, and a caller's role changes during the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub roles: bool,
    /// Whether additional clients use credentials, codes and restrictions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub logins: bool,
    /// Whether additional clients use session collections, in which the server can end sessions.
    /// This takes effect only with `logins`, or if [`Configuration::life`] is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sessions: bool,
    /// Whether an intruder attacks second factors, refresh tokens and whole accounts. In a long
    /// life, this needs `sessions`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takeovers: bool,
    /// Whether additional clients use items, and other realms.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub items: bool,
    /// Whether people are erased and withdraw their consent, and keys are rotated. Needs a root
    /// key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privacy: bool,
    /// How often each action is chosen, relative to the others. Zero or absent means never.
    pub weights: std::collections::BTreeMap<Action, u32>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// One kind of action of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Create an account with identifiers that other clients want too.
    Create,
    /// Update an account without an etag, or several accounts in one request.
    Update,
    /// Read an account, then update it with its etag.
    UpdateChecked,
    /// Add, remove or replace identifiers.
    ChangeIdentifiers,
    /// Remove an identifier from one account and add it to another.
    MoveIdentifier,
    /// Move an identifier from one account to another in one step.
    TransferIdentifier,
    /// Verify an identifier with a code, then release it and let another account take it.
    VerifyIdentifier,
    /// Merge two accounts.
    MergeAccounts,
    /// Delete an account.
    Delete,
    /// Undelete an account.
    Undelete,
    /// Linearizable read of an account.
    Get,
    /// Linearizable read of several accounts at once, by id or by identifier.
    BatchGet,
    /// Linearizable lookup by identifier.
    Lookup,
    /// Read that may be stale, within a bound.
    GetStale,
    /// Read from another node, using the consistency token of the last response.
    GetWithToken,
    /// Read the list of accounts page by page, while others write.
    List,
    /// Import a stream of accounts. The import is interrupted and resumed.
    Import,
    /// Send the same request many times at once.
    RetryStorm,
    /// Retry a request long after it was answered.
    LateDuplicate,
    /// Read all accounts as a stream.
    Export,
    /// Restrict an account temporarily, place a legal hold on it, or purge it immediately.
    Lifecycle,
}

/// A power cut at a named crash point, during the bootstrap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapCrash {
    /// The name of the crash point.
    pub point: String,
    /// How many times initial members pass the crash point before the power cut.
    pub passes: u64,
}

/// A fault and when it happens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScheduledFault {
    /// When the fault begins, in simulated milliseconds since the clients started.
    pub at_ms: u64,
    /// How long the fault lasts, in milliseconds. Then it is undone, for example by restarting the
    /// node.
    pub for_ms: u64,
    /// The fault to inject.
    pub fault: Fault,
}

/// The fault that stays in effect after all other faults have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PermanentFault {
    /// No fault remains. All nodes must converge.
    Healed,
    /// A minority of the voters stays down. The others must continue.
    MinorityDown,
    /// All messages from one node to one other stay lost. Only one of these two nodes may fall
    /// behind.
    OneWayLink,
}

impl Configuration {
    /// A hash of this configuration (FNV-1a of its stored form). It shows whether two runs had the
    /// same configuration.
    pub fn hash(&self) -> String {
        let text = toml::to_string(self).unwrap_or_default();
        let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        format!("{hash:016x}")
    }
}
