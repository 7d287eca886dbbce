//! [Erasure compaction](holdfast_storage::rewriting) on the simulated disk.
//!
//! Each family takes one step, which lasts longer than a flush and can fail like one. A step has
//! its effect at its end, so a power cut loses it. While any earlier view is open, a step removes
//! nothing.

use std::time::Duration;

use async_trait::async_trait;
use holdfast_types::Family;

use super::FaultyEngine;
use super::remnants::RowVersion;
use holdfast_storage::engine::{Engine, EngineError};
use holdfast_storage::rewriting::{CompactionBlocker, ErasureCompactor, Progress, Rewrite};

/// How long a compaction step takes, in addition to its flush.
const COMPACTION_STEP_DURATION: Duration = Duration::from_millis(10);
/// The free disk space that a compaction step needs, unless its column family is smaller than this.
const COMPACTION_STEP_BYTES_MAX: u64 = 64 << 10;

struct FaultyRewrite {
    engine: FaultyEngine,
    /// The tracking round (see `remnants`) that ended when this compaction began. `gone` has the
    /// row versions that were deleted or replaced by then.
    began: u64,
    gone: Vec<RowVersion>,
    /// The families that are still to be rewritten, with their sizes at the beginning.
    families: Vec<(Family, u64)>,
    total_bytes: u64,
    /// The tracking round (see `remnants`) that ended with this compaction's last step.
    ended: u64,
}

impl ErasureCompactor for FaultyEngine {
    fn begin(&self) -> Result<Box<dyn Rewrite>, EngineError> {
        let mut disk = self.disk()?;
        let sizes = Family::ALL.map(|family| (family, disk.current.table(family).bytes));
        Ok(Box::new(FaultyRewrite {
            engine: self.clone_handle(),
            began: disk.remnants.end_compaction_round(),
            gone: disk.remnants.versions_missing_from(&disk.current),
            families: sizes.to_vec(),
            total_bytes: disk.current.bytes(),
            ended: u64::MAX,
        }))
    }
}

#[async_trait]
impl Rewrite for FaultyRewrite {
    fn has_earlier_view(&self) -> Result<bool, EngineError> {
        Ok(self
            .engine
            .disk()?
            .remnants
            .has_open_view_from_round_or_earlier(self.began))
    }

    async fn rewrite_some(&mut self) -> Result<Option<Progress>, EngineError> {
        let Some(&(family, bytes)) = self.families.last() else {
            return Ok(None);
        };
        if self
            .engine
            .disk()?
            .check_free_space(bytes.min(COMPACTION_STEP_BYTES_MAX))
            .is_err()
        {
            return Ok(Some(Progress::Waiting(CompactionBlocker::NoRoom)));
        }
        self.engine.flush().await?;
        tokio::time::sleep(COMPACTION_STEP_DURATION).await;
        let mut disk = self.engine.disk()?;
        if disk.flipped.iter().any(|(damaged, _)| *damaged == family) {
            drop(disk);
            let message = format!("block checksum mismatch in {}", family.name());
            return Err(self.engine.condemn(message));
        }
        if !disk.remnants.has_open_view_from_round_or_earlier(self.began) {
            for version in self.gone.iter().filter(|version| version.0 == family) {
                disk.remnants.remove(version, self.began);
            }
        }
        self.families.pop();
        if self.families.is_empty() {
            self.ended = disk.remnants.end_compaction_round();
        }
        let left: u64 = self.families.iter().map(|(_, bytes)| bytes).sum();
        Ok(Some(Progress::Rewriting {
            done_bytes: self.total_bytes - left,
            total_bytes: self.total_bytes,
        }))
    }

    async fn earlier_kept_view(&self) -> Result<Option<String>, EngineError> {
        Ok(self.engine.disk()?.kept.view_from_round_or_earlier(self.ended))
    }

    async fn leftover(&self) -> Result<Option<CompactionBlocker>, EngineError> {
        let has_tables = !self.engine.disk()?.staged.is_empty();
        Ok(has_tables.then_some(CompactionBlocker::StagedTables))
    }
}
