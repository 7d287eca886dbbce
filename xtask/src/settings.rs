//! Makes `docs/configuration.md` from the comments of the settings.

use std::fs;

use crate::{Failure, workspace};

const SOURCES: [&str; 3] = [
    "crates/node/base/src/config/mod.rs",
    "crates/node/base/src/config/tls.rs",
    "crates/keys/src/root/source.rs",
];

const HEAD: &str = "\
<!-- Made by `cargo xtask pages` from the comments of crates/node/base/src/config and crates/keys/src/root/source.rs. -->
# Configuration

`holdfast serve --config FILE` reads a TOML file. It needs only `node.id` and `[cluster]`; everything else has a default. An environment
variable such as `HOLDFAST_LIMITS__MAX_STREAMS=32` overrides the file, and `--set limits.max_streams=32` overrides both. `--check-config`
checks the file and the certificates without starting a node.

Settings outside `[cluster]` may differ between nodes, but `[automation]` and `[backup]` should be the same on all. Rules that must be the same
everywhere, such as the quarantine of removed identifiers, belong to the realm: `holdfast realm get` shows them, and `holdfast realm update`
changes them.
";

/// The text of the page.
pub(crate) fn page() -> Result<String, Failure> {
    let mut page = HEAD.to_owned();
    for file in SOURCES {
        let source = fs::read_to_string(workspace::root().join(file))
            .map_err(|why| format!("cannot read {file}: {why}"))?;
        let sections = sections(&source);
        if sections.is_empty() {
            return Err(format!("{file} has no sections"));
        }
        page.push_str(&sections);
    }
    Ok(page)
}

/// A table for each struct whose comment begins with a TOML header, with its public fields.
fn sections(source: &str) -> String {
    let mut page = String::new();
    let mut comment: Vec<&str> = Vec::new();
    let mut in_section = false;
    for line in source.lines().map(str::trim) {
        if let Some(words) = line.strip_prefix("///") {
            comment.push(words.trim());
            continue;
        }
        if line.starts_with("#[") {
            continue;
        }
        let text = comment.join(" ");
        comment.clear();
        if line.starts_with("pub struct ") {
            let header = text.strip_prefix("`[").and_then(|rest| rest.split_once("]`"));
            in_section = header.is_some();
            if let Some((name, about)) = header {
                let about = about.trim_start_matches(['.', ':']).trim();
                page.push_str(&format!("\n## `[{name}]`\n\n"));
                if !about.is_empty() {
                    page.push_str(&format!("{about}\n\n"));
                }
                page.push_str("| setting | meaning |\n|---|---|\n");
            }
        } else if line == "}" {
            in_section = false;
        } else if in_section
            && let Some((name, _)) = line.strip_prefix("pub ").and_then(|rest| rest.split_once(':'))
        {
            page.push_str(&format!("| `{name}` | {text} |\n"));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_section_becomes_a_table() {
        let source = "/// `[disk]`: room.\n#[derive(X)]\npub struct Disk {\n    /// What\n    /// for. Default: 1.\n    pub mib: u64,\n}\n\
                      /// No section.\npub struct Other {\n    /// No.\n    pub no: u8,\n}\n";
        assert_eq!(
            super::sections(source),
            "\n## `[disk]`\n\nroom.\n\n| setting | meaning |\n|---|---|\n| `mib` | What for. Default: 1. |\n"
        );
    }
}
