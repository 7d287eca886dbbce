//! The audit log: who has used, or tried to use, the most sensitive permissions.

use crate::{Millis, NodeId};

/// What a record of the audit log is about. The discriminant is stored and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum AuditKind {
    /// An operator made an administrative change, or tried to.
    Act = 1,
    /// Accounts were exported, or their change feed was read.
    Export = 2,
    /// The credentials of an account were read with their secrets.
    CredentialRead = 3,
    /// A call was refused because its caller lacked a role or a valid certificate.
    Refusal = 4,
    /// Accounts were listed, searched or read.
    Read = 5,
    /// The cluster has purged an account after its grace period.
    Purge = 6,
}

impl AuditKind {
    /// All kinds.
    pub const ALL: [AuditKind; 6] = [
        AuditKind::Act,
        AuditKind::Export,
        AuditKind::CredentialRead,
        AuditKind::Refusal,
        AuditKind::Read,
        AuditKind::Purge,
    ];

    /// The kind with this stored discriminant.
    pub fn from_u8(byte: u8) -> Option<Self> {
        AuditKind::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// The name, as in log lines.
    pub fn name(self) -> &'static str {
        match self {
            AuditKind::Act => "ACT",
            AuditKind::Export => "EXPORT",
            AuditKind::CredentialRead => "CREDENTIAL_READ",
            AuditKind::Refusal => "REFUSAL",
            AuditKind::Read => "READ",
            AuditKind::Purge => "PURGE",
        }
    }
}

/// The details of an audited call: caller, method, stated reason and result. Many audit records may
/// share them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct AuditedCall {
    /// The caller's name.
    pub caller: String,
    /// The serial number of the caller's certificate. Empty: it presented none.
    pub certificate: String,
    /// The caller's IP address. Empty: not known.
    pub address: String,
    /// The method, as in `holdfast.v1.ClusterService/Drain`.
    pub method: String,
    /// The reason of the error. Empty: the call succeeded.
    pub error: String,
    /// The person or service behind the call, as reported by the caller.
    pub actor: String,
    /// Why the call was made, as reported by the caller.
    pub reason: String,
}

/// One record of the audit log. The call itself is in the [`AuditGroup`], because many records may
/// share it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditEntry {
    /// When the call ended. If the record counts several calls, when the first one ended.
    pub time: Millis,
    /// The request as JSON, if it was recorded.
    pub request: String,
    /// The name of the account that the record is about. Empty if it is about no account or
    /// several.
    pub account: String,
    /// Number of consecutive identical calls that this record represents.
    pub count: u32,
    /// Number of accounts that these calls returned, if the record does not name them.
    pub accounts_read: u64,
}

/// Audit records that have the same caller, method, reason and result. These details are stored
/// only once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditGroup {
    /// The call that the records share.
    pub call: AuditedCall,
    /// The entries, oldest first.
    pub entries: Vec<AuditEntry>,
}

/// The position of a row in the audit log. A row has the records of one kind that one node has
/// collected within about a second. Positions sort by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditPosition {
    /// When the node built the row. None of its records is newer.
    pub time: Millis,
    /// The node that has answered the calls.
    pub node: NodeId,
    /// What the records are about.
    pub kind: AuditKind,
}
