//! Finds rows in a full backup. Its files have no index, but rows are sorted. One binary search
//! serves all wanted keys, first over the files and then over the chunks of each. So one account
//! costs a few files, and many accounts cost each file at most once.

use std::ops::Range;

use holdfast_consensus::chunk_rows;
use holdfast_storage::engine::Row;
use holdfast_types::Family;

use crate::{BackupError, Reader};

/// A column family, and the first four bytes of a key. These bytes are the key's placement and hash
/// slot, or in the meta family its shard.
pub type KeyPrefix = (Family, [u8; 4]);
/// The key prefix of the chunk that ends a backup.
const END_CHUNK_KEY_PREFIX: KeyPrefix = (Family::RaftMeta, [0; 4]);

/// The column family and key prefix of a row.
pub fn row_key_prefix(family: Family, key: &[u8]) -> KeyPrefix {
    (family, key.first_chunk().copied().unwrap_or_default())
}

/// Calls `take` with each row that has one of the sorted prefixes in `wanted`. Returns the number
/// of files read.
///
/// # Errors
/// If a file cannot be read.
pub async fn search(
    reader: &Reader,
    files: usize,
    wanted: &[KeyPrefix],
    mut take: impl FnMut(Family, &Row),
) -> Result<u64, BackupError> {
    bisect(0..files, wanted, async |file| {
        let parts = reader.clone().read_parts(file).await?;
        let mut read = async |at: usize| {
            let Some(part) = parts.get(at) else {
                return Ok((END_CHUNK_KEY_PREFIX, END_CHUNK_KEY_PREFIX));
            };
            let Some((family, rows)) = chunk_rows(reader.decompress_chunk(part.clone()).await?)? else {
                return Ok((END_CHUNK_KEY_PREFIX, END_CHUNK_KEY_PREFIX));
            };
            let of = |row: &Row| row_key_prefix(family, &row.0);
            let found = rows.iter().filter(|row| wanted.binary_search(&of(row)).is_ok());
            found.for_each(|row| take(family, row));
            let edges = rows.first().map(of).zip(rows.last().map(of));
            edges.ok_or_else(|| BackupError::Invalid("the backup has a chunk without rows".into()))
        };
        let first = read(0).await?;
        if parts.len() < 2 {
            return Ok(first);
        }
        let last = read(parts.len() - 1).await?;
        let inner = prefixes_until(prefixes_from(wanted, first.1), last.0);
        bisect(1..parts.len() - 1, inner, read).await?;
        Ok((first.0, last.1))
    })
    .await
}

/// Binary search over `parts`: reads those that may contain a prefix in `wanted`, and returns how
/// many it read. `read` returns the first and the last key prefix of a part.
async fn bisect(
    parts: Range<usize>,
    wanted: &[KeyPrefix],
    mut read: impl AsyncFnMut(usize) -> Result<(KeyPrefix, KeyPrefix), BackupError>,
) -> Result<u64, BackupError> {
    let (mut open, mut count) = (vec![(parts, wanted, None)], 0);
    while let Some((parts, wanted, neighbour)) = open.pop() {
        let at = match wanted.first().filter(|_| !parts.is_empty()) {
            None => continue,
            // The meta family is small, and sorts last.
            Some((Family::Meta, _)) => parts.end - 1,
            Some(_) => neighbour.unwrap_or(parts.start.midpoint(parts.end)),
        };
        let (first, last) = read(at).await?;
        count += 1;
        // If the only wanted prefix on one side is at the edge of this part, its rows can only
        // continue in the adjacent part. So read that one next instead of bisecting.
        let (before, after) = (prefixes_until(wanted, first), prefixes_from(wanted, last));
        open.push((at + 1..parts.end, after, (after == [last]).then_some(at + 1)));
        open.push((
            parts.start..at,
            before,
            at.checked_sub(1).filter(|_| before == [first]),
        ));
    }
    Ok(count)
}

fn prefixes_from(heads: &[KeyPrefix], first: KeyPrefix) -> &[KeyPrefix] {
    &heads[heads.partition_point(|one| *one < first)..]
}

fn prefixes_until(heads: &[KeyPrefix], last: KeyPrefix) -> &[KeyPrefix] {
    &heads[..heads.partition_point(|one| *one <= last)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_found_in_few_files_even_if_it_spans_two() {
        let slot = |number: usize| (Family::Account, (number as u32).to_be_bytes());
        for wanted in [1, 777, 20_000, 39_999] {
            let mut read = Vec::new();
            futures::executor::block_on(bisect(0..40_000, &[slot(wanted)], async |file| {
                read.push(file);
                Ok((slot(file), slot(file + 1)))
            }))
            .unwrap();
            assert!(read.contains(&wanted) && read.contains(&(wanted - 1)), "{read:?}");
            assert!(read.len() <= 20, "{read:?}");
        }
    }
}
