//! The only tests that CI may leave out: those that are ignored for one of a few reasons.
//!
//! No step runs examples in comments, because that would call rustdoc for each crate. So a comment
//! may have Rust only if it includes a file, which is compiled as an example of its crate.

use crate::{Failure, workspace};

/// How the reason of an ignored test may begin.
const REASONS: [&str; 4] = [
    // The step `upgrade` runs these.
    "needs the previous release",
    // These make files, and check nothing.
    "makes the sample",
    "run it for a new release only",
    "writes to docs/pictures",
];

/// The kinds of blocks in comments that are not Rust.
const OTHER_BLOCKS: [&str; 5] = ["text", "sh", "sql", "toml", "json"];

/// Fails if a test is ignored for another reason, or is in a comment.
pub(super) fn check() -> Result<(), Failure> {
    for file in workspace::files("*.rs")? {
        let source = workspace::read(&file)?;
        if let Some(at) = source.lines().position(is_refused) {
            let line = at + 1;
            return Err(format!(
                "{file}:{line}: the reason to ignore a test must begin with one of {REASONS:?}"
            ));
        }
        if let Some(line) = test_in_comment(&source) {
            return Err(format!(
                "{file}:{line}: no step runs this block; mark it as `text`, or include an example as crates/client/src/lib.rs does"
            ));
        }
    }
    Ok(())
}

/// The number of the first line that begins a block of Rust in a comment.
fn test_in_comment(source: &str) -> Option<usize> {
    let lines: Vec<&str> = source.lines().map(str::trim_start).collect();
    let fences = lines.iter().enumerate().filter_map(|(at, line)| {
        let comment = line.strip_prefix("///").or(line.strip_prefix("//!"))?;
        Some((at, comment.trim_start().strip_prefix("```")?))
    });
    let mut blocks = fences.step_by(2);
    let is_included = |at: usize| {
        lines
            .get(at + 1)
            .is_some_and(|next| next.contains("include_str!"))
    };
    let is_allowed =
        |at: usize, kind: &str| OTHER_BLOCKS.contains(&kind) || (kind == "no_run" && is_included(at));
    let found = blocks.find(|(at, kind)| !is_allowed(*at, kind));
    found.map(|(at, _)| at + 1)
}

fn is_refused(line: &str) -> bool {
    let line = line.trim_start();
    let ignores =
        line.starts_with("#[ignore") || (line.starts_with("#[cfg_attr(") && line.contains(", ignore"));
    ignores
        && !REASONS
            .iter()
            .any(|reason| line.contains(&format!("ignore = \"{reason}")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn rust_in_a_comment_must_come_from_a_file() {
        for (source, line) in [
            ("/// ```text\n/// a\n/// ```\n", None),
            ("//! ```no_run\n#![doc = include_str!(\"a.rs\")]\n//! ```\n", None),
            ("//! ```no_run\n//! a();\n//! ```\n", Some(1)),
            (
                "/// ```text\n/// ```\n    /// ```\n    /// a();\n    /// ```\n",
                Some(3),
            ),
        ] {
            assert_eq!(super::test_in_comment(source), line, "{source}");
        }
    }

    #[test]
    fn a_test_is_ignored_only_for_a_listed_reason() {
        for (line, is_refused) in [
            ("#[ignore]", true),
            ("    #[ignore = \"flaky\"]", true),
            ("#[cfg_attr(unix, ignore)]", true),
            ("#[ignore = \"makes the sample, once\"]", false),
            ("#[test]", false),
        ] {
            assert_eq!(super::is_refused(line), is_refused, "{line}");
        }
    }
}
