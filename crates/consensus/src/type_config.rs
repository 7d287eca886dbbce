//! The types with which Holdfast uses openraft. This is standard Raft with one leader per term, so
//! a log id consists of a term and an index.

use std::fmt;

use bytes::Bytes;
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::errors::RPCError;
use openraft::vote::leader_id_std;

use crate::config::PeerAddresses;
use crate::runtime::Runtime;

openraft::declare_raft_types!(
    /// The types that Holdfast plugs into openraft.
    pub(crate) TypeConfig:
        D = EncodedCommand,
        R = ApplyReply,
        NodeId = u64,
        Node = PeerAddresses,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        Payload = EntryPayload<EncodedCommand, Membership>,
        Entry = LogEntry,
        AsyncRuntime = Runtime,
);

pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type LeaderTerm = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type Payload = EntryPayload<EncodedCommand, Membership>;
pub(crate) type Membership = openraft::Membership<u64, PeerAddresses>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot<Data> = openraft::type_config::alias::SnapshotOf<TypeConfig, Data>;
/// A member's answer to a request with entries, or to a heartbeat.
pub(crate) type AppendAnswer = openraft::raft::AppendResult<TypeConfig>;
/// An [`AppendAnswer`], or the error of the call.
pub(crate) type AppendResult = Result<AppendAnswer, RPCError<TypeConfig>>;

/// The log id of `index` in `term`.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: LeaderTerm::new(term),
        index,
    }
}

/// A command in its stored form. The proposer encodes it once; log, network and cache share the
/// bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedCommand(pub Bytes);

/// Leaves out the command, which may contain secrets and personal data.
impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ApplyReply {
    /// A blank or membership entry has no result.
    Nothing,
    /// The result of a command.
    Command(holdfast_machine::Reply),
}

/// A log entry with its stored form. The leader encodes and checksums it once, when it appends the
/// entry. A follower never does.
#[derive(Clone)]
pub(crate) struct LogEntry {
    pub(crate) log_id: LogId,
    pub(crate) payload: Payload,
    /// The stored form of exactly this log id and payload, if it is known.
    pub(crate) encoded: Option<Bytes>,
    /// Whether the command is left out: see [`LogEntry::into_stub`].
    pub(crate) is_stub: bool,
}

impl LogEntry {
    /// The entry without its command. openraft keeps all unapplied entries in memory, however large
    /// they are. So openraft gets only these stubs, and the state machine reads the commands from
    /// the log.
    pub(crate) fn into_stub(self) -> Self {
        match self.payload {
            Payload::Normal(_) => LogEntry {
                is_stub: true,
                ..LogEntry::new(self.log_id, Payload::Normal(EncodedCommand(Bytes::new())))
            },
            payload => LogEntry::new(self.log_id, payload),
        }
    }
}

/// Prints the entry as `Display` does, which leaves out the command.
impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.log_id, self.payload)
    }
}

impl RaftEntry for LogEntry {
    type CommittedLeaderId = LeaderTerm;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        LogEntry {
            log_id,
            payload,
            encoded: None,
            is_stub: false,
        }
    }

    fn log_id_parts(&self) -> (&LeaderTerm, u64) {
        (&self.log_id.leader_id, self.log_id.index)
    }

    fn get_membership(&self) -> Option<Membership> {
        match &self.payload {
            EntryPayload::Membership(membership) => Some(membership.clone()),
            _ => None,
        }
    }
}
