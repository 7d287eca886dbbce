//! PostgreSQL's first accounts, by `COPY`.
//!
//! The server reads files in its binary format, so it parses nothing. Each core has a connection
//! and a file for each table. There are no request records and no change events.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use holdfast_bench::Population;
use serde::Deserialize;

use super::driver::profile_of;
use super::{PRIMARY, Schema, sql};
use crate::cluster::Site;
use crate::stores::System;
use crate::task::{at_once, per_core};

/// The store that has these tables.
pub(crate) const STORE: &dyn System = &Schema::Equivalent;

/// Each table with the columns in its files, and its primary key.
const TABLES: [(&str, &str, &str); 3] = [
    ("accounts", "id, payload, profile", "id"),
    ("identifiers", "kind, value, account_id", "kind, value"),
    ("passwords", "account_id, hash", "account_id"),
];

/// The format's signature, no flags and no extension.
const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
const TRAILER: &[u8] = b"\xff\xff";

/// When the indexes are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum Indexes {
    #[serde(rename = "indexes-in-place")]
    InPlace,
    #[serde(rename = "indexes-afterwards")]
    Afterwards,
}

/// An empty server, and the files in its home.
pub(crate) struct Prepared {
    site: Site,
    /// The numbers of each connection's accounts.
    shares: Vec<Range<u64>>,
    indexes: Indexes,
}

impl Prepared {
    /// Does all that is not measured.
    pub(crate) fn new(site: &Site, population: Population, accounts: u64, indexes: Indexes) -> Result<Self> {
        let prepared = Prepared {
            site: site.clone(),
            shares: per_core(accounts)?,
            indexes,
        };
        at_once(&prepared.shares, |numbers| prepared.write(population, numbers))?;
        if indexes == Indexes::Afterwards {
            for (table, ..) in TABLES {
                prepared.run(&format!("ALTER TABLE {table} DROP CONSTRAINT {table}_pkey"))?;
            }
        }
        Ok(prepared)
    }

    /// Returns when tables and indexes are in their files, as they are after a load.
    pub(crate) fn copy(&self) -> Result<()> {
        at_once(&self.shares, |numbers| {
            let statements = TABLES.map(|(table, columns, _)| {
                let path = self
                    .path(table, numbers)
                    .display()
                    .to_string()
                    .replace('\'', "''");
                format!("COPY {table} ({columns}) FROM '{path}' (FORMAT binary);")
            });
            self.run(&statements.concat())
        })?;
        if self.indexes == Indexes::Afterwards {
            at_once(&TABLES, |(table, _, key)| {
                self.run(&format!("ALTER TABLE {table} ADD PRIMARY KEY ({key})"))
            })?;
        }
        self.run("CHECKPOINT")
    }

    pub(crate) fn check_count(&self, accounts: u64) -> Result<()> {
        let count: u64 = sql(&self.site, PRIMARY, "SELECT count(*) FROM accounts")?.parse()?;
        ensure!(count == accounts, "{count} of {accounts} accounts were copied");
        Ok(())
    }

    fn run(&self, statements: &str) -> Result<()> {
        sql(&self.site, PRIMARY, statements).map(drop)
    }

    fn path(&self, table: &str, numbers: &Range<u64>) -> PathBuf {
        self.site.home.join(format!("{table}-{}.copy", numbers.start))
    }

    fn write(&self, population: Population, numbers: &Range<u64>) -> Result<()> {
        let [accounts, identifiers, passwords] =
            TABLES.map(|(table, ..)| File::create(self.path(table, numbers)));
        let mut files = [accounts?, identifiers?, passwords?].map(BufWriter::new);
        files.iter_mut().try_for_each(|file| file.write_all(HEADER))?;
        let [accounts, identifiers, passwords] = &mut files;
        for record in numbers.clone().map(|number| population.record(number)) {
            let both = record.profile.as_ref().zip(profile_of(&record));
            let (profile, text) = both.context("`from-file` needs realistic accounts")?;
            let id = record.id.as_bytes();
            write_row(accounts, &[id, record.payload.as_slice(), text.as_bytes()])?;
            let values = [&record.email, &record.username]
                .into_iter()
                .chain(&profile.phone);
            for (kind, value) in (1_i16..).zip(values) {
                write_row(
                    identifiers,
                    &[kind.to_be_bytes().as_slice(), value.as_bytes(), id],
                )?;
            }
            write_row(passwords, &[id, profile.password_hash.as_bytes()])?;
        }
        for mut file in files {
            file.write_all(TRAILER)?;
            file.into_inner()?.sync_all()?;
        }
        Ok(())
    }
}

fn write_row(file: &mut BufWriter<File>, fields: &[&[u8]]) -> Result<()> {
    file.write_all(&i16::try_from(fields.len())?.to_be_bytes())?;
    for field in fields {
        file.write_all(&i32::try_from(field.len())?.to_be_bytes())?;
        file.write_all(field)?;
    }
    Ok(())
}
