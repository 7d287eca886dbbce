//! Writes accounts as JSON Lines, CSV or Parquet.
//!
//! An [`Encoder`] returns a file part by part, while the accounts arrive. So its memory does not
//! depend on their number. Only JSON can have everything that an import restores. A table has the
//! chosen [`Columns`], and counts the values that do not fit them.

mod columns;
mod csv;
mod parquet;

use holdfast_wire::v1;

use self::csv::Csv;
use self::parquet::Parquet;
use crate::Error;
use crate::json::AccountJson;

pub use self::columns::{Columns, DEFAULT_COLUMNS};

/// Turns accounts into the bytes of a file.
pub struct Encoder(Format);

enum Format {
    Json { restorable: bool },
    Csv(Csv),
    Parquet(Box<Parquet>),
}

impl Encoder {
    /// One JSON object per line. `restorable`: with everything that can be restored.
    pub fn json(restorable: bool) -> Self {
        Encoder(Format::Json { restorable })
    }

    /// A table for spreadsheets.
    pub fn csv(columns: Columns) -> Result<Self, Error> {
        let csv = Csv::new(columns).map_err(Error::internal)?;
        Ok(Encoder(Format::Csv(csv)))
    }

    /// A table with typed columns.
    pub fn parquet(columns: Columns) -> Result<Self, Error> {
        let parquet = Parquet::new(columns).map_err(Error::internal)?;
        Ok(Encoder(Format::Parquet(Box::new(parquet))))
    }

    /// Adds accounts, and returns the next part of the file. Only JSON includes their secrets.
    pub fn add(&mut self, batch: v1::ExportBatch) -> Result<Vec<u8>, Error> {
        match &mut self.0 {
            Format::Json { restorable } => encode_json_lines(batch, *restorable).map_err(Error::internal),
            Format::Csv(csv) => csv.add(&batch.accounts).map_err(Error::internal),
            Format::Parquet(parquet) => parquet.add(&batch.accounts).map_err(Error::internal),
        }
    }

    /// Ends the file, and returns its remaining bytes.
    pub fn finish(&mut self) -> Result<Vec<u8>, Error> {
        match &mut self.0 {
            Format::Json { .. } => Ok(Vec::new()),
            Format::Csv(csv) => Ok(csv.take_output()),
            Format::Parquet(parquet) => parquet.finish().map_err(Error::internal),
        }
    }

    /// Each column that has omitted values because their type differs from the column's, with the
    /// number of those values.
    pub fn left_out(&self) -> Vec<(String, u64)> {
        match &self.0 {
            Format::Json { .. } => Vec::new(),
            Format::Csv(csv) => csv.columns.left_out(),
            Format::Parquet(parquet) => parquet.columns.left_out(),
        }
    }
}

/// One JSON object per line.
fn encode_json_lines(batch: v1::ExportBatch, restorable: bool) -> serde_json::Result<Vec<u8>> {
    let mut lines = Vec::new();
    let mut secrets = batch.secrets.into_iter();
    for account in batch.accounts {
        let mut account = if restorable {
            AccountJson::restorable(account)
        } else {
            AccountJson::from(account)
        };
        if let Some(secrets) = secrets.next() {
            account.set_secrets(secrets);
        }
        serde_json::to_writer(&mut lines, &account)?;
        lines.push(b'\n');
    }
    Ok(lines)
}
