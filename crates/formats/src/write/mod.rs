//! The formats of an export. A file is written part by part, while the accounts arrive.

use std::error::Error;

use clap::ValueEnum;
use holdfast_client::v1;

use super::columns::Columns;
use super::csv::Csv;
use super::parquet::Parquet;
use crate::column::Column;
use crate::json::AccountJson;

/// Format of an exported file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum FileFormat {
    /// One JSON object per line. The only format with everything that an import can restore.
    #[default]
    Json,
    /// A table for spreadsheets.
    Csv,
    /// A table with typed columns, for DuckDB, pandas, Spark and similar tools.
    Parquet,
}

/// Turns accounts into the bytes of a file.
pub(super) enum Encoder {
    /// Whether the lines have everything that can be restored.
    Json(bool),
    Csv(Csv),
    Parquet(Box<Parquet>),
}

impl Encoder {
    /// `restorable` applies to JSON, `columns` to the tables. Without columns, a table has the
    /// usual ones.
    pub(super) fn new(
        format: FileFormat,
        restorable: bool,
        columns: Vec<Column>,
    ) -> Result<Self, Box<dyn Error>> {
        Ok(match format {
            FileFormat::Json => Encoder::Json(restorable),
            FileFormat::Csv => Encoder::Csv(Csv::new(Columns::new(columns))?),
            FileFormat::Parquet => Encoder::Parquet(Box::new(Parquet::new(Columns::new(columns))?)),
        })
    }

    /// Adds accounts. Returns the next part of the file.
    pub(super) fn add(&mut self, accounts: Vec<v1::Account>) -> Result<Vec<u8>, Box<dyn Error>> {
        Ok(match self {
            Encoder::Json(restorable) => lines(accounts, *restorable)?,
            Encoder::Csv(csv) => csv.add(&accounts)?,
            Encoder::Parquet(parquet) => parquet.add(&accounts)?,
        })
    }

    /// What remains of the file after the last account.
    pub(super) fn rest(&mut self) -> Result<Vec<u8>, Box<dyn Error>> {
        Ok(match self {
            Encoder::Json(_) => Vec::new(),
            Encoder::Csv(csv) => csv.rest(),
            Encoder::Parquet(parquet) => parquet.rest()?,
        })
    }

    /// The columns from which values were left out because they have another type, with the number
    /// of those values.
    pub(super) fn left_out(&self) -> Vec<(String, u64)> {
        match self {
            Encoder::Json(_) => Vec::new(),
            Encoder::Csv(csv) => csv.columns.left_out(),
            Encoder::Parquet(parquet) => parquet.columns.left_out(),
        }
    }
}

/// One JSON object per line.
fn lines(accounts: Vec<v1::Account>, restorable: bool) -> serde_json::Result<Vec<u8>> {
    let mut lines = Vec::new();
    for account in accounts {
        let account = if restorable {
            AccountJson::complete(account)
        } else {
            AccountJson::from(account)
        };
        serde_json::to_writer(&mut lines, &account)?;
        lines.push(b'\n');
    }
    Ok(lines)
}
