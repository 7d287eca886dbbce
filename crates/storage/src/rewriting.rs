//! Erasure compaction ([`ErasureCompactionPass`]). Once it completes, no file of the data directory
//! contains a row that was deleted or replaced before the compaction began.
//!
//! An engine's files are immutable, so a deleted row stays on disk until every file that contains
//! it is rewritten. A [`ErasureCompactionPass`] forces that, in three stages:
//!
//! 1. It waits until earlier views are closed, because the engine keeps the rows that they can see.
//! 2. The engine rewrites its files, one step at a time.
//! 3. It waits until the copies outside the store are gone: kept views, staged tables, damaged data
//!    that was set aside, and the files that were replaced.
//!
//! A compaction never invalidates a reader, and stores no progress. After a restart, it starts
//! over.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_markers::{crash_point, planted, reached};

use crate::engine::{Engine, EngineError};

/// The result of one step of an erasure compaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// Files were rewritten. Some short steps at the start and end do not advance `done_bytes`.
    Rewriting {
        /// An estimate that never decreases, and never exceeds `total_bytes`.
        done_bytes: u64,
        /// The size of the store when the rewriting began.
        total_bytes: u64,
    },
    /// The compaction is blocked.
    Waiting(CompactionBlocker),
}

/// What an erasure compaction is waiting for. Its `Display` text is a clause for use in messages to
/// operators.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompactionBlocker {
    /// A view from before the compaction is still open.
    #[error("a request or a stream still reads an earlier state")]
    OpenView,
    /// The [kept view](crate::kept) of this name pins files from before the compaction.
    #[error(
        "an earlier state is kept for a backup or a new member ({0}), until that is complete or has not read it for a \
         day; `backup create --resume` completes an interrupted backup"
    )]
    KeptView(String),
    /// There are [staged tables](crate::staging).
    #[error("the tables of a snapshot are still waiting to be installed or deleted")]
    StagedTables,
    /// The data directory still contains the files of a damaged store that were set aside.
    #[error("the folder `damaged` in the data directory still has earlier data, and must be deleted by hand")]
    DamagedData,
    /// The engine no longer needs some files, but has not deleted them yet.
    #[error("replaced files are still in use")]
    ObsoleteFiles,
    /// The next step might fill the disk.
    #[error("the disk has too little free space to rewrite files")]
    NoRoom,
}

/// The engine's interface for erasure compaction.
pub trait ErasureCompactor: Send + Sync {
    /// Begins to remove the rows that were deleted or replaced before the call.
    fn begin(&self) -> Result<Box<dyn Rewrite>, EngineError>;
}

/// The engine's implementation of one erasure compaction. Its methods are called in the order of
/// their declaration, each until it has nothing more to report. No method blocks its caller's
/// thread. Every failure stops the engine.
#[async_trait]
pub trait Rewrite: Send + Sync {
    /// Whether an open view may see one of the deleted rows. Kept views do not count.
    fn has_earlier_view(&self) -> Result<bool, EngineError>;

    /// Rewrites some files. `None`: no file that the store still needs contains one of the deleted
    /// rows.
    async fn rewrite_some(&mut self) -> Result<Option<Progress>, EngineError>;

    /// The name of a [kept view](crate::kept) that was created before the rewriting ended.
    async fn earlier_kept_view(&self) -> Result<Option<String>, EngineError>;

    /// Reports any other file that may contain one of the deleted rows. `None` means that there is
    /// no such file, and that none can reappear after a power failure.
    async fn leftover(&self) -> Result<Option<CompactionBlocker>, EngineError>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Views,
    Files,
    Copies,
}

/// An erasure compaction in progress. It may be dropped at any time.
pub struct ErasureCompactionPass {
    stage: Stage,
    rewrite: Box<dyn Rewrite>,
    /// Declared last, so that the engine is dropped after its `Rewrite`.
    _engine: Arc<dyn Engine>,
}

impl ErasureCompactionPass {
    /// Begins an erasure compaction of everything that was deleted or replaced before the call.
    pub fn begin(engine: Arc<dyn Engine>) -> Result<ErasureCompactionPass, EngineError> {
        Ok(ErasureCompactionPass {
            stage: Stage::Views,
            rewrite: engine.rewriting().begin()?,
            _engine: engine,
        })
    }

    /// Takes one step, which costs about as much as one of the engine's own compactions. `None`:
    /// the erasure compaction is complete. The caller sets the pace, and sleeps after
    /// [`Progress::Waiting`].
    pub async fn step(&mut self) -> Result<Option<Progress>, EngineError> {
        if self.stage == Stage::Views {
            if self.rewrite.has_earlier_view()? && !planted!("pass-ignores-open-view") {
                reached!("pass.waited-for-a-view");
                return Ok(Some(Progress::Waiting(CompactionBlocker::OpenView)));
            }
            self.stage = Stage::Files;
        }
        if self.stage == Stage::Files {
            if let Some(progress) = self.rewrite.rewrite_some().await? {
                return Ok(Some(progress));
            }
            crash_point!("pass.files-rewritten").await;
            self.stage = Stage::Copies;
        }
        if let Some(name) = self.rewrite.earlier_kept_view().await? {
            reached!("pass.waited-for-a-kept-view");
            return Ok(Some(Progress::Waiting(CompactionBlocker::KeptView(name))));
        }
        Ok(self.rewrite.leftover().await?.map(Progress::Waiting))
    }
}

impl fmt::Debug for ErasureCompactionPass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pass")
            .field("stage", &self.stage)
            .finish_non_exhaustive()
    }
}
