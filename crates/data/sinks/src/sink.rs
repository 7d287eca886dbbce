//! What every destination of changes must do.

use async_trait::async_trait;
use holdfast_client::v1;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_external::Error;

use crate::encoding::Origin;

/// An open destination of changes.
#[async_trait]
pub trait Sink: Send {
    /// Writes the changes, keeping the order of each account's changes. [`Written::Stored`]
    /// promises that they survive the end of this process, because the cursor then moves past them.
    /// Waits as long as the destination is unavailable.
    ///
    /// # Errors
    /// Only if a person must act. Some of the changes may have been written.
    async fn write(&mut self, batch: Batch) -> Result<Written, Error>;

    /// Where the stream must begin. `None` if the sink does not store its own position.
    fn start(&self) -> Option<Start> {
        None
    }

    /// Whether each change must come with its account.
    fn needs_accounts(&self) -> bool {
        false
    }

    /// What the user can do if the cluster refuses the sink's own [position](Self::start).
    fn refused_cursor_hint(&self, _refused: RefusedCursor) -> Option<String> {
        None
    }
}

/// Changes that are written together.
#[derive(Debug, Default)]
pub struct Batch {
    /// The changes, oldest first. A batch without any only moves the cursor.
    pub changes: Vec<v1::AccountChange>,
    /// The position after these changes.
    pub cursor: Vec<u8>,
    /// Whether the batch is part of the feed's initial snapshot, and more accounts of that snapshot
    /// follow.
    pub is_in_snapshot: bool,
    /// All changes before this time have been delivered. `None` during a snapshot.
    pub complete_time: Option<prost_types::Timestamp>,
    /// Where the changes come from.
    pub origin: Origin,
}

/// The result of writing a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// The changes are stored, so the batch's cursor can be saved.
    Stored,
    /// No more changes are wanted, for example because the reader of a pipe has ended.
    NoLongerWanted,
    /// The destination has lost earlier changes. The stream must begin again at its
    /// [start](Sink::start).
    DestinationBehind,
}

/// Why the cluster refuses to resume the change feed at a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusedCursor {
    /// The changes after the cursor are no longer kept.
    Expired,
    /// The cursor belongs to another cluster, realm or set of filters.
    OtherStream,
}
