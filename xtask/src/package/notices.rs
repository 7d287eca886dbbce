//! The licences of the libraries that are part of the program. Most of them require that their text
//! is distributed with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::Failure;
use crate::arch::Arch;
use crate::workspace::{self, output_of};

/// Directories in the sources of C libraries. Their files are not part of the program, and may have
/// other licences.
const NOT_LINKED: [&str; 4] = ["examples", "programs", "snappy", "tests"];

/// The libraries in the program, as `NAME-VERSION`, with their licences.
pub(crate) fn linked(arch: Arch) -> Result<BTreeMap<String, String>, Failure> {
    let mut tree = workspace::cargo();
    tree.args(["tree", "--package", "holdfast-cli", "--edges", "normal"])
        .args(["--prefix", "none", "--format", "{p}|{l}", "--locked"])
        .args(["--target", &arch.target()]);
    let tree = output_of("`cargo tree`", tree.output())?;
    Ok(libraries(&tree))
}

/// Lists the libraries with their licences, followed by the texts.
pub(super) fn text(arch: Arch) -> Result<String, Failure> {
    let libraries = linked(arch)?;
    let directories = workspace::package_directories()?;
    let mut users: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for name in libraries.keys() {
        let directory = directories
            .iter()
            .find(|directory| directory.file_name().is_some_and(|found| found == name.as_str()))
            .ok_or_else(|| format!("cannot find the sources of {name}"))?;
        let mut texts = BTreeSet::new();
        collect(directory, 2, &mut texts)?;
        for text in texts {
            users.entry(text).or_default().push(name);
        }
    }
    let mut texts: Vec<(Vec<&str>, String)> = users.into_iter().map(|(text, users)| (users, text)).collect();
    texts.sort();

    let mut page =
        "The program holdfast contains these libraries. The texts of their licences follow.\n\n".to_owned();
    for (name, licence) in &libraries {
        page.push_str(&format!("{name}: {licence}\n"));
    }
    for (users, text) in texts {
        let line = "-".repeat(80);
        page.push_str(&format!("\n{line}\n{}\n{line}\n\n{text}\n", users.join("\n")));
    }
    Ok(page)
}

/// The libraries in the output of `cargo tree`, as `NAME-VERSION`, with their licences. The
/// packages of this workspace are left out.
fn libraries(tree: &str) -> BTreeMap<String, String> {
    tree.lines()
        .filter_map(|line| line.split_once('|'))
        .filter(|(package, _)| !package.contains("(/"))
        .filter_map(|(package, licence)| {
            let (name, rest) = package.split_once(" v")?;
            let version = rest.split(' ').next()?;
            // `(*)` marks a package that was listed before.
            let licence = licence.trim_end_matches("(*)").trim_end();
            Some((format!("{name}-{version}"), licence.to_owned()))
        })
        .collect()
}

/// Adds the text of each licence in `directory`, and in directories up to `depth` levels below it.
fn collect(directory: &Path, depth: u8, texts: &mut BTreeSet<String>) -> Result<(), Failure> {
    let problem = |why: std::io::Error| format!("cannot read {}: {why}", directory.display());
    for entry in fs::read_dir(directory).map_err(problem)? {
        let path = entry.map_err(problem)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() {
            if depth > 0 && !NOT_LINKED.contains(&&*name) {
                collect(&path, depth - 1, texts)?;
            }
        } else if is_licence(&name) || directory.ends_with("LICENSES") {
            let text = fs::read(&path).map_err(problem)?;
            texts.insert(String::from_utf8_lossy(&text).trim_end().to_owned());
        }
    }
    Ok(())
}

fn is_licence(file: &str) -> bool {
    let name = file.to_uppercase();
    let is_text = ![".RS", ".HTML", ".TOML"].iter().any(|end| name.ends_with(end));
    is_text
        && [
            "LICENSE",
            "LICENCE",
            "COPYING",
            "COPYRIGHT",
            "NOTICE",
            "UNLICENSE",
        ]
        .iter()
        .any(|word| name.starts_with(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_listed_once_and_without_our_own_packages() {
        let tree = "holdfast-cli v0.1.0 (/src/crates/cli)|Apache-2.0\n\
                    zstd-sys v2.1.3+zstd.1.5.7|MIT/Apache-2.0\n\
                    serde_derive v1.0.2 (proc-macro)|MIT OR Apache-2.0\n\
                    zstd-sys v2.1.3+zstd.1.5.7|MIT/Apache-2.0 (*)\n";
        let found: Vec<_> = libraries(tree).into_iter().collect();
        let expected = [
            ("serde_derive-1.0.2", "MIT OR Apache-2.0"),
            ("zstd-sys-2.1.3+zstd.1.5.7", "MIT/Apache-2.0"),
        ];
        assert_eq!(
            found,
            expected.map(|(name, licence)| (name.to_owned(), licence.to_owned()))
        );
    }

    #[test]
    fn licences_are_recognised_by_their_names() {
        for name in ["LICENSE-MIT", "license.txt", "COPYING", "UNLICENSE"] {
            assert!(is_licence(name), "{name}");
        }
        for name in ["lib.rs", "license.rs", "README.md"] {
            assert!(!is_licence(name), "{name}");
        }
    }
}
