//! The contract suite: tests of everything an engine must do, which run on any engine.
//!
//! An engine's crate implements [`Factory`] and [`Subject`], and calls [`run_all`] from a test.
//! Each requirement in the documentation of [`Engine`] has its own function in [`requirements`], so
//! a failure shows which one was violated. Then [`differential`] compares random histories with a
//! plain map.
//!
//! Three requirements on *opening* a store are also tested, although they are not in the trait.
//! Everything written before a process exit without power failure is still there. Everything found
//! at open is durable from then on. A store in which a read has found damage does not open again.

pub mod differential;
pub mod kept;
pub mod requirements;
pub mod rewriting;
pub mod staging;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_types::Family;

use holdfast_storage::engine::{Engine, EngineError};

/// Creates stores to test.
#[async_trait]
pub trait Factory: Sync {
    /// A store under test.
    type Subject: Subject;

    /// An empty, open store.
    async fn fresh(&self) -> Self::Subject;
}

/// A store under test, with the operations that happen outside the engine, such as a restart, a
/// crash or damage.
#[async_trait]
pub trait Subject: Send + Sync {
    /// The current engine. Callers must drop all references to it before they reopen or crash.
    fn engine(&self) -> Arc<dyn Engine>;

    /// Drops the engine without syncing, like a process that ends, and opens the store again. If
    /// that fails, the old engine stays dropped.
    async fn try_reopen(&mut self) -> Result<(), EngineError>;

    /// The same as [`try_reopen`](Subject::try_reopen), but panics if the store does not open.
    async fn reopen(&mut self) {
        self.try_reopen().await.expect("a healthy store opens");
    }

    /// Whether any file of the store contains this text, which begins with
    /// [`PERSONAL_DATA_PREFIX`](rewriting::PERSONAL_DATA_PREFIX).
    fn has_text(&self, text: &str) -> bool;

    /// Damages a flushed row and opens the store again. Opening succeeds, because the row has not
    /// been read yet. Returns `false` and does nothing if this store does not support it.
    async fn damage(&mut self, family: Family, key: &[u8]) -> bool {
        let _ = (family, key);
        false
    }

    /// Cuts the power and opens the store again. Returns `false` and does nothing if this store
    /// does not support it.
    async fn crash(&mut self) -> bool {
        false
    }

    /// A new directory for a checkpoint, different in each call. It does not exist yet. `None`:
    /// checkpoints of this store cannot be opened, and are not tested.
    fn checkpoint_directory(&self) -> Option<PathBuf> {
        None
    }

    /// Opens the checkpoint in `directory`.
    async fn open_checkpoint(&self, directory: &Path) -> Option<Arc<dyn Engine>> {
        let _ = directory;
        None
    }
}

/// Tests each requirement on a fresh store, then runs random histories.
///
/// # Panics
///
/// If the engine violates a requirement. The message names it.
pub async fn run_all<F: Factory>(factory: &F) {
    requirements::a_batch_applies_in_order(factory.fresh().await).await;
    requirements::a_batch_is_visible_as_a_whole(factory.fresh().await).await;
    requirements::families_are_apart(factory.fresh().await).await;
    requirements::sequences_grow(factory.fresh().await).await;
    requirements::views_are_frozen(factory.fresh().await).await;
    requirements::multi_get_keeps_the_order_of_its_keys(factory.fresh().await).await;
    requirements::scans_stay_within_their_bounds(factory.fresh().await).await;
    requirements::keys_sort_as_bytes(factory.fresh().await).await;
    requirements::delete_range_ends_before_its_end(factory.fresh().await).await;
    requirements::ingest_replaces(factory.fresh().await).await;
    requirements::ingest_wins_over_an_earlier_range_delete(factory.fresh().await).await;
    staging::staged_tables_are_durable_and_unseen(factory.fresh().await).await;
    staging::clearing_spares_earlier_views(factory.fresh().await).await;
    staging::a_flush_may_meet_a_clear(factory.fresh().await).await;
    staging::an_install_can_be_repeated(factory.fresh().await).await;
    requirements::a_restart_keeps_everything(factory.fresh().await).await;
    requirements::a_crash_keeps_what_was_synced(factory.fresh().await).await;
    requirements::a_write_may_come_with_its_sync(factory.fresh().await).await;
    requirements::what_an_open_finds_is_durable(factory.fresh().await).await;
    requirements::a_crash_keeps_what_was_flushed_or_ingested(factory.fresh().await).await;
    requirements::a_crash_keeps_whole_batches(factory).await;
    requirements::syncs_may_overlap(factory.fresh().await).await;
    requirements::a_checkpoint_is_a_store(factory.fresh().await).await;
    requirements::usage_is_reported(factory.fresh().await).await;
    requirements::large_values_survive(factory.fresh().await).await;
    requirements::damage_is_remembered(factory.fresh().await).await;
    requirements::a_check_covers_every_row(factory.fresh().await).await;
    requirements::a_check_finds_damage(factory.fresh().await).await;
    requirements::what_is_condemned_stays_so(factory.fresh().await).await;
    kept::a_kept_view_outlives_the_process(factory.fresh().await).await;
    kept::a_released_view_is_gone(factory.fresh().await).await;
    rewriting::a_pass_removes_what_is_gone(factory.fresh().await).await;
    rewriting::a_pass_waits_for_earlier_copies(factory.fresh().await).await;
    rewriting::a_pass_waits_for_a_view_that_is_kept_during_it(factory.fresh().await).await;
    for seed in 0..8 {
        differential::run(factory.fresh().await, seed, 150).await;
    }
}
