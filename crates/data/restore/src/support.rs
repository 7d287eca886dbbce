//! The shard of the restored state, and errors of local stores.

use std::fmt::Display;

use holdfast_backup::BackupError;
use holdfast_storage::engine::EngineError;
use holdfast_types::ShardId;

/// A cluster has only this shard.
pub(crate) const SHARD: ShardId = ShardId(0);

/// A failure on this machine, as opposed to one of the backup location.
pub(crate) fn local_error(error: impl ToString) -> BackupError {
    BackupError::Local(error.to_string())
}

/// A row that cannot be decoded or encoded.
pub(crate) fn damaged_row_error(error: impl Display) -> EngineError {
    let message = error.to_string();
    EngineError::Damaged { message }
}
