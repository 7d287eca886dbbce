//! The temporary files that `reading` fills, and how data is partitioned among them.
//!
//! The files are numbered: first the journal of all lines, then the files of touches, then the
//! files of rows. The files of rows have disjoint key ranges, so each can be sorted separately.

use std::fs::{self, File};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_storage::engine::Row;
use holdfast_types::Family;
use parking_lot::Mutex;

use crate::blocks::{self, BLOCK_BYTES, BlockFile};
use crate::{Error, Result};

pub(crate) const JOURNAL_FILE_NUMBER: usize = 0;

/// How the temporary files are numbered. The field is the number of slot ranges.
#[derive(Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct SpillLayout(usize);

impl SpillLayout {
    /// The maximum number of ranges. Each range buffers one block in memory.
    const SLOT_RANGES_MAX: u64 = 1024;

    pub(crate) fn new(input_bytes: Option<u64>, range_bytes: u64) -> Self {
        let ranges = input_bytes.map_or(Self::SLOT_RANGES_MAX / 4, |bytes| bytes.div_ceil(range_bytes));
        SpillLayout(ranges.clamp(1, Self::SLOT_RANGES_MAX) as usize)
    }

    pub(crate) fn touched_key_files(self) -> Range<usize> {
        1..1 + self.0.div_ceil(2)
    }

    /// The numbers of the temporary files that hold rows: one per slot range, preceded by one for
    /// the column families whose keys have no slot.
    pub(crate) fn row_files(self) -> Range<usize> {
        self.touched_key_files().end..self.touched_key_files().end + 1 + self.0
    }

    pub(crate) fn file_for_touched_key(self, hash: u64) -> usize {
        self.touched_key_files().start + hash as usize % self.touched_key_files().len()
    }

    pub(crate) fn file_for_row(self, family: Family, key: &[u8]) -> usize {
        use Family::{Account, Activity, Claim, Credential};
        self.row_files().start
            + match (family, key) {
                (Account | Credential | Activity | Claim, [_, _, high, low, ..]) => {
                    1 + ((usize::from(u16::from_be_bytes([*high, *low])) * self.0) >> 16)
                }
                _ => 0,
            }
    }
}

/// The temporary files. Each is open only while in use, because there may be more than the limit on
/// open files allows.
pub(crate) struct SpillFiles {
    folder: PathBuf,
    key: [u8; 32],
    /// The length of each file, and the block being buffered for it.
    ends: Vec<Mutex<(u64, Vec<u8>)>>,
}

impl SpillFiles {
    /// Opens the files, and truncates them to the lengths of a checkpoint.
    pub(crate) fn open(folder: PathBuf, key: [u8; 32], lengths: &[u64]) -> Result<Self> {
        fs::create_dir_all(&folder)?;
        let ends = lengths
            .iter()
            .map(|length| Mutex::new((*length, Vec::new())))
            .collect();
        let spill = SpillFiles { folder, key, ends };
        for (number, length) in lengths.iter().enumerate() {
            let file = File::options()
                .create(true)
                .append(true)
                .open(spill.path(number))?;
            if file.metadata()?.len() < *length {
                return Err(Error::damaged(format!(
                    "the temporary file {number} is missing or too short"
                )));
            }
            file.set_len(*length)?;
        }
        for folder in spill.folder.ancestors().take(2) {
            File::open(folder)?.sync_all()?;
        }
        Ok(spill)
    }

    fn path(&self, number: usize) -> PathBuf {
        self.folder.join(number.to_string())
    }

    fn open_file(&self, number: usize) -> Result<BlockFile> {
        let file = File::options().read(true).write(true).open(self.path(number))?;
        Ok(BlockFile::new(file, number as u64, self.key))
    }

    pub(crate) fn add(&self, number: usize, key: &[u8], value: &[u8]) -> Result<()> {
        let (end, block) = &mut *self.ends[number].lock();
        blocks::push_key_and_value(block, key, value);
        if block.len() >= BLOCK_BYTES {
            self.open_file(number)?.append(end, block)?;
        }
        Ok(())
    }

    /// Writes all pairs so far, and returns the lengths of the files.
    pub(crate) fn flush(&self) -> Result<Vec<u64>> {
        let flush = |number: usize| {
            let (end, block) = &mut *self.ends[number].lock();
            if !block.is_empty() {
                self.open_file(number)?.append(end, &mut std::mem::take(block))?;
            }
            Ok(*end)
        };
        (0..self.ends.len()).map(flush).collect()
    }

    pub(crate) fn sync(&self) -> Result<()> {
        for number in (0..self.ends.len()).filter(|number| self.file_size(*number) > 0) {
            File::open(self.path(number))?.sync_data()?;
        }
        Ok(())
    }

    pub(crate) fn file_size(&self, number: usize) -> u64 {
        self.ends[number].lock().0
    }

    pub(crate) fn pairs(&self, number: usize) -> Result<impl Iterator<Item = Result<Row>> + use<>> {
        Ok(Arc::new(self.open_file(number)?).pairs(0..self.file_size(number)))
    }

    pub(crate) fn remove(&self, number: usize) -> Result<()> {
        Ok(fs::remove_file(self.path(number))?)
    }
}
