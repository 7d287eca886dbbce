//! `cargo xtask pages`: updates the pages and the descriptions of the API that are generated from
//! the code, so that they always match the program.

use std::fs;

use crate::{Failure, metrics, openapi, settings, workspace};

/// A page, and the function that makes its text.
type Page = (&'static str, fn() -> Result<String, Failure>);

const PAGES: [Page; 5] = [
    ("docs/configuration.md", settings::page),
    ("docs/monitoring.md", metrics::page),
    (openapi::ROLES_PAGE, openapi::roles_page),
    ("proto/openapi.json", openapi::page),
    ("proto/holdfast/v1/service_config.json", openapi::service_config),
];

/// Writes the pages.
pub(crate) fn write() -> Result<(), Failure> {
    for (path, page) in PAGES {
        fs::write(workspace::root().join(path), page()?)
            .map_err(|why| format!("cannot write {path}: {why}"))?;
    }
    Ok(())
}

/// Fails if a page is out of date.
pub(crate) fn check() -> Result<(), Failure> {
    for (path, page) in PAGES {
        let found = fs::read_to_string(workspace::root().join(path)).unwrap_or_default();
        if found != page()? {
            return Err(format!("{path} is out of date; run `cargo xtask pages`"));
        }
    }
    Ok(())
}
