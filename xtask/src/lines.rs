//! `cargo xtask lines`: counts the lines of Rust in each crate.
//!
//! Tests, comments and blank lines do not count. Generated code is not in the repository. The
//! sources must be formatted, because an item for tests is taken to end at its own indentation.

use std::collections::BTreeMap;

use crate::{Failure, workspace};

/// The crates that a running node consists of, besides its layers in `node`.
const SERVER: [&str; 13] = [
    "consensus",
    "data/backup",
    "domain/accounts",
    "domain/machine",
    "domain/types",
    "keys",
    "metrics",
    "protocol/api",
    "protocol/rpc",
    "protocol/wire",
    "storage",
    "storage-rocksdb",
    "markers",
];

pub(crate) fn run() -> Result<(), Failure> {
    let mut files = BTreeMap::new();
    for file in workspace::files("crates/*/src/*.rs")? {
        let text = workspace::read(&file)?;
        files.insert(file, text);
    }
    let crates = by_crate(&files);
    let is_layer = |name: &str| name.starts_with("node/");
    let total = |title: &str, counts: &dyn Fn(&str) -> bool| {
        let lines: Vec<usize> = crates
            .iter()
            .filter(|(name, _)| counts(name))
            .map(|(_, lines)| *lines)
            .collect();
        println!(
            "{:>7}  {title}, {} crates",
            lines.iter().sum::<usize>(),
            lines.len()
        );
    };
    for (name, lines) in &crates {
        println!("{lines:>7}  {name}");
    }
    println!();
    total("node and its layers", &is_layer);
    total("the server", &|name| is_layer(name) || SERVER.contains(&name));
    total("all", &|_| true);
    Ok(())
}

/// The lines of each crate. `files` has the text of each path.
fn by_crate(files: &BTreeMap<String, String>) -> BTreeMap<&str, usize> {
    let counted: Vec<(&String, Counted<'_>)> = files.iter().map(|(path, text)| (path, count(text))).collect();
    let mut of_tests = Vec::new();
    for (path, file) in &counted {
        let owner = ["/lib.rs", "/main.rs", "/mod.rs", ".rs"]
            .iter()
            .find_map(|end| path.strip_suffix(end));
        of_tests.extend(
            file.test_modules
                .iter()
                .map(|name| format!("{}/{name}", owner.unwrap_or(path))),
        );
    }
    let mut crates = BTreeMap::new();
    for (path, file) in &counted {
        let is_in = |module: &String| {
            path.strip_prefix(module)
                .is_some_and(|rest| rest.starts_with(['.', '/']))
        };
        if !of_tests.iter().any(is_in) {
            let folder = path.split("/src/").next().unwrap_or(path);
            *crates.entry(folder.trim_start_matches("crates/")).or_default() += file.lines;
        }
    }
    crates
}

#[derive(Default)]
struct Counted<'a> {
    lines: usize,
    /// The modules that it declares for tests, and that have their own files.
    test_modules: Vec<&'a str>,
}

fn count(text: &str) -> Counted<'_> {
    let mut counted = Counted::default();
    let mut lines = text.lines();
    let indent = |line: &str| line.len() - line.trim_start().len();
    while let Some(line) = lines.next() {
        let code = line.trim();
        if code == "#![cfg(test)]" {
            return Counted::default();
        }
        if code == "#[cfg(test)]" || code.starts_with("#[cfg(all(test,") {
            let is_end = |next: &&str| {
                indent(next) == indent(line) && next.ends_with([';', '}', ',']) && !next.contains("//")
            };
            let last = lines
                .find(is_end)
                .and_then(|last| last.strip_suffix(';')?.split_once("mod "));
            counted.test_modules.extend(last.map(|(_, name)| name));
        } else if !code.is_empty() && !code.starts_with("//") {
            counted.lines += 1;
        }
    }
    counted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_comments_and_blank_lines_do_not_count() {
        let lib = "//! A.\n\n#[cfg(test)]\nmod cases;\nmod cases_too;\n\nimpl A {\n    #[cfg(test)]\n    fn b() {\n        \
                   c();\n    }\n\n    /// D.\n    fn d() {}\n}\n\n#[cfg(test)]\nmod tests {\n    use super::*;\n}\n";
        let files = [
            ("crates/a/src/lib.rs", lib),
            ("crates/a/src/cases.rs", "mod more;\n"),
            ("crates/a/src/cases/more.rs", "fn e() {}\n"),
            ("crates/a/src/cases_too.rs", "fn f() {}\n"),
            ("crates/group/b/src/lib.rs", "mod g;\n"),
            ("crates/group/b/src/g.rs", "//! G.\n#![cfg(test)]\n\nfn g() {}\n"),
        ];
        let files = files
            .map(|(path, text)| (path.to_owned(), text.to_owned()))
            .into();
        assert_eq!(by_crate(&files), [("a", 5), ("group/b", 1)].into());
    }
}
