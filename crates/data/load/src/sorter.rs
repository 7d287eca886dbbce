//! Sorts pairs by their keys, in a fixed amount of memory.
//!
//! Pairs that do not fit are spilled as sorted runs, which are merged at the end. The spill file is
//! unnamed and its encryption key is only in memory, so a crash leaves nothing behind.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_storage::engine::Row;

use crate::Result;
use crate::blocks::{self, BLOCK_BYTES, BlockFile};

/// A key's first 16 bytes, which decide most comparisons, and the offset of its pair.
type SortEntry = ([u64; 2], usize);

pub(crate) struct Sorter {
    folder: PathBuf,
    bytes_max: usize,
    pairs: Vec<u8>,
    entries: Vec<SortEntry>,
    file: Option<Arc<BlockFile>>,
    runs: Vec<Range<u64>>,
}

impl Sorter {
    pub(crate) fn new(folder: &Path, bytes_max: usize) -> Self {
        // Reserve the full capacity: untouched pages use no memory, and growing would copy the
        // data.
        Sorter {
            folder: folder.to_owned(),
            bytes_max,
            pairs: Vec::with_capacity(bytes_max),
            entries: Vec::new(),
            file: None,
            runs: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        // Also count the size of a `Row` for each pair, because the caller may keep every sorted
        // pair in a `Row`.
        let beside = (self.entries.len() + 1) * (size_of::<SortEntry>() + size_of::<Row>());
        if self.pairs.len() + key.len() + value.len() + beside > self.bytes_max {
            self.write_sorted_run()?;
        }
        let (mut first, length) = ([0; 16], key.len().min(16));
        first[..length].copy_from_slice(&key[..length]);
        let first = u128::from_be_bytes(first);
        self.entries
            .push(([(first >> 64) as u64, first as u64], self.pairs.len()));
        blocks::push_key_and_value(&mut self.pairs, key, value);
        Ok(())
    }

    fn sort(&mut self) {
        let key = |at: usize| blocks::take_key_or_value(&mut &self.pairs[at..]);
        self.entries
            .sort_unstable_by(|one, other| one.0.cmp(&other.0).then_with(|| key(one.1).cmp(key(other.1))));
    }

    fn write_sorted_run(&mut self) -> Result<()> {
        self.sort();
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(Arc::new(BlockFile::new(
                tempfile::tempfile_in(&self.folder)?,
                0,
                rand::random(),
            ))),
        };
        let start = self.runs.last().map_or(0, |run| run.end);
        let (mut end, mut block) = (start, Vec::new());
        for (_, at) in self.entries.drain(..) {
            let pair = &mut &self.pairs[at..];
            blocks::push_key_and_value(
                &mut block,
                blocks::take_key_or_value(pair),
                blocks::take_key_or_value(pair),
            );
            if block.len() >= BLOCK_BYTES {
                file.append(&mut end, &mut block)?;
            }
        }
        file.append(&mut end, &mut block)?;
        self.pairs.clear();
        self.runs.push(start..end);
        Ok(())
    }

    /// Visits all pairs in the order of their keys.
    pub(crate) fn visit(mut self, mut each: impl FnMut(Row) -> Result<()>) -> Result<()> {
        let Some(file) = self.file.clone() else {
            self.sort();
            let pairs = Bytes::from(self.pairs);
            return self.entries.into_iter().try_for_each(|(_, at)| {
                let pair = &mut &pairs[at..];
                each((
                    pairs.slice_ref(blocks::take_key_or_value(pair)),
                    pairs.slice_ref(blocks::take_key_or_value(pair)),
                ))
            });
        };
        self.write_sorted_run()?;
        drop((self.pairs, self.entries));
        let mut runs: Vec<_> = self.runs.into_iter().map(|run| file.clone().pairs(run)).collect();
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next().transpose()?.map(|pair| Reverse((pair, number))));
        }
        while let Some(Reverse((pair, number))) = heads.pop() {
            each(pair)?;
            heads.extend(
                runs[number]
                    .next()
                    .transpose()?
                    .map(|pair| Reverse((pair, number))),
            );
        }
        Ok(())
    }
}
