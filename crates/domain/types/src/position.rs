//! Positions in the change log. Clients hold them as opaque cursors and page tokens.

use crate::{AccountId, Millis, Stamp};

/// The position of a change stream.
///
/// A stream may begin with a snapshot, which delivers all accounts in the order of their keys. An
/// account's changes are delivered only after the account itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamPosition {
    /// Log index of the next change to read.
    pub index: u64,
    /// The position of the next change within its log entry, from 0.
    pub sequence: u32,
    /// Which accounts of the initial snapshot have been delivered.
    pub accounts: SnapshotDelivery,
}

impl StreamPosition {
    /// A sentinel sequence number. No log entry has this many changes.
    const REALM_PURGED_SEQUENCE: u32 = u32::MAX;

    /// The position of a change stream whose realm is purged. The stream stopped reading the log at
    /// `index`, and now delivers a purge event for each account, in id order. `accounts` records
    /// which of them it has delivered.
    pub fn ending(index: u64, accounts: SnapshotDelivery) -> Self {
        StreamPosition {
            index,
            sequence: Self::REALM_PURGED_SEQUENCE,
            accounts,
        }
    }

    /// Whether this is the position of a stream whose realm is purged.
    pub fn is_of_purged_realm(&self) -> bool {
        self.sequence == Self::REALM_PURGED_SEQUENCE
    }
}

/// The part of its snapshot that a stream has delivered.
///
/// Changes of accounts that are not delivered yet are skipped. They are not lost: the snapshot
/// later delivers each of these accounts in its current state, which includes the changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotDelivery {
    /// All accounts of the snapshot were delivered, or the stream began without a snapshot.
    All,
    /// The stream has no snapshot, and was asked to start at this time, which the log had not yet
    /// reached. Earlier changes are skipped.
    Since(Millis),
    /// The accounts up to this one were delivered, in key order. `None`: none yet.
    Through(Option<AccountId>),
}

impl SnapshotDelivery {
    /// Whether the stream has no accounts of a snapshot left to deliver.
    pub fn is_complete(&self) -> bool {
        match self {
            SnapshotDelivery::All | SnapshotDelivery::Since(_) => true,
            SnapshotDelivery::Through(_) => false,
        }
    }
}

/// The location of an account's previous change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreviousChangeLocation {
    /// The previous change has this stamp.
    At(Stamp),
    /// The previous change is somewhere before this position in the log. Changes written by release
    /// 0.1.0 do not record the stamp of the previous one.
    Before {
        /// Log index.
        index: u64,
        /// Position within the entry, from 0.
        sequence: u32,
    },
}
