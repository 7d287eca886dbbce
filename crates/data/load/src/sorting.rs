//! Sorts each temporary file of rows into staged tables, and then deletes the file.
//!
//! The tables of one file are written in order. So after a crash, sorting resumes after the rows
//! that are already in the file's tables.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_machine::envelope;
use holdfast_storage::engine::Row;
use holdfast_storage::staging::StagedTable;
use holdfast_types::Family;
use serde::{Deserialize, Serialize};

use crate::comparing::LineBitmap;
use crate::load::Load;
use crate::sorter::Sorter;
use crate::workers::map_in_order;
use crate::{Error, Result, Stage, blocks};

/// The metadata stored with a staged table.
#[derive(Serialize, Deserialize)]
struct TableMetadata {
    file: usize,
    rows: u64,
    /// The total number of rows in this table and all earlier tables of the same file.
    through: u64,
}

impl Load<'_> {
    /// Lists the sorted tables that are staged for ingestion, and counts their rows by the
    /// temporary file that they came from.
    fn staged_tables(&self) -> Result<(Vec<StagedTable>, BTreeMap<usize, u64>)> {
        let tables = self
            .params
            .runtime
            .block_on(self.params.engine.staging().staged())?;
        let mut counts = BTreeMap::new();
        for table in &tables {
            let (note, _) = blocks::decode::<TableMetadata>(&table.note)?;
            let count: &mut u64 = counts.entry(note.file).or_default();
            *count += note.rows;
            if *count != note.through {
                return Err(Error::damaged("a table is missing"));
            }
        }
        Ok((tables, counts))
    }

    /// Sorts the temporary row files into tables for ingestion. The rows of `deferred` lines are
    /// left out.
    pub(crate) fn sort_row_files(&self, deferred: &LineBitmap) -> Result<Vec<StagedTable>> {
        let (params, (tables, earlier)) = (self.params, self.staged_tables()?);
        let next = tables.last().map_or(0, |last| last.number + 1);
        params.runtime.block_on(params.engine.staging().discard(next))?;
        let next = AtomicU64::new(next);
        let files = self
            .layout
            .row_files()
            .filter(|file| self.spill.file_size(*file) > 0);
        params.observer.begin(
            Stage::Sorting,
            0,
            Some(files.clone().map(|file| self.spill.file_size(file)).sum()),
        );
        let sort = |file: usize| {
            let rows = self.sort_file(file, earlier.get(&file).copied().unwrap_or(0), deferred, &next)?;
            self.update_checkpoint(|checkpoint| {
                checkpoint.lengths[file] = 0;
                checkpoint.sorted_rows += rows;
            })?;
            params.observer.advance(self.spill.file_size(file));
            self.spill.remove(file)
        };
        map_in_order(
            params.limits.sort_threads(),
            self.layout.row_files().len(),
            files.map(Ok),
            sort,
            Ok,
        )?;
        let (tables, counts) = self.staged_tables()?;
        let (found, sorted) = (counts.values().sum::<u64>(), self.checkpoint.lock().sorted_rows);
        if found != sorted {
            return Err(Error::damaged(format!(
                "its tables have {found} rows instead of {sorted}"
            )));
        }
        Ok(tables)
    }

    /// Stages the rows of a file, skipping the first `done`. Returns the file's total number of
    /// rows.
    fn sort_file(&self, file: usize, done: u64, deferred: &LineBitmap, next: &AtomicU64) -> Result<u64> {
        let params = self.params;
        let mut sorter = Sorter::new(&params.folder, params.limits.sort_bytes);
        for pair in self.spill.pairs(file)? {
            let (key, value) = pair?;
            let stamp = envelope::decode(&value).map_err(Error::damaged)?.stamp;
            if !deferred.contains(self.evaluator.line_index_for_stamp(stamp)) {
                sorter.add(&key, &value)?;
            }
        }
        let stage = |last: &[u8], through: u64, rows: Vec<Row>| -> Result<()> {
            if rows.is_empty() {
                return Ok(());
            }
            let family = Family::from_u8(last[0]).ok_or_else(|| Error::damaged("a row has no family"))?;
            let note = blocks::encode(&TableMetadata {
                file,
                rows: rows.len() as u64,
                through,
            });
            let number = next.fetch_add(1, Ordering::Relaxed);
            Ok(params
                .runtime
                .block_on(params.engine.staging().stage(number, family, rows, note.into()))?)
        };
        let (mut last, mut count, mut rows, mut bytes) = (Bytes::new(), 0, Vec::new(), 0);
        sorter.visit(|(key, value)| {
            if key == last {
                return Err(Error::damaged("two lines have written the same row"));
            }
            if key.first() != last.first() || bytes >= params.limits.sort_bytes {
                stage(&last, count, std::mem::take(&mut rows))?;
                bytes = 0;
            }
            if count >= done {
                bytes += key.len() + value.len() + size_of::<Row>();
                rows.push((key.slice(1..), value));
            }
            (last, count) = (key, count + 1);
            Ok(())
        })?;
        stage(&last, count, rows)?;
        Ok(count)
    }
}
