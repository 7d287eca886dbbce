//! The deleted and replaced rows that the files of a simulated disk still contain.
//!
//! Keeping every old row would take too much memory. So the disk tracks only rows that contain a
//! chosen text, from the time they are written. However such a row disappears later, it is tracked
//! until an erasure compaction removes it.
//!
//! Time is counted in *rounds*. A new one begins when a compaction starts, and when it has
//! rewritten the files.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use holdfast_types::Family;

use super::image::Image;
use holdfast_storage::engine::{Batch, Op};

/// A row as it was written: family, key and value.
pub(super) type RowVersion = (Family, Bytes, Bytes);

/// Tracks the row versions that stay in a disk's files after they are deleted or replaced.
#[derive(Default)]
pub(super) struct ObsoleteRowTracker {
    text: Option<&'static [u8]>,
    /// Each tracked row version, and the round of its last write.
    versions: BTreeMap<RowVersion, u64>,
    round: u64,
    /// Each view that was opened in the current round holds a clone, so the reference count shows
    /// whether any is still open.
    viewers: Arc<()>,
    /// For each earlier round, a weak reference that shows whether one of its views is still open.
    earlier_viewers: Vec<(u64, Weak<()>)>,
}

impl ObsoleteRowTracker {
    /// Starts tracking rows that contain this text, including those that are already stored.
    pub(super) fn track_rows_containing(&mut self, text: &'static [u8], stored: &Image) {
        self.text = Some(text);
        for (family, key, value) in stored.rows() {
            self.track_row(family, key, value);
        }
    }

    pub(super) fn track_row(&mut self, family: Family, key: &Bytes, value: &Bytes) {
        if self.text.is_some_and(|text| row_contains(key, value, text)) {
            self.versions
                .insert((family, key.clone(), value.clone()), self.round);
        }
    }

    /// Tracks the rows of a batch, including deletions, because tombstones contain their keys.
    pub(super) fn track_batch(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                Op::Put(family, key, value) => self.track_row(*family, key, value),
                Op::Delete(family, key) => self.track_row(*family, key, &Bytes::new()),
                Op::DeleteRange(family, from, to) => self.track_row(*family, from, to),
            }
        }
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &RowVersion> {
        self.versions.keys()
    }

    /// The tracked row versions that `stored` no longer has, because they were deleted or replaced.
    pub(super) fn versions_missing_from(&self, stored: &Image) -> Vec<RowVersion> {
        let is_gone = |(family, key, value): &&RowVersion| stored.table(*family).rows.get(key) != Some(value);
        self.versions().filter(is_gone).cloned().collect()
    }

    /// Stops tracking a row version, unless it was written again after `round`.
    pub(super) fn remove(&mut self, version: &RowVersion, round: u64) {
        if self
            .versions
            .get(version)
            .is_some_and(|written| *written <= round)
        {
            self.versions.remove(version);
        }
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Ends the current round and begins the next. Returns the number of the round that has ended.
    pub(super) fn end_compaction_round(&mut self) -> u64 {
        let viewers = Arc::downgrade(&std::mem::take(&mut self.viewers));
        self.earlier_viewers.push((self.round, viewers));
        self.earlier_viewers
            .retain(|(_, viewers)| viewers.strong_count() > 0);
        self.round += 1;
        self.round - 1
    }

    /// The handle that a view holds while it is open.
    pub(super) fn handle_for_open_view(&self) -> Arc<()> {
        self.viewers.clone()
    }

    /// Whether a view that was taken in `round` or earlier is still open. That round must have
    /// ended.
    pub(super) fn has_open_view_from_round_or_earlier(&self, round: u64) -> bool {
        let mut earlier = self.earlier_viewers.iter();
        earlier.any(|(of, viewers)| *of <= round && viewers.strong_count() > 0)
    }

    /// Forgets all open views, because their process has ended.
    pub(super) fn forget_open_views(&mut self) {
        self.viewers = Arc::default();
        self.earlier_viewers.clear();
    }
}

/// Whether the key or the value contains `text`.
pub(super) fn row_contains(key: &[u8], value: &[u8], text: &[u8]) -> bool {
    let Some(first) = text.first() else {
        return true;
    };
    let contains = |bytes: &[u8]| {
        let mut parts = bytes.windows(text.len());
        parts.any(|part| part[0] == *first && part == text)
    };
    contains(key) || contains(value)
}
