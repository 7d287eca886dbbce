//! The version of Holdfast. The workspace's `Cargo.toml` defines it, and other files repeat it.
//!
//! `cargo xtask release --set-version` writes all of them, and the step `fmt` finds one that
//! disagrees. A copy is recognised by the text before it, so other numbers stay as they are.

use std::collections::BTreeMap;
use std::fs;

use crate::{Failure, workspace};

const DEFINITION: (&str, &str) = ("Cargo.toml", "[workspace.package]\nversion = \"");

/// Patterns of files, and the text before the version. Each of these files must have it.
#[rustfmt::skip]
const IN_BUILDS: &[(&str, &str)] = &[
    DEFINITION,
    ("cluster/helm/holdfast/Chart.yaml", "\nversion: "),
    ("cluster/helm/holdfast/Chart.yaml", "\nappVersion: "),
    ("clients/python/pyproject.toml", "\nversion = \""),
    ("clients/typescript/package*.json", "\"holdfast-client\",\n  \"version\": \""),
    ("clients/typescript/package-lock.json", "\"holdfast-client\",\n      \"version\": \""),
    ("clients/java/pom.xml", "holdfast-parent</artifactId>\n  <version>"),
    ("clients/java/*/pom.xml", PARENT),
    ("integrations/*/pom.xml", PARENT),
    ("benches/*/pom.xml", PARENT),
    ("examples/spring_login/pom.xml", "holdfast-spring-boot-starter</artifactId>\n      <version>"),
];
const PARENT: &str = "holdfast-parent</artifactId>\n    <version>";

/// The same for pages, which need not have it.
const IN_PAGES: &[(&str, &str)] = &[
    (
        "clients/java/README.md",
        "holdfast-client</artifactId>\n  <version>",
    ),
    ("docs/*.md", "./holdfast_"),
    ("docs/*.md", "holdfast-kafka-connect-"),
    ("docs/*.md", "holdfast-keycloak-"),
    ("docs/*.md", "holdfast-spring-boot-starter:"),
];

/// What Maven's tools add to a version.
const SNAPSHOT: &str = "-SNAPSHOT";

pub(crate) fn current() -> Result<String, Failure> {
    of_manifest(&workspace::read(DEFINITION.0)?)
}

/// The version in the text of a workspace's `Cargo.toml`.
pub(crate) fn of_manifest(text: &str) -> Result<String, Failure> {
    let (file, before) = DEFINITION;
    let version = text.split_once(before).and_then(|(_, rest)| leading(rest));
    version
        .map(str::to_owned)
        .ok_or_else(|| format!("{file} has no version after {before:?}"))
}

/// Fails if a file has another version than `Cargo.toml`.
pub(crate) fn check() -> Result<(), Failure> {
    let version = current()?;
    let files: Vec<String> = changes(&version)?.into_keys().collect();
    if files.is_empty() {
        return Ok(());
    }
    Err(format!(
        "Cargo.toml has the version {version}, unlike {}; run `cargo xtask release --set-version {version}`",
        files.join(", ")
    ))
}

/// Writes the version to all files, including `Cargo.lock`.
pub(crate) fn set(version: &str) -> Result<(), Failure> {
    if leading(version) != Some(version) {
        return Err(format!(
            "`{version}` is no version; give three numbers, as in 1.2.3"
        ));
    }
    for (file, text) in changes(version)? {
        fs::write(workspace::root().join(&file), text)
            .map_err(|why| format!("cannot write {file}: {why}"))?;
        println!("{file}");
    }
    workspace::run(workspace::cargo().args(["update", "--workspace", "--quiet"]))
}

/// The files that have another version, with their new texts.
fn changes(version: &str) -> Result<BTreeMap<String, String>, Failure> {
    let mut changes = BTreeMap::new();
    for place @ (pattern, before) in IN_BUILDS.iter().chain(IN_PAGES) {
        for file in workspace::files(pattern)? {
            let old = changes
                .get(&file)
                .cloned()
                .map_or_else(|| workspace::read(&file), Ok)?;
            match replaced(&old, before, version) {
                Some(new) if new != old => drop(changes.insert(file, new)),
                None if IN_BUILDS.contains(place) => {
                    return Err(format!("{file} has no version after {before:?}; see {}", file!()));
                }
                _ => {}
            }
        }
    }
    Ok(changes)
}

/// The text with `version` in place of each version that follows `before`, if there is one.
fn replaced(text: &str, before: &str, version: &str) -> Option<String> {
    let mut new = None;
    for (at, _) in text.rmatch_indices(before) {
        let start = at + before.len();
        if let Some(old) = leading(&text[start..]) {
            let end = start + old.len();
            let suffix = if text[end..].starts_with(SNAPSHOT) {
                SNAPSHOT.len()
            } else {
                0
            };
            new.get_or_insert_with(|| text.to_owned())
                .replace_range(start..end + suffix, version);
        }
    }
    new
}

/// The version that `text` begins with. Only three plain numbers mean the same to cargo, Maven,
/// pip, npm and dpkg.
fn leading(text: &str) -> Option<&str> {
    let version = text
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .next()?
        .trim_end_matches('.');
    let is_number = |part: &str| part.parse::<u32>().is_ok_and(|number| number.to_string() == part);
    (version.split('.').count() == 3 && version.split('.').all(is_number)).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_after_the_given_text_change() {
        let text = "a-0.9.0.jar since 0.9.0, a-VERSION.jar, a-0.8.0-SNAPSHOT.";
        let expected = "a-0.10.0.jar since 0.9.0, a-VERSION.jar, a-0.10.0.";
        assert_eq!(replaced(text, "a-", "0.10.0").unwrap(), expected);
        assert_eq!(replaced(text, "b-", "0.10.0"), None);
    }

    #[test]
    fn a_version_is_three_plain_numbers() {
        for bad in [
            "",
            "1.2",
            "1.2.3.4",
            "1.2.3.",
            "v1.2.3",
            "1.02.3",
            "1..3",
            "1.2.3-rc1",
        ] {
            assert_ne!(leading(bad), Some(bad));
        }
        assert!(set("next").unwrap_err().contains("is no version"));
    }

    #[test]
    fn a_new_version_reaches_every_build_file() {
        let changes = changes("99.0.0").unwrap();
        for pattern in IN_BUILDS.iter().map(|(pattern, _)| *pattern).chain(["*pom.xml"]) {
            let files = workspace::files(pattern).unwrap();
            assert!(!files.is_empty(), "{pattern}");
            assert!(files.iter().all(|file| changes.contains_key(file)), "{pattern}");
        }
        assert!(
            changes["cluster/helm/holdfast/Chart.yaml"].contains("\nversion: 99.0.0\nappVersion: 99.0.0\n")
        );
        assert!(!changes.contains_key("docs/upgrading.md"));
    }
}
