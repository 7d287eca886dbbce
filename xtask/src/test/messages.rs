//! Checks that no code decides by the text of a message. A sentence may be reworded at any time, so
//! a decision needs a reason, a type or a stored column.

use crate::{Failure, workspace};

/// The one place that may read Holdfast's own sentences: the migration of earlier moves.
const MIGRATION: &str = "crates/data/moving/src/released.rs";

/// How many lines of a file read a text for which there is no type, and whose text that is.
const UNTYPED: &[(&str, usize, &str)] = &[
    ("clients/python/src/holdfast_client/_errors.py", 1, "grpcio"),
    ("crates/data/backup/src/store/bucket.rs", 3, "object_store"),
    (
        "crates/cli/src/terminal/exit/call_error.rs",
        1,
        "the released ClientError",
    ),
    ("crates/client/src/call.rs", 1, "the released ClientError"),
    ("crates/client/src/error.rs", 3, "tonic and rustls"),
    ("crates/client/src/transport.rs", 1, "tonic"),
    ("crates/data/formats/src/json/read.rs", 1, "serde"),
    ("crates/keys/src/root/transit.rs", 1, "rustls"),
    ("crates/data/sinks/src/nats/connection.rs", 1, "rustls"),
    ("crates/storage-rocksdb/src/open_files.rs", 1, "RocksDB"),
    ("crates/storage/src/engine.rs", 1, "RocksDB"),
    ("crates/protocol/wire/src/json.rs", 1, "prost-reflect"),
    (
        "crates/protocol/wire/src/status/mirror.rs",
        1,
        "the released protocol",
    ),
];

/// What holds a message.
const MESSAGES: [&str; 9] = [
    "message",
    "message()",
    "getMessage()",
    "detail",
    "description",
    "why",
    "stderr",
    "error.to_string()",
    "Error()",
];

/// What stands between a message and the text that it is compared with.
const COMPARISONS: [&str; 14] = [
    ".contains(",
    ".starts_with(",
    ".ends_with(",
    ".strip_prefix(",
    ".strip_suffix(",
    ".includes(",
    ".startsWith(",
    ".endsWith(",
    ".startswith(",
    ".endswith(",
    ".equals(",
    " == ",
    " === ",
    " LIKE ",
];

/// The same with the message as an argument, in SQL and Go.
const FUNCTIONS: [&str; 6] = [
    "strpos(detail",
    "starts_with(detail",
    "split_part(detail",
    "string_to_array(detail",
    "strings.Contains(err.Error()",
    "strings.HasPrefix(err.Error()",
];

/// Checks the source of all crates, libraries and integrations. The error lists the lines.
pub(crate) fn check() -> Result<(), Failure> {
    let mut wrong = Vec::new();
    for kind in ["rs", "sql", "java", "py", "ts", "go"] {
        for file in workspace::files(&format!("*.{kind}"))? {
            let is_product = ["crates/", "clients/", "integrations/"]
                .iter()
                .any(|top| file.starts_with(top));
            if !is_product || is_test(&file) || file == MIGRATION {
                continue;
            }
            let found = deciding(&workspace::read(&file)?);
            let allowed = UNTYPED.iter().find(|one| one.0 == file).map_or(0, |one| one.1);
            if found.len() != allowed {
                wrong.push(format!("{file}: lines {found:?}, where UNTYPED has {allowed}"));
            }
        }
    }
    if wrong.is_empty() {
        return Ok(());
    }
    Err(format!(
        "these lines decide by the text of a message; use a reason, a type or a stored column:\n  {}",
        wrong.join("\n  ")
    ))
}

fn is_test(file: &str) -> bool {
    [
        "crates/testing/sim/",
        "/test/",
        "/tests/",
        "/tests.rs",
        "_test.go",
    ]
    .iter()
    .any(|part| file.contains(part))
}

/// The numbers of the lines that compare a message with a fixed text.
fn deciding(text: &str) -> Vec<usize> {
    let lines: Vec<&str> = text.lines().collect();
    let is_tests = |pair: &[&str]| pair[0].contains("cfg(") && pair[1].starts_with("mod tests {");
    let end = lines.windows(2).position(is_tests).unwrap_or(lines.len());
    let found = (1..).zip(&lines[..end]).filter(|(_, line)| decides(line));
    found.map(|(number, _)| number).collect()
}

fn decides(line: &str) -> bool {
    // A literal, or a constant in capitals.
    let is_fixed = |rest: &str| {
        let name = rest
            .split(|one: char| !one.is_alphanumeric() && one != '_')
            .next();
        let is_constant = |name: &str| name.len() > 1 && !name.contains(char::is_lowercase);
        rest.starts_with(['"', '\'']) || name.is_some_and(is_constant)
    };
    let compares = |message: &&str| {
        line.match_indices(message).any(|(at, _)| {
            let rest = &line[at + message.len()..];
            !line[..at].ends_with("typeof ")
                && COMPARISONS
                    .iter()
                    .any(|sign| rest.strip_prefix(sign).is_some_and(is_fixed))
        })
    };
    MESSAGES.iter().any(compares) || FUNCTIONS.iter().any(|call| line.contains(call))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_with_a_fixed_text_is_found_outside_of_tests() {
        let text = r#"if error.message.contains("taken") {
            Err(Trouble::Passing(why)) if why == HELD_UP => {
            "WHERE strpos(detail, $1) = 1"
            if (error.getMessage().startsWith("No")) {
            if !message.contains(&cause) {
            if why == Why::Key {
            typeof why === "string"
            if error.reason == "ETAG_MISMATCH" {
#[cfg(test)]
mod tests {
            assert!(error.message.contains("taken"));"#;
        assert_eq!(deciding(text), [1, 2, 3, 4]);
    }
}
