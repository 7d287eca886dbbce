//! Finds the tables in level 0 of a running node, from RocksDB's manifest.
//!
//! No metric has them, and RocksDB's own log has only warnings. A manifest is a
//! log of edits, each of which adds and deletes tables of one column family. RocksDB's
//! `db/log_format.h` and `db/version_edit.cc` define the format.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, bail};
use prost::encoding::decode_varint;

const BLOCK_BYTES: usize = 32 << 10;
/// The kinds of fragment that end a record: a whole one, and the last of several.
const ENDS_RECORD: [u8; 2] = [1, 4];
/// A tag with this bit is followed by the length of its value.
const SKIPPABLE: u64 = 1 << 13;

/// The numbers of a family's tables in level 0. `None`: RocksDB has just replaced the manifest.
pub(crate) fn level_0(database: &Path, family: &str) -> Result<Option<BTreeSet<u64>>> {
    let current = database.join("CURRENT");
    let name = fs::read_to_string(&current).with_context(|| format!("cannot read {}", current.display()))?;
    let path = database.join(name.trim());
    let tables = match fs::read(&path) {
        Err(why) if why.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(Into::into).and_then(|bytes| replay(&bytes, family)),
    };
    tables
        .map(Some)
        .with_context(|| format!("cannot read {}", path.display()))
}

fn replay(manifest: &[u8], family: &str) -> Result<BTreeSet<u64>> {
    let (mut id, mut tables) = (None, BTreeSet::new());
    for record in records(manifest) {
        let edit = Edit::decode(&record)?;
        if edit.new_family == Some(family.as_bytes()) {
            (id, tables) = (Some(edit.family), BTreeSet::new());
        }
        if id == Some(edit.family) {
            tables.retain(|table| !edit.deleted.contains(table));
            tables.extend(edit.added);
        }
    }
    id.with_context(|| format!("there is no column family `{family}`"))?;
    Ok(tables)
}

/// The complete records. RocksDB may be writing another one.
fn records(manifest: &[u8]) -> Vec<Vec<u8>> {
    let (mut records, mut record) = (Vec::new(), Vec::new());
    for mut block in manifest.chunks(BLOCK_BYTES) {
        // A fragment begins with its checksum, its length and its kind.
        while let [_, _, _, _, low, high, kind, rest @ ..] = block
            && let Some((fragment, rest)) = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into())
        {
            record.extend_from_slice(fragment);
            if ENDS_RECORD.contains(kind) {
                records.push(std::mem::take(&mut record));
            }
            block = rest;
        }
    }
    records
}

/// What an edit does to level 0.
#[derive(Default)]
struct Edit<'a> {
    family: u64,
    /// The family's name, if the edit creates it.
    new_family: Option<&'a [u8]>,
    added: Vec<u64>,
    deleted: Vec<u64>,
}

impl<'a> Edit<'a> {
    fn decode(record: &'a [u8]) -> Result<Self> {
        let (mut edit, mut fields) = (Edit::default(), Fields(record));
        while !fields.0.is_empty() {
            match fields.number()? {
                // A deleted table.
                6 => edit.deleted.extend(fields.table_in_level_0()?),
                // A new table, with its size, its first and last key, and its sequence numbers.
                103 => {
                    edit.added.extend(fields.table_in_level_0()?);
                    fields.skip(1, 2)?;
                    fields.skip(2, 0)?;
                    fields.skip_until(1)?;
                }
                200 => edit.family = fields.number()?,
                201 => edit.new_family = Some(fields.bytes()?),
                // The comparator.
                1 => fields.skip(0, 1)?,
                // Counters.
                2..=4 | 9 | 10 | 203 | 300 => fields.skip(1, 0)?,
                // A compaction's cursor.
                5 => fields.skip(1, 1)?,
                // The family is dropped.
                202 => {}
                // A new blob file, and garbage in one.
                tag @ (400 | 401) => {
                    fields.skip(3, if tag == 400 { 2 } else { 0 })?;
                    fields.skip_until(0)?;
                }
                tag if tag & SKIPPABLE != 0 => fields.skip(0, 1)?,
                tag => bail!("an edit has the unknown tag {tag}"),
            }
        }
        Ok(edit)
    }
}

/// The rest of a record.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn number(&mut self) -> Result<u64> {
        Ok(decode_varint(&mut self.0)?)
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = usize::try_from(self.number()?)?;
        self.0.split_off(..length).context("an edit ends too early")
    }

    fn table_in_level_0(&mut self) -> Result<Option<u64>> {
        let (level, table) = (self.number()?, self.number()?);
        Ok((level == 0).then_some(table))
    }

    /// Skips some numbers, and then some strings of bytes.
    fn skip(&mut self, numbers: usize, strings: usize) -> Result<()> {
        (0..numbers).try_for_each(|_| self.number().map(drop))?;
        (0..strings).try_for_each(|_| self.bytes().map(drop))
    }

    /// Skips optional fields, and the tag that ends them.
    fn skip_until(&mut self, end: u64) -> Result<()> {
        while self.number()? != end {
            self.bytes()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::stores::output_of;

    fn fragment(kind: u8, bytes: &[u8]) -> Vec<u8> {
        let length = u16::try_from(bytes.len()).unwrap().to_le_bytes();
        [&[0; 4][..], &length, &[kind], bytes].concat()
    }

    #[test]
    fn a_table_is_in_level_0_until_a_complete_edit_deletes_it() {
        // Tags 200 and 201 take two bytes.
        let of_family = |family, edit: &[u8]| [edit, &[200, 1, family]].concat();
        let add =
            |family, level, table| of_family(family, &[103, level, table, 9, 1, b'a', 1, b'z', 5, 6, 1]);
        let edits = [
            of_family(3, &[201, 1, 1, b'f']),
            add(3, 0, 10),
            add(3, 0, 11),
            add(3, 6, 12),
            add(4, 0, 13),
        ];
        let mut manifest = edits.map(|edit| fragment(1, &edit)).concat();
        let delete = of_family(3, &[6, 0, 10]);
        manifest.extend(fragment(2, &delete[..2]));
        manifest.resize(BLOCK_BYTES, 0);
        manifest.extend(fragment(4, &delete[2..]));
        assert_eq!(replay(&manifest, "f").unwrap(), [11].into());
        assert_eq!(
            replay(&manifest[..manifest.len() - 1], "f").unwrap(),
            [10, 11].into()
        );
        assert!(replay(&manifest, "g").is_err());
    }

    #[test]
    fn the_manifest_of_a_release_names_tables_that_exist() {
        let folder = tempfile::tempdir().unwrap();
        let store = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/released/0.5.0/store.tar.gz"
        );
        output_of(
            Command::new("tar")
                .args(["--extract", "--file", store])
                .current_dir(&folder),
        )
        .unwrap();
        let mut found = 0;
        for node in ["node1", "node2", "node3"] {
            let database = folder.path().join(node).join("db");
            for table in level_0(&database, "raft_log").unwrap().unwrap() {
                assert!(database.join(format!("{table:06}.sst")).exists(), "{table}");
                found += 1;
            }
        }
        assert!(found > 0);
    }
}
