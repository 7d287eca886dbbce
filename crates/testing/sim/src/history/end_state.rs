//! What the replicas have stored at the end of a run, and the rules that apply to it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::AccountView;

/// The rules of a run, as far as the judges need them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// How long other accounts cannot claim an identifier after its removal, in milliseconds by the
    /// Raft log's timestamps.
    pub quarantine_ms: u64,
    /// How long a deletion can be undone, in milliseconds by the Raft log's timestamps.
    pub deletion_grace_ms: u64,
    /// No node's clock is ever wrong by more than this, in milliseconds.
    pub clock_error_ms: u64,
}

/// The state of one replica at the end of the run, read from its disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndState {
    /// The node that stores this replica.
    pub node: u64,
    /// The last log index applied.
    pub applied: u64,
    /// Every account, tombstones included.
    pub accounts: Vec<AccountView>,
    /// Every claim (a row that records which account owns an identifier).
    pub claims: Vec<ClaimView>,
    /// The change log, in order.
    pub changes: Vec<Change>,
    /// The log index from which the change log is complete. 0 if it was never trimmed.
    pub changes_from: u64,
    /// The row count and a checksum over keys and values, for each column family of the replicated
    /// state. This includes request records, scheduled actions and the Raft group's metadata.
    pub rows: BTreeMap<String, (u64, u64)>,
}

/// A stored claim: the row that records which account owns an identifier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimView {
    /// The canonical identifier. `None` if no identifier of the run belongs to this row.
    pub identifier: Option<String>,
    /// The account that has the identifier, or had it last.
    pub owner: String,
    /// When the identifier's quarantine ends, in milliseconds by the Raft log's timestamps. `None`
    /// if an account has the identifier.
    pub quarantined_until_ms: Option<u64>,
}

/// A stored change event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The log index of the change.
    pub position: u64,
    /// When the change took effect, by the Raft log's timestamps, in milliseconds since the Unix
    /// epoch.
    pub time_ms: u64,
    /// The id of the account that changed.
    pub account: String,
    /// The account's revision after the change.
    pub revision: u64,
    /// The kind of the change.
    pub kind: ChangeKind,
    /// The ID of the request that caused the change. `None` for a purge. For a change made by an
    /// import, this is a derived ID that the history does not contain.
    pub request_id: Option<String>,
}

/// What happened to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// The account was created.
    Created,
    /// The account's fields changed, or an import replaced it.
    Updated,
    /// The account's identifiers changed.
    IdentifiersChanged,
    /// The account's deletion was requested.
    DeletionRequested,
    /// The account's deletion was undone.
    Undeleted,
    /// The account was purged.
    Purged,
    /// The account's credentials changed. Only the accounts of the login workload have credentials.
    CredentialsChanged,
    /// The account lost an unverified identifier to an account that has verified it. No workload
    /// does that yet.
    IdentifierDisplaced,
    /// A former identifier of the account was released from its quarantine.
    IdentifierReleased,
    /// The account got a code to verify an identifier.
    VerificationRequested,
    /// The account took part in a merge, as the survivor or as the merged account.
    Merged,
    /// The account's merge was undone. That happens only to the accounts of the login workload.
    MergeUndone,
}
