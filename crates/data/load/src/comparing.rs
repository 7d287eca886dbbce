//! Finds the lines that access the same account or claim.
//!
//! A *claim* is the row that reserves a unique identifier. A *touch* is the hash of an account or
//! claim that a line accesses. A hash collision is harmless: the line is only evaluated later, in
//! input order.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Buf;

use crate::load::Load;
use crate::sorter::Sorter;
use crate::workers::map_in_order;
use crate::{Result, Stage};

/// A bitmap with one bit per input line.
pub(crate) struct LineBitmap(Vec<AtomicU64>);

impl LineBitmap {
    fn with_max_index(index: u64) -> Self {
        LineBitmap((0..=index / 64).map(|_| AtomicU64::new(0)).collect())
    }

    fn add(&self, index: u64) {
        self.0[index as usize / 64].fetch_or(1 << (index % 64), Ordering::Relaxed);
    }

    pub(crate) fn contains(&self, index: u64) -> bool {
        self.0[index as usize / 64].load(Ordering::Relaxed) & 1 << (index % 64) != 0
    }
}

pub(crate) struct CollidingLines {
    /// The lines that share an account or a claim (unique identifier) with an earlier line. They
    /// must be evaluated in input order.
    pub(crate) deferred: LineBitmap,
    /// For each account or claim that several lines access, the first of those lines.
    pub(crate) first: LineBitmap,
}

impl Load<'_> {
    pub(crate) fn find_collisions(&self) -> Result<CollidingLines> {
        let (params, files, last) = (
            self.params,
            self.layout.touched_key_files(),
            self.checkpoint.lock().read.index,
        );
        let found = CollidingLines {
            deferred: LineBitmap::with_max_index(last),
            first: LineBitmap::with_max_index(last),
        };
        params
            .observer
            .begin(Stage::Comparing, 0, Some(files.len() as u64));
        let compare = |file: usize| {
            let mut sorter = Sorter::new(&params.folder, params.limits.sort_bytes);
            for pair in self.spill.pairs(file)? {
                sorter.add(&pair?.0, b"")?;
            }
            let mut first = None;
            sorter.visit(|(mut touch, _)| {
                let (hash, index) = (touch.get_u64(), touch.get_u64());
                match first {
                    Some((same, earlier)) if same == hash && earlier < index => {
                        found.first.add(earlier);
                        found.deferred.add(index);
                    }
                    _ => first = Some((hash, index)),
                }
                Ok(())
            })?;
            params.observer.advance(1);
            Ok(())
        };
        map_in_order(
            params.limits.sort_threads(),
            files.len(),
            files.map(Ok),
            compare,
            Ok,
        )?;
        Ok(found)
    }
}
