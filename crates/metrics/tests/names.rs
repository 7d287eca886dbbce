//! Checks that metrics are named only in the tables of `holdfast_metrics::table!`, so that each has
//! a help text.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::fs;
use std::path::Path;

/// Adds to `found` the calls that contain a metric's name instead of a constant from a table.
fn find_literal_metric_names(directory: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if !path.ends_with("tests") {
                find_literal_metric_names(&path, found);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            for call in ["counter!(", "gauge!(", "histogram!("] {
                let named = text
                    .split(call)
                    .skip(1)
                    .filter(|rest| rest.trim_start().starts_with('"'));
                found.extend(named.map(|_| format!("{call} in {}", path.display())));
            }
        }
    }
}

#[test]
fn metrics_are_named_only_in_the_tables() {
    let mut found = Vec::new();
    find_literal_metric_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut found);
    assert!(found.is_empty(), "{found:?}");
}
