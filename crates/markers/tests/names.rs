//! Checks the names of marks. Each name stands for one place, so that a report of unreached
//! branches, or of a power cut at a crash point, is unambiguous.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The macros, and whether a name may occur in more than one place. Only planted bugs may, because
/// some bugs need changes in two places.
const MACROS: [(&str, bool); 4] = [
    ("reached!(", false),
    ("crash_point!(", false),
    ("unlucky!(", false),
    ("planted!(", true),
];

/// All source files of the crates, except `markers` and `sim`, which mention the macros without
/// marking anything.
fn source_files() -> Vec<PathBuf> {
    let mut waiting = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("..")];
    let mut files = Vec::new();
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                if !["markers", "sim", "tests"]
                    .iter()
                    .any(|name| path.ends_with(name))
                {
                    waiting.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files
}

/// The text after each call of a macro, with its line. Ignores strings and comments that mention
/// the macro.
fn macro_calls<'s>(text: &'s str, call: &'static str) -> impl Iterator<Item = (usize, &'s str)> {
    text.match_indices(call).filter_map(move |(at, _)| {
        let line_start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let before = &text[line_start..at];
        let called = !before.contains("//")
            && !before.ends_with(|last: char| last == '"' || last == '_' || last.is_alphanumeric());
        let line = text[..at].matches('\n').count() + 1;
        called.then(|| (line, text[at + call.len()..].trim_start()))
    })
}

/// Every name, with the macros and places that use it.
fn marks_by_name() -> BTreeMap<String, Vec<(&'static str, String)>> {
    let mut found: BTreeMap<String, Vec<(&'static str, String)>> = BTreeMap::new();
    for path in source_files() {
        let text = fs::read_to_string(&path).unwrap();
        for (call, _) in MACROS {
            for (line, rest) in macro_calls(&text, call) {
                let place = format!("{}:{line}", path.display());
                let name = rest
                    .strip_prefix('"')
                    .and_then(|rest| rest.split('"').next())
                    .unwrap_or_else(|| {
                        panic!("{place}: a mark's name is a literal, so that a search finds it")
                    });
                found.entry(name.to_owned()).or_default().push((call, place));
            }
        }
    }
    found
}

#[test]
fn a_name_says_one_place() {
    let marks = marks_by_name();
    assert!(marks.len() > 100, "only {} marks were found", marks.len());
    for (name, places) in marks {
        let several = places.iter().all(|(call, _)| MACROS.contains(&(*call, true)));
        assert!(
            places.len() == 1 || several,
            "{name} marks more than one place: {places:?}"
        );
    }
}

#[test]
fn a_name_says_room_and_event() {
    let plain = |part: &str| {
        !part.is_empty()
            && part
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    for (name, places) in marks_by_name() {
        let parts: Vec<&str> = name.split('.').collect();
        let rooms = match places[0].0 {
            "planted!(" => 0,
            _ => 1,
        };
        assert!(
            parts.len() == rooms + 1 && parts.iter().all(|part| plain(part)),
            "{name} at {places:?} is not a valid name for a mark"
        );
    }
}

#[test]
fn only_calls_are_marks() {
    let text = "reached!(\"a.b\"); // reached!(\"c.d\")\n    split(\"reached!(\") unreached!(\"e.f\")\n{ reached!(\n \"g.h\") }";
    let found: Vec<_> = macro_calls(text, "reached!(")
        .map(|(line, rest)| (line, &rest[..5]))
        .collect();
    assert_eq!(found, [(1, "\"a.b\""), (3, "\"g.h\"")]);
}
