//! The option `--fields`, with which commands read only a part of each account.

use clap::Args;
use prost_types::FieldMask;

use crate::terminal::args::{Global, parse_field_name};
use crate::terminal::exit::Failure;
use crate::terminal::output::Format;

/// Which fields of accounts to read.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Fields {
    /// Read only these fields, such as state,display_name,attributes.plan. Default: all.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = parse_field_name)]
    fields: Vec<String>,
}

impl Fields {
    /// The read mask for the API. `None` means all fields.
    pub(crate) fn read_mask(&self) -> Option<FieldMask> {
        (!self.fields.is_empty()).then(|| FieldMask {
            paths: self.fields.clone(),
        })
    }

    /// The read mask for a command that shows accounts in a table, or in full with `--output json`.
    /// `columns` are the fields in the table.
    pub(crate) fn table_read_mask(
        &self,
        global: &Global,
        columns: &[&str],
    ) -> Result<Option<FieldMask>, Failure> {
        match (global.output, self.read_mask()) {
            (Format::Json, mask) => Ok(mask),
            (Format::Human, None) => Ok(Some(FieldMask {
                paths: columns.iter().map(|path| (*path).to_owned()).collect(),
            })),
            (Format::Human, Some(_)) => {
                let why = "--fields needs --output json here, because the table has fixed columns";
                Err(Failure::usage(why))
            }
        }
    }
}
