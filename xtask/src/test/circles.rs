//! Checks that the top-level modules of the large crates do not import each other in a circle.
//! Cargo checks that only between crates.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::{Failure, workspace};

/// The sources of the crates whose modules are layers.
const LAYERED: [&str; 2] = ["crates/consensus/src/", "crates/data/restore/src/"];

/// The top-level modules of a crate, and the others that each one names.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The error names a circle.
pub(crate) fn check() -> Result<(), Failure> {
    let root = workspace::root();
    for sources in LAYERED {
        let mut files = Vec::new();
        for file in workspace::files(&format!("{sources}*.rs"))? {
            let text =
                fs::read_to_string(root.join(&file)).map_err(|why| format!("cannot read {file}: {why}"))?;
            files.push((file[sources.len()..].to_owned(), text));
        }
        let imports = imports(&files).map_err(|why| format!("{sources}{why}"))?;
        if let Some(circle) = circle(&imports) {
            let circle = circle.join(" -> ");
            return Err(format!("modules in {sources} import each other: {circle}"));
        }
    }
    Ok(())
}

/// Reads the imports of these files, each with its path below `src`. Tests may import anything.
fn imports(files: &[(String, String)]) -> Result<Imports, Failure> {
    let module_of = |file: &str| file.split(['/', '.']).next().unwrap_or_default().to_owned();
    let mut imports: Imports = files
        .iter()
        .map(|(file, _)| (module_of(file), BTreeSet::new()))
        .collect();
    for (file, text) in files.iter().filter(|(file, _)| file != "lib.rs") {
        let depth = file.trim_end_matches("/mod.rs").split('/').count();
        let roots = ["crate::".to_owned(), "super::".repeat(depth)];
        let lines = text
            .lines()
            .take_while(|line| !matches!(*line, "mod tests {" | "#![cfg(test)]"));
        for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
            for path in roots.iter().flat_map(|root| line.split(root.as_str()).skip(1)) {
                let name = path.split(|c: char| !c.is_alphanumeric() && c != '_').next();
                // A path through `lib.rs`, or a group in braces, would hide its module.
                let Some(name) = name.filter(|name| imports.contains_key(*name)) else {
                    return Err(format!("{file}: name the module in `{}`", line.trim()));
                };
                imports
                    .entry(module_of(file))
                    .or_default()
                    .insert(name.to_owned());
            }
        }
    }
    Ok(imports)
}

/// Modules of which each imports the next. The last one is the first again.
fn circle(imports: &Imports) -> Option<Vec<&str>> {
    let mut left: BTreeSet<&str> = imports.keys().map(String::as_str).collect();
    let next = |left: &BTreeSet<&str>, module: &str| {
        let mut imported = imports[module].iter().map(String::as_str);
        imported.find(|other| *other != module && left.contains(other))
    };
    // A module that imports none of the others is in no circle.
    while let Some(lowest) = left.iter().copied().find(|module| next(&left, module).is_none()) {
        left.remove(lowest);
    }
    let mut path = vec![*left.first()?];
    loop {
        let module = next(&left, path.last()?)?;
        let seen = path.iter().position(|seen| *seen == module);
        path.push(module);
        if let Some(first) = seen {
            return Some(path.split_off(first));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> Result<Option<String>, Failure> {
        let files = files
            .iter()
            .map(|(file, text)| (file.to_string(), text.to_string()));
        let imports = imports(&files.collect::<Vec<_>>())?;
        Ok(circle(&imports).map(|circle| circle.join(" ")))
    }

    #[test]
    fn a_circle_is_found_however_its_paths_are_written() {
        let call = ("call.rs", "use crate::read::Fresh;");
        let read = ("read/mod.rs", "use crate::read::x;\nlet y = super::write::run();");
        let back = |text| found(&[call, read, ("write/queue.rs", text)]);
        for text in ["use crate::read::Fresh;", "use super::super::read;"] {
            assert_eq!(back(text).unwrap().as_deref(), Some("read write read"));
        }
        for text in [
            "use super::read;",
            "/// [`crate::read`]",
            "mod tests {\nuse crate::read;",
        ] {
            assert_eq!(back(text), Ok(None));
        }
        for text in ["use crate::Fresh;", "use crate::{call, read};"] {
            assert!(back(text).unwrap_err().contains("write/queue.rs"));
        }
    }
}
