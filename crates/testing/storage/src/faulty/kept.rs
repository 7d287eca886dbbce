//! Kept views on the simulated disk. They survive every crash, as files that were synced do.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_markers::reached;
use holdfast_types::Family;
use tokio::time::Instant;

use super::engine::{FaultyEngine, FaultyView};
use super::image::Image;
use super::remnants::{RowVersion, row_contains};
use holdfast_storage::engine::{Direction, Engine, EngineError, Row, Usage, View};
use holdfast_storage::kept::{KeptViews, check_name, must_release_view, released};

/// The kept views of a disk, by name.
#[derive(Default)]
pub(super) struct KeptViewMap(BTreeMap<String, KeptViewEntry>);

struct KeptViewEntry {
    image: Image,
    /// The deleted rows that the store's files still contained when the view was created. `round`
    /// is the tracking round in which it was created (see `remnants`).
    remnants: Vec<RowVersion>,
    round: u64,
    /// Set when the view is released. Each reader holds a clone of the `Arc`, so the reference
    /// count shows whether the view has readers.
    is_released: Arc<AtomicBool>,
    last_open: Instant,
}

impl Drop for KeptViewEntry {
    fn drop(&mut self) {
        self.is_released.store(true, Ordering::SeqCst);
    }
}

impl KeptViewMap {
    /// The name of a kept view that was created in `round` or earlier. A new round begins when an
    /// erasure compaction starts, and when it has rewritten the files (see `remnants`).
    pub(super) fn view_from_round_or_earlier(&self, round: u64) -> Option<String> {
        let found = self.0.iter().find(|(_, entry)| entry.round <= round);
        found.map(|(name, _)| name.clone())
    }

    /// The name of a view whose files contain these bytes.
    pub(super) fn view_containing(&self, bytes: &[u8]) -> Option<&str> {
        let found = self.0.iter().find(|(_, entry)| {
            let remnants = entry
                .remnants
                .iter()
                .map(|(family, key, value)| (*family, key, value));
            let mut rows = entry.image.rows().chain(remnants);
            rows.any(|(_, key, value)| row_contains(key, value, bytes))
        });
        found.map(|(name, _)| &name[..])
    }

    /// Releases the views that pin too much disk space. It assumes the worst case, in which a view
    /// shares no file with the store.
    pub(super) fn release_views_pinning_too_much_space(&mut self, usage: &Usage) {
        self.0.retain(|_, entry| {
            if Arc::strong_count(&entry.is_released) > 1 {
                entry.last_open = Instant::now();
            }
            let is_costly = must_release_view(entry.last_open.elapsed(), usage, || entry.image.bytes());
            if is_costly {
                reached!("disk.kept-view-released");
            }
            !is_costly
        });
    }
}

#[async_trait]
impl KeptViews for FaultyEngine {
    async fn keep(&self, name: &str) -> Result<Box<dyn View>, EngineError> {
        check_name(name)?;
        self.release(name).await?;
        self.flush().await?;
        {
            let mut disk = self.disk()?;
            let entry = KeptViewEntry {
                image: disk.current.clone(),
                remnants: disk.remnants.versions_missing_from(&disk.current),
                round: disk.remnants.round(),
                is_released: Arc::default(),
                last_open: Instant::now(),
            };
            disk.kept.0.insert(name.to_owned(), entry);
        }
        self.open(name).await?.ok_or_else(released)
    }

    async fn open(&self, name: &str) -> Result<Option<Box<dyn View>>, EngineError> {
        check_name(name)?;
        let mut disk = self.disk()?;
        let Some(entry) = disk.kept.0.get_mut(name) else {
            return Ok(None);
        };
        entry.last_open = Instant::now();
        let (image, is_released) = (entry.image.clone(), entry.is_released.clone());
        let view = self.view_with_faults(image, &disk);
        Ok(Some(Box::new(KeptView { view, is_released })))
    }

    async fn release(&self, name: &str) -> Result<(), EngineError> {
        check_name(name)?;
        self.disk()?.kept.0.remove(name);
        Ok(())
    }
}

struct KeptView {
    view: FaultyView,
    is_released: Arc<AtomicBool>,
}

impl View for KeptView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.is_released.load(Ordering::SeqCst) {
            return Err(released());
        }
        self.view.get(family, key)
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        if self.is_released.load(Ordering::SeqCst) {
            return Box::new(std::iter::once(Err(released())));
        }
        self.view.scan(family, from, to, direction)
    }
}
