//! Makes `docs/reference/metrics.md` from the tables of the crates.

use std::fs;

use crate::{Failure, workspace};

/// The crates that have metrics.
const CRATES: [&str; 3] = ["node/base", "consensus", "storage-rocksdb"];

const HEAD: &str = "\
<!-- Made by `cargo xtask pages` from each crate's metric_definitions.rs. -->
# Metrics

Each node serves these at `/metrics`. [Monitoring](../monitoring.md#prometheus) shows how to collect them.

| metric | meaning |
|---|---|
";

/// The text of the page.
pub(crate) fn page() -> Result<String, Failure> {
    let read = |path: &str| {
        fs::read_to_string(workspace::root().join(path)).map_err(|why| format!("cannot read {path}: {why}"))
    };
    let mut page = HEAD.to_owned();
    for name in CRATES {
        let path = format!("crates/{name}/src/metric_definitions.rs");
        let rows = rows(&read(&path)?);
        if rows.is_empty() {
            return Err(format!("{path} has no metrics"));
        }
        page.push_str(&rows);
    }
    Ok(page)
}

/// A row for each definition, such as `gauge READY = "holdfast_ready";`, with the comment above it.
fn rows(source: &str) -> String {
    let mut rows = String::new();
    let mut comment: Vec<&str> = Vec::new();
    for line in source.lines().map(str::trim) {
        if let Some(words) = line.strip_prefix("///") {
            comment.push(words.trim());
            continue;
        }
        let help = comment.join(" ");
        comment.clear();
        if let Some(name) = line.split('"').nth(1) {
            rows.push_str(&format!("| `{name}` | {help} |\n"));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_definition_becomes_a_row() {
        let source = "table! {\n    pub fn describe;\n\n    /// Bytes\n    /// in use\n    gauge USED: Bytes = \"used_bytes\";\n}\n";
        assert_eq!(super::rows(source), "| `used_bytes` | Bytes in use |\n");
    }
}
