//! The settings of one node, with units and defaults.
//!
//! Rules that must be the same on all nodes (quarantine, request window, record size, …) are *not*
//! here: they are in the replicated `RealmConfig`. The settings here may differ between nodes.
//!
//! [`Config::validate`] finds mistakes.

mod tls;
mod validation;
mod zones;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use holdfast_consensus::PeerAddresses;
pub use holdfast_keys::RootKeySource;
use holdfast_keys::RootKeys;
use holdfast_types::{AuditKind, ClusterId, Location, NodeId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::tls::{ClientName, IssuerSection, TlsSection};

/// A node's configuration. In TOML each field below is a section.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The identity and data directory of this node.
    pub node: NodeSection,
    /// The cluster it belongs to.
    pub cluster: ClusterSection,
    /// The addresses it listens on.
    pub listen: ListenSection,
    /// Limits on memory, concurrent work and clock offset.
    pub limits: LimitsSection,
    /// Raft timeouts.
    pub raft: RaftSection,
    /// TLS certificates and token issuers. Without this section, nothing is encrypted and only
    /// loopback addresses are allowed.
    pub tls: Option<TlsSection>,
    /// Limits on what callers with few rights may read.
    pub access: AccessSection,
    /// What the audit log records, and how long it is kept.
    pub audit: AuditSection,
    /// Logging.
    pub log: LogSection,
    /// Export of traces.
    pub traces: TracesSection,
    /// Disk space that must stay free.
    pub disk: DiskSection,
    /// How much history is kept.
    pub history: HistorySection,
    /// What the cluster does without an operator.
    pub automation: AutomationSection,
    /// Scheduled backups. Without this section there are none.
    pub backup: Option<BackupSection>,
    /// When erased data is removed from the files, and where erasures are recorded.
    pub erasure: ErasureSection,
    /// The source of the root key. Without this section, secrets are stored unencrypted.
    pub root_key: Option<RootKeySource>,
    /// The previous source of the root key, while the cluster changes to a new one.
    pub previous_root_key: Option<RootKeySource>,
    /// Allows listening on other addresses than loopback without TLS. Every machine that can reach
    /// the ports can then read and change everything. Default: false.
    pub insecure: bool,
}

impl Config {
    /// The root keys that this node may use.
    pub fn root_keys(&self) -> Option<RootKeys> {
        Some(RootKeys::new(
            self.root_key.clone()?,
            self.previous_root_key.clone(),
        ))
    }

    /// The backup location (a directory or a bucket) for the erasure ledger.
    pub fn ledger_place(&self) -> Option<&str> {
        let of_backups = self.backup.as_ref().map(|backup| &backup.place);
        of_backups
            .or(self.erasure.ledger_place.as_ref())
            .map(String::as_str)
    }

    /// The file with the key that encrypts the ledger of erasures.
    pub fn ledger_key_file(&self) -> Option<&std::path::Path> {
        let of_backups = self.backup.as_ref().and_then(|backup| backup.key_file.as_deref());
        of_backups.or(self.erasure.ledger_key_file.as_deref())
    }

    /// The pause between two copies of the ledger.
    pub fn ledger_interval(&self) -> std::time::Duration {
        let of_backups = self.backup.as_ref().map(|backup| backup.log_interval_seconds);
        std::time::Duration::from_secs(of_backups.unwrap_or(60))
    }
}

/// `[erasure]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ErasureSection {
    /// Erasure compaction, which rewrites all data files, begins once an erasure is this old,
    /// seconds. At most 86400, which is a day and the default.
    pub pass_after_s: u64,
    /// Directory or bucket for the erasure ledger, in a cluster without `[backup]`. Use your backup
    /// location. Default: none, and a restore undoes later erasures.
    pub ledger_place: Option<String>,
    /// File with the key that encrypts the ledger in `ledger_place`. Use the key that you give to
    /// `backup create`. Default: none, and the ledger is not encrypted.
    pub ledger_key_file: Option<PathBuf>,
}

impl Default for ErasureSection {
    fn default() -> Self {
        ErasureSection {
            pass_after_s: 86_400,
            ledger_place: None,
            ledger_key_file: None,
        }
    }
}

/// `[node]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSection {
    /// This node's ID, 1 or higher. Never reused: a machine that lost its data gets a new ID. No
    /// default.
    pub id: NodeId,
    /// Directory for the data. No other node may use it. Default: `data`.
    pub data_dir: PathBuf,
    /// This node's failure domain, such as its data centre or availability zone. Up to 63 letters,
    /// digits, `-`, `_` and `.`. Default: none.
    pub zone: Option<String>,
    /// This node's region: a group of zones within a few milliseconds of each other. Same format as
    /// `zone`. Default: none.
    pub region: Option<String>,
    /// Whether this node is a read replica: a learner that never gets a vote. Default: false.
    pub read_replica: bool,
    /// The name or IP address at which others reach this node, if it joins with `cluster.join`, or
    /// is restored or recovered. Default: the IP addresses in `[listen]`.
    pub host: Option<String>,
}

impl Default for NodeSection {
    fn default() -> Self {
        NodeSection {
            id: 0,
            data_dir: PathBuf::from("data"),
            zone: None,
            region: None,
            read_replica: false,
            host: None,
        }
    }
}

/// `[cluster]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterSection {
    /// The cluster's UUID. It is the same on all nodes and never changes. No default: generate one
    /// with `uuidgen` when you plan the cluster.
    pub id: Uuid,
    /// The nodes that bootstrap the cluster while none of them has data. Each entry has a node's
    /// `id` and its addresses `peer`, `client` and `admin`, as `host:port`. The list must be the
    /// same on each of these nodes. Leave it out on a node that joins later. Ignored once the
    /// cluster exists, except by `automation.rebuild_empty`.
    pub initial_members: Vec<InitialMember>,
    /// When the initial members bootstrap the cluster: `on-command` (with `holdfast cluster init`)
    /// or `at-first-start`. Use `on-command` in production, because a start without the volume
    /// looks like a first start. Default: `at-first-start`.
    pub found: Found,
    /// If a cluster ID was bootstrapped twice, lets the later cluster serve clients. Set it to the
    /// name of that bootstrap, from the alarm TWO_CLUSTERS. Default: none.
    pub keep_founding: Option<String>,
    /// Seed addresses: the peer ports of some members, as `host:port`. A node without data asks
    /// them to add it as a learner. Default: none, and the node waits for
    /// `holdfast cluster add-learner`.
    pub join: Vec<String>,
    /// Whether this node compresses the log entries and snapshots that it sends to another region.
    /// Default: true.
    pub compress_between_regions: bool,
}

impl Default for ClusterSection {
    fn default() -> Self {
        ClusterSection {
            id: Uuid::nil(),
            initial_members: Vec::new(),
            found: Found::AtFirstStart,
            keep_founding: None,
            join: Vec::new(),
            compress_between_regions: true,
        }
    }
}

/// When the nodes of `cluster.initial_members` bootstrap the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Found {
    /// As soon as all of them run without data.
    AtFirstStart,
    /// When an operator calls InitCluster.
    OnCommand,
}

/// One entry of `cluster.initial_members`. Other nodes and clients connect to these addresses. Each
/// is `host:port`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialMember {
    /// The member's `node.id`.
    pub id: NodeId,
    /// Address of its peer port.
    pub peer: String,
    /// Address of its client port.
    pub client: String,
    /// Address of its admin port.
    pub admin: String,
}

impl InitialMember {
    /// The member's addresses, without the ID of a data directory.
    pub fn addresses(&self) -> PeerAddresses {
        PeerAddresses {
            peer: self.peer.clone(),
            client: self.client.clone(),
            admin: self.admin.clone(),
            directory: None,
        }
    }
}

/// `[listen]`: IP address and port of each endpoint. Defaults for node N: loopback, ports 7100+N
/// (client), 7200+N (admin), 7300+N (peer), 7400+N (metrics). Except for `metrics`, an address that
/// other machines can reach needs `[tls]`, or the option `--insecure`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub struct ListenSection {
    /// AccountService, BatchService, ChangeService, CredentialService, IdentifierService,
    /// ItemService, LifecycleService, NodeService, PrivacyService, health and reflection.
    pub client: Option<SocketAddr>,
    /// ClusterService, RealmService, AccessService, PrivacyAdminService, health and reflection.
    pub admin: Option<SocketAddr>,
    /// Connections from other nodes.
    pub peer: Option<SocketAddr>,
    /// HTTP: `/metrics`, `/healthz`, `/readyz`, and the console at `/`.
    pub metrics: Option<SocketAddr>,
}

/// `[limits]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsSection {
    /// Memory that this process should stay within, MiB. Half of it is for RocksDB's memtables and
    /// the block cache, and a quarter limits the bytes of requests in progress. Arriving requests
    /// and unread responses may take another quarter on the client port, and less on the others.
    /// Beyond that, stalled calls end with RESOURCE_EXHAUSTED. Of what exceeds 128 MiB, a sixteenth
    /// is for the newest log entries. Recently used accounts and sessions get a quarter of what
    /// exceeds 192 MiB, but at least 32 MiB, or a sixth of a smaller budget. Default: a quarter of
    /// the memory of the machine or container, and at least 512.
    pub memory_budget_mib: u64,
    /// Maximum number of concurrent calls that write. A batch counts as one. Further ones are
    /// refused with RESOURCE_EXHAUSTED. Default: 2048.
    pub max_in_flight_writes: usize,
    /// Maximum number of concurrent reads. Default: 4096.
    pub max_in_flight_reads: usize,
    /// Maximum number of concurrent streams (imports and exports). Default: 16.
    pub max_streams: usize,
    /// Maximum number of concurrent change streams (`WatchAccounts`). Default: 64.
    pub max_watches: usize,
    /// Maximum number of connections for each of the four ports. Further ones are closed
    /// immediately. Each connection takes a file descriptor, and the data may take half of the
    /// limit on open files (`ulimit -n`). So that limit should be at least eight times this number.
    /// Default: 1024.
    pub max_connections: usize,
    /// Maximum size of a message, bytes. Default: 4194304, which is also gRPC's default. A request
    /// with more than 10,000 items in its lists, or more than 200,000 messages in the lists of
    /// these items, is refused before it is decoded.
    pub max_message_bytes: usize,
    /// Maximum number of items of one import in progress at once. A larger window uses more cores
    /// and concurrent disk reads. Default: 1024.
    pub import_window: usize,
    /// Maximum number of rows that a list call reads before it returns a page token. Default:
    /// 20000.
    pub scan_budget_rows: usize,
    /// Number of threads for requests, Raft and timers. Disk access has other threads, and so have
    /// exports, backups and the reading of changes. 0 means one per core, which is right if the
    /// node has the machine to itself. Several nodes on one machine should divide its cores among
    /// them. Default: 0.
    pub worker_threads: usize,
    /// Maximum clock skew between this node and the median of its peers, milliseconds. Beyond it,
    /// the node proposes no writes and transfers leadership. Default: 500.
    pub clock_offset_ms_max: u64,
}

impl Default for LimitsSection {
    fn default() -> Self {
        LimitsSection {
            memory_budget_mib: 512,
            max_in_flight_writes: 2048,
            max_in_flight_reads: 4096,
            max_streams: 16,
            max_watches: 64,
            max_connections: 1024,
            max_message_bytes: 4 * 1024 * 1024,
            import_window: 1024,
            scan_budget_rows: 20_000,
            worker_threads: 0,
            clock_offset_ms_max: 500,
        }
    }
}

impl LimitsSection {
    /// Maximum number of bytes of requests in flight: a quarter of the memory budget.
    pub fn in_flight_bytes_max(&self) -> u64 {
        self.memory_budget_mib * 1024 * 1024 / 4
    }

    /// The memory budget minus the fixed overhead of the program, its threads and its phone number
    /// tables, in bytes.
    pub fn free_bytes(&self) -> usize {
        let budget = self.memory_budget_bytes();
        budget.saturating_sub(128 << 20).max(budget / 2)
    }

    /// The size of the row cache, bytes.
    pub fn row_cache_bytes(&self) -> usize {
        self.cache_bytes() - self.lookup_cache_bytes()
    }

    /// The size of the cache of lookups by key, bytes.
    pub fn lookup_cache_bytes(&self) -> usize {
        self.cache_bytes() / 4
    }

    /// The combined size of the row cache and the lookup cache, in bytes. A hit in either costs a
    /// tenth of a read from the engine's cache. They get about a quarter of a large memory budget.
    /// With a small budget, they get enough for the active sessions.
    fn cache_bytes(&self) -> usize {
        let budget = self.memory_budget_bytes();
        (budget.saturating_sub(192 << 20) / 4).max((budget / 6).min(32 << 20))
    }

    fn memory_budget_bytes(&self) -> usize {
        usize::try_from(self.memory_budget_mib * 1024 * 1024).unwrap_or(usize::MAX)
    }
}

/// `[raft]`. A follower starts an election if it hears nothing from the leader for
/// `election_timeout_ms_max` (the lease) plus a random time between the two timeouts: 1000 to 1300
/// ms with the defaults. It does not wait if the leader's machine refuses connections.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RaftSection {
    /// Interval between the leader's heartbeats, milliseconds. Default: 100.
    pub heartbeat_ms: u64,
    /// Lower bound of the random part of the election timeout, milliseconds. Default: 350.
    pub election_timeout_ms_min: u64,
    /// Upper bound of the random part, and length of the lease, milliseconds. Default: 650.
    pub election_timeout_ms_max: u64,
}

impl Default for RaftSection {
    fn default() -> Self {
        RaftSection {
            heartbeat_ms: 100,
            election_timeout_ms_min: 350,
            election_timeout_ms_max: 650,
        }
    }
}

/// `[access]`. Once roles are assigned, only `pipeline` and `operator` may read all accounts. Each
/// node counts the distinct accounts that it returns to any other caller, for 24 hours from the
/// first one or until it restarts. Beyond the limit, further accounts are refused with
/// ROLE_MISSING. 0 means no limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessSection {
    /// Maximum number of accounts that a caller with the role `reader`, `application` or `login`
    /// gets from lists and searches. Reads by ID or identifier do not count. Default: 100000.
    pub listed_accounts_per_day_max: usize,
    /// Maximum number of accounts that a caller with only the role `support` gets from any call.
    /// Default: 10000.
    pub support_accounts_per_day_max: usize,
}

impl Default for AccessSection {
    fn default() -> Self {
        AccessSection {
            listed_accounts_per_day_max: 100_000,
            support_accounts_per_day_max: 10_000,
        }
    }
}

/// `[audit]`. The oldest records of a kind are deleted once either of its limits is reached. The
/// limits of the leader apply, so use the same section on all nodes. A record that names an account
/// takes about 70 bytes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditSection {
    /// The roles whose reads are audited per account: each account that such a caller sees gets a
    /// record. Default: `["support"]`.
    pub reads_by: Vec<String>,
    /// How long records of operators' actions are kept, days. Default: 400.
    pub act_days: u64,
    /// Size limit for records of operators' actions, MiB. Default: 64.
    pub act_mib: u64,
    /// How long records of exports are kept, days. Default: 400.
    pub export_days: u64,
    /// Size limit for records of exports, MiB. Default: 64.
    pub export_mib: u64,
    /// How long records of credential reads are kept, days. Default: 90.
    pub credential_read_days: u64,
    /// Size limit for records of credential reads, MiB. Default: 256.
    pub credential_read_mib: u64,
    /// How long records of refused calls are kept, days. Default: 90.
    pub refusal_days: u64,
    /// Size limit for records of refused calls, MiB. Default: 64.
    pub refusal_mib: u64,
    /// How long records of account reads are kept, days. Default: 90.
    pub read_days: u64,
    /// Size limit for records of account reads, MiB. Default: 256.
    pub read_mib: u64,
    /// How long records of purges after the grace period are kept, days. Default: 400.
    pub purge_days: u64,
    /// Size limit for records of purges, MiB. Default: 256.
    pub purge_mib: u64,
}

impl Default for AuditSection {
    fn default() -> Self {
        AuditSection {
            reads_by: vec!["support".into()],
            act_days: 400,
            act_mib: 64,
            export_days: 400,
            export_mib: 64,
            credential_read_days: 90,
            credential_read_mib: 256,
            refusal_days: 90,
            refusal_mib: 64,
            read_days: 90,
            read_mib: 256,
            purge_days: 400,
            purge_mib: 256,
        }
    }
}

impl AuditSection {
    /// How long the records of a kind are kept, in days, and how much space they may take, in MiB.
    pub fn limits(&self, kind: AuditKind) -> (u64, u64) {
        match kind {
            AuditKind::Act => (self.act_days, self.act_mib),
            AuditKind::Export => (self.export_days, self.export_mib),
            AuditKind::CredentialRead => (self.credential_read_days, self.credential_read_mib),
            AuditKind::Refusal => (self.refusal_days, self.refusal_mib),
            AuditKind::Read => (self.read_days, self.read_mib),
            AuditKind::Purge => (self.purge_days, self.purge_mib),
        }
    }
}

/// `[log]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSection {
    /// `human` or `json`. Default: human.
    pub format: LogFormat,
    /// Level, or `target=level` pairs separated by commas. `holdfast cluster log-level` changes it
    /// while the node runs. Default: `info,openraft=error`. At `warn`, openraft logs many lines
    /// per minute while a member is down. The target `audit` has at least the level `info`.
    pub level: String,
    /// Requests that take at least this long are logged with the time of each stage, milliseconds.
    /// Streams and membership changes are not. 0 turns this log off. Default: 500.
    pub slow_request_ms: u64,
}

impl Default for LogSection {
    fn default() -> Self {
        LogSection {
            format: LogFormat::Human,
            level: "info,openraft=error".into(),
            slow_request_ms: 500,
        }
    }
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// `[traces]`. Sends the spans of requests to an OpenTelemetry collector. Use the same section on
/// all nodes. Without `endpoint`, nothing is sent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TracesSection {
    /// Address at which the collector accepts OTLP over gRPC: `http://HOST:PORT` or
    /// `https://HOST:PORT`, usually with port 4317. Default: none.
    pub endpoint: Option<String>,
    /// The CA certificate that signed the collector's certificate, PEM. Required for `https`.
    pub ca: Option<PathBuf>,
    /// Fraction of the requests that are traced, from 0 to 1. If a caller traces its requests
    /// itself, the flag `sampled` in its `traceparent` decides instead. Default: 1.
    pub sampling_ratio: f64,
}

impl Default for TracesSection {
    fn default() -> Self {
        TracesSection {
            endpoint: None,
            ca: None,
            sampling_ratio: 1.0,
        }
    }
}

/// `[disk]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskSection {
    /// New accounts and new items are refused while less disk space than this is free, MiB, or less
    /// than a fiftieth of the size of the stored data. Reads, updates and deletes still work. The
    /// refusals end once 10 % more is free. Default: 1024.
    pub reserve_mib: u64,
    /// Size of the ballast file in the data directory, MiB. The node deletes it when the disk is
    /// about to run out. 0 means no file. Default: 256.
    pub ballast_mib: u64,
}

impl Default for DiskSection {
    fn default() -> Self {
        DiskSection {
            reserve_mib: 1024,
            ballast_mib: 256,
        }
    }
}

/// `[history]`. The limits are numbers of changes, because these determine how much disk space
/// history takes. A log entry has one change or many.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HistorySection {
    /// Maximum number of applied changes kept in the Raft log for followers that fall behind. A
    /// follower that is further behind gets a snapshot. With more than 1 GiB of data, the leader
    /// keeps more for such a follower, until the log has a tenth of the size of the data, and for
    /// three days at most. Default: 200000.
    pub log_entries: u64,
    /// Maximum number of changes kept for streams and histories, besides the realm's rules
    /// `change_retention` and `change_log_bytes_max`. 0 means that only these rules apply. Default:
    /// 0.
    pub change_entries: u64,
}

impl Default for HistorySection {
    fn default() -> Self {
        HistorySection {
            log_entries: 200_000,
            change_entries: 0,
        }
    }
}

/// `[automation]`. What the cluster does without an operator. Except for `scrub_interval_s`,
/// `rebuild_damaged` and `rebuild_empty`, the settings of the leader apply, so use the same ones on
/// all nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AutomationSection {
    /// An upgrade is finalized once all nodes have run the new release for this long without a
    /// restart, seconds. Until then, you can roll back to the previous release, and requests that
    /// need the new one are refused. With 0, the default, only `holdfast cluster upgrade
    /// --finalize` finalizes an upgrade, so that you can update your programs first.
    pub finalize_upgrade_after_s: u64,
    /// The target number of voters, an odd number. While there are fewer, a learner that has caught
    /// up is promoted. All other learners are standbys. 0 means that only operators promote.
    /// Default: 0.
    pub voters: u64,
    /// How long a voter may be unreachable before a standby that has caught up replaces it,
    /// seconds. The voter is removed permanently, and its ID is never used again. So allow more
    /// time than a reboot or an upgrade takes. 0 means never. Default: 0.
    pub replace_after_s: u64,
    /// The scrub interval: each node reads all its data once in this time, seconds. This finds
    /// corruption while other nodes still have the data. 0 means never. Default: 604800, which is a
    /// week.
    pub scrub_interval_s: u64,
    /// Whether this node rebuilds itself if its data is corrupt. It then restarts with a new ID and
    /// an empty directory, and gets the state from the other nodes. The corrupt data is kept in
    /// `damaged` in the data directory. While that exists, the node does not rebuild again.
    /// Default: false.
    pub rebuild_damaged: bool,
    /// Whether this node rejoins automatically if its data directory is empty, as after the loss of
    /// a volume. It takes a new ID and gets the state from the other nodes, but only while a quorum
    /// is reachable. It asks the nodes in `cluster.initial_members` and `cluster.join`. Default:
    /// false.
    pub rebuild_empty: bool,
    /// The preferred zones for the leader, best first. Default: none, and leadership stays where it
    /// is.
    pub leader_zones: Vec<String>,
}

impl Default for AutomationSection {
    fn default() -> Self {
        AutomationSection {
            finalize_upgrade_after_s: 0,
            voters: 0,
            replace_after_s: 0,
            scrub_interval_s: 7 * 86_400,
            rebuild_damaged: false,
            rebuild_empty: false,
            leader_zones: Vec::new(),
        }
    }
}

/// `[backup]`. With this section, the cluster backs itself up. A follower archives the log as it
/// grows, and regularly makes a full backup. If it stops, another node continues. All nodes need
/// the same section. Without it, there are only the backups that you make.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupSection {
    /// The backup location: DIR, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or
    /// `az://CONTAINER/PREFIX`. It must exist, and all nodes must reach it. No default.
    pub place: String,
    /// File with the key that encrypts the backups: 64 hexadecimal digits, as from `openssl rand
    /// -hex 32`. Default: none, and the backups are not encrypted.
    pub key_file: Option<PathBuf>,
    /// Interval between two full backups, hours. With 0, there is only the first one, and one after
    /// a gap in the archived log or a new key. Default: 24.
    pub full_interval_hours: u64,
    /// New log entries are archived within this time, seconds. It is the recovery point objective
    /// (RPO): if all nodes are lost, newer changes may be lost with them. Default: 60.
    pub log_interval_seconds: u64,
    /// The window for point-in-time recovery, days. Older scheduled backups are deleted. 0 means
    /// that all are kept. Default: 30.
    pub keep_days: u64,
    /// Maximum rate of a backup, MB per second. It must be higher than the rate at which the log
    /// grows. Default: 50.
    pub rate_mb_max: u64,
}

impl Default for BackupSection {
    fn default() -> Self {
        BackupSection {
            place: String::new(),
            key_file: None,
            full_interval_hours: 24,
            log_interval_seconds: 60,
            keep_days: 30,
            rate_mb_max: 50,
        }
    }
}

/// One mistake in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigProblem {
    /// Path of the field, as in `raft.heartbeat_ms`.
    pub field: String,
    /// What is wrong, and what a valid value is.
    pub message: String,
}

impl fmt::Display for ConfigProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

impl Config {
    /// The cluster this node belongs to.
    pub fn cluster_id(&self) -> ClusterId {
        ClusterId(self.cluster.id)
    }

    /// The zone and region in which this node runs.
    pub fn location(&self) -> Location {
        Location {
            zone: self.node.zone.clone().unwrap_or_default(),
            region: self.node.region.clone().unwrap_or_default(),
            read_replica: self.node.read_replica,
        }
    }

    /// Changes the node ID after a rebuild, and keeps the ports.
    pub fn change_node_id(&mut self, id: NodeId) {
        // Pin the listen addresses first, because their default ports depend on the node ID.
        self.listen = ListenSection {
            client: Some(self.listen_client()),
            admin: Some(self.listen_admin()),
            peer: Some(self.listen_peer()),
            metrics: Some(self.listen_metrics()),
        };
        self.node.id = id;
    }

    /// Whether this node is one of the initial members, which bootstrap the cluster. A rebuilt node
    /// is not.
    pub fn is_initial_member(&self) -> bool {
        let mut members = self.cluster.initial_members.iter();
        members.any(|member| member.id == self.node.id)
    }

    /// The bootstrap name in `cluster.keep_founding`. With it, an operator chooses which of two
    /// clusters with the same ID to keep.
    pub fn bootstrap_name_to_keep(&self) -> Option<u64> {
        u64::from_str_radix(self.cluster.keep_founding.as_ref()?, 16).ok()
    }

    /// Whether `cluster.join` names a node that is not an initial member.
    pub fn has_other_seeds(&self) -> bool {
        let members = &self.cluster.initial_members;
        let is_other = |seed: &String| members.iter().all(|member| member.peer != *seed);
        self.cluster.join.iter().any(is_other)
    }

    /// The addresses at which others reach this node: its entry in `cluster.initial_members`, or
    /// else `node.host` with its ports. `None` if the node listens on a wildcard address and has no
    /// host name.
    pub fn own_addresses(&self) -> Option<PeerAddresses> {
        let mut members = self.cluster.initial_members.iter();
        if let Some(me) = members.find(|member| member.id == self.node.id) {
            return Some(me.addresses());
        }
        let at = |listener: SocketAddr| {
            (self.node.host.is_some() || !listener.ip().is_unspecified())
                .then(|| self.advertised_address(listener))
        };
        Some(PeerAddresses {
            peer: at(self.listen_peer())?,
            client: at(self.listen_client())?,
            admin: at(self.listen_admin())?,
            directory: None,
        })
    }

    /// The address at which others reach a port of this node, as `host:port`.
    pub fn advertised_address(&self, listener: SocketAddr) -> String {
        match &self.node.host {
            Some(host) if host.contains(':') => format!("[{host}]:{}", listener.port()),
            Some(host) => format!("{host}:{}", listener.port()),
            None => listener.to_string(),
        }
    }

    /// Address of AccountService.
    pub fn listen_client(&self) -> SocketAddr {
        self.listen.client.unwrap_or_else(|| self.loopback_address(7100))
    }

    /// Address of ClusterService, RealmService and AccessService.
    pub fn listen_admin(&self) -> SocketAddr {
        self.listen.admin.unwrap_or_else(|| self.loopback_address(7200))
    }

    /// Address for the other nodes.
    pub fn listen_peer(&self) -> SocketAddr {
        self.listen.peer.unwrap_or_else(|| self.loopback_address(7300))
    }

    /// Address of the metrics endpoint.
    pub fn listen_metrics(&self) -> SocketAddr {
        self.listen.metrics.unwrap_or_else(|| self.loopback_address(7400))
    }

    fn loopback_address(&self, base: u16) -> SocketAddr {
        // Validation refuses a default port for IDs above 99, so no two nodes have the same
        // default.
        SocketAddr::new(
            IpAddr::V4(Ipv4Addr::LOCALHOST),
            base + (self.node.id % 100) as u16,
        )
    }

    fn listen_addresses(&self) -> [(&'static str, Option<SocketAddr>, SocketAddr); 4] {
        [
            ("listen.client", self.listen.client, self.listen_client()),
            ("listen.admin", self.listen.admin, self.listen_admin()),
            ("listen.peer", self.listen.peer, self.listen_peer()),
            ("listen.metrics", self.listen.metrics, self.listen_metrics()),
        ]
    }
}
