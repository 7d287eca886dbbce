//! `cargo xtask pages`: updates the pages and the descriptions of the API that are generated from
//! the code, so that they always match the program.

use std::fs;

use crate::{Failure, commands, metrics, openapi, settings, workspace};

/// The folder of the generated pages. It also has pages that are written by hand.
const REFERENCE: &str = "docs/reference";
/// How every generated page begins.
const MARK: &str = "<!-- Made by `cargo xtask pages`";

/// Each generated file with its text.
fn generated() -> Result<Vec<(String, String)>, Failure> {
    let mut pages = vec![
        // The program's messages name this path, so the page is not in the reference's folder.
        ("docs/configuration.md".to_owned(), settings::page()?),
        ("proto/openapi.json".to_owned(), openapi::page()?),
        (
            "proto/holdfast/v1/service_config.json".to_owned(),
            openapi::service_config()?,
        ),
        (format!("{REFERENCE}/metrics.md"), metrics::page()?),
    ];
    for (name, text) in openapi::reference()? {
        pages.push((format!("{REFERENCE}/{name}"), text));
    }
    pages.push((format!("{REFERENCE}/commands.md"), commands::page()?));
    Ok(pages)
}

/// The pages of the reference that are no longer generated, such as that of a renamed service.
fn left_over(pages: &[(String, String)]) -> Result<Vec<String>, Failure> {
    let mut found = workspace::files(&format!("{REFERENCE}/*.md"))?;
    let is_generated = |file: &str| workspace::read(file).is_ok_and(|text| text.starts_with(MARK));
    found.retain(|file| pages.iter().all(|(path, _)| path != file) && is_generated(file));
    Ok(found)
}

/// Writes the pages.
pub(crate) fn write() -> Result<(), Failure> {
    let pages = generated()?;
    for (path, text) in &pages {
        let file = workspace::root().join(path);
        // A new time on a file in `proto` would make cargo build the API again.
        if fs::read_to_string(&file).ok().as_ref() != Some(text) {
            fs::write(file, text).map_err(|why| format!("cannot write {path}: {why}"))?;
        }
    }
    for path in left_over(&pages)? {
        fs::remove_file(workspace::root().join(&path))
            .map_err(|why| format!("cannot delete {path}: {why}"))?;
    }
    Ok(())
}

/// Fails if a page is out of date.
pub(crate) fn check() -> Result<(), Failure> {
    let pages = generated()?;
    let mut stale = left_over(&pages)?;
    for (path, text) in pages {
        if fs::read_to_string(workspace::root().join(&path)).unwrap_or_default() != text {
            stale.push(path);
        }
    }
    if stale.is_empty() {
        return Ok(());
    }
    Err(format!(
        "out of date: {}; run `cargo xtask pages`",
        stale.join(", ")
    ))
}
