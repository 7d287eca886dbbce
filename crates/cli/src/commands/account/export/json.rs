//! A person's data as one JSON document, with a line for each entry.

use std::io::{self, Write};

use serde_json::{Value, json};

use super::{DocumentFormat, ExportHeader, Section};

pub(super) struct Json;

impl DocumentFormat for Json {
    fn write_header(&self, out: &mut dyn Write, head: &ExportHeader) -> io::Result<()> {
        write!(
            out,
            "{{\"account_id\":{},\"export_time\":{},\"withheld_collections\":{}",
            json!(head.account_id),
            json!(head.export_time),
            json!(head.withheld_collections)
        )
    }

    fn begin_section(&self, out: &mut dyn Write, section: Section) -> io::Result<()> {
        let name = match section {
            Section::Accounts => "accounts",
            Section::Changes => "changes",
            Section::Items => "items",
        };
        write!(out, ",\n\"{name}\":[")
    }

    fn write_entry(&self, out: &mut dyn Write, _: Section, before: u64, entry: Value) -> io::Result<()> {
        let comma = if before == 0 { "" } else { "," };
        write!(out, "{comma}\n{entry}")
    }

    fn end_section(&self, out: &mut dyn Write, _: Section, _: u64) -> io::Result<()> {
        write!(out, "]")
    }

    fn write_end_marker(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "}}")
    }
}
