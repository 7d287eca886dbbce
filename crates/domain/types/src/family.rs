//! The tables of a node (column families in RocksDB). They are listed once here, so that every
//! storage engine has the same tables. [`RowKind`](crate::RowKind) lists the rows in each.

/// A table. The discriminant is stored and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Family {
    /// Account records.
    Account = 1,
    /// Credentials, stored separately from the account.
    Credential = 2,
    /// The last logins to each account, and its items. Items have no family of their own, because
    /// earlier releases do not open a data directory with a family that they do not know.
    Activity = 3,
    /// Claims: the rows that reserve each identifier for one account.
    Claim = 4,
    /// Request records: the outcome of each request id, which makes retries idempotent.
    Request = 5,
    /// Deadlines, and what happens when they pass.
    Due = 6,
    /// The change log.
    Change = 7,
    /// Search indexes. Their keys contain personal data, which must not appear in logs.
    Search = 8,
    /// The audit log.
    Audit = 9,
    /// Per-shard metadata: applied log id, membership, clock, epoch, feature level, realms.
    Meta = 10,
    /// Raft log entries.
    RaftLog = 32,
    /// Raft vote, purge mark, snapshot-install marks and node identity. Never part of a snapshot.
    RaftMeta = 33,
}

impl Family {
    /// Every family, in discriminant order.
    pub const ALL: [Family; 12] = [
        Family::Account,
        Family::Credential,
        Family::Activity,
        Family::Claim,
        Family::Request,
        Family::Due,
        Family::Change,
        Family::Search,
        Family::Audit,
        Family::Meta,
        Family::RaftLog,
        Family::RaftMeta,
    ];

    /// The families that make up a shard's replicated state, and so its snapshot.
    pub const STATE: [Family; 10] = [
        Family::Account,
        Family::Credential,
        Family::Activity,
        Family::Claim,
        Family::Request,
        Family::Due,
        Family::Change,
        Family::Search,
        Family::Audit,
        Family::Meta,
    ];

    /// The stable name, used as RocksDB's column family name and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Family::Account => "account",
            Family::Credential => "credential",
            Family::Activity => "activity",
            Family::Claim => "claim",
            Family::Request => "request",
            Family::Due => "due",
            Family::Change => "change",
            // Release 0.1.0 reserved these two families for transactions across shards. They keep
            // their names, because existing data directories have them.
            Family::Search => "txn",
            Family::Audit => "intent",
            Family::Meta => "meta",
            Family::RaftLog => "raft_log",
            Family::RaftMeta => "raft_meta",
        }
    }

    /// The family with this stored discriminant.
    pub fn from_u8(byte: u8) -> Option<Self> {
        Family::ALL.into_iter().find(|family| *family as u8 == byte)
    }
}
