//! The only tests that CI may leave out: those that are ignored for one of a few reasons.

use std::fs;

use crate::{Failure, workspace};

/// How the reason of an ignored test may begin.
const REASONS: [&str; 4] = [
    // The step `upgrade` runs these.
    "needs an earlier release",
    // These make files, and check nothing.
    "makes the sample",
    "run it for a new release only",
    "writes to docs/pictures",
];

/// Fails if a test is ignored for another reason.
pub(super) fn check() -> Result<(), Failure> {
    for file in workspace::files("*.rs")? {
        let path = workspace::root().join(&file);
        // Git lists a deleted file until the deletion is staged.
        if !path.exists() {
            continue;
        }
        let source = fs::read_to_string(path).map_err(|why| format!("cannot read {file}: {why}"))?;
        if let Some(at) = source.lines().position(is_refused) {
            let line = at + 1;
            return Err(format!(
                "{file}:{line}: the reason to ignore a test must begin with one of {REASONS:?}"
            ));
        }
    }
    Ok(())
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
