//! Makes the files that describe the API from the protocol files.

use std::fs;

use crate::{Failure, workspace};

/// The page with the table of roles.
pub(crate) const ROLES_PAGE: &str = "docs/access.md";

/// The lines before that table. It ends at the next empty line.
const MARK: &str = "<!-- Made by `cargo xtask pages` from the options in proto/holdfast/v1. -->\n\n";

/// The text of the OpenAPI document.
pub(crate) fn page() -> Result<String, Failure> {
    printed("openapi")
}

/// The text of the service config.
pub(crate) fn service_config() -> Result<String, Failure> {
    printed("service-config")
}

/// The text of [`ROLES_PAGE`].
pub(crate) fn roles_page() -> Result<String, Failure> {
    let found = fs::read_to_string(workspace::root().join(ROLES_PAGE))
        .map_err(|why| format!("cannot read {ROLES_PAGE}: {why}"))?;
    let lacks = || format!("{ROLES_PAGE} lacks a table after {}", MARK.trim());
    let (before, rest) = found.split_once(MARK).ok_or_else(lacks)?;
    let (_, after) = rest.split_once("\n\n").ok_or_else(lacks)?;
    Ok(format!("{before}{MARK}{}\n{after}", printed("roles")?))
}

fn printed(what: &str) -> Result<String, Failure> {
    // xtask has no dependencies from the registry, so a program of its own compiles the protocol
    // files. Without `--package`, cargo builds it with the features of the whole workspace. The
    // tests need such a build anyway.
    let mut make = workspace::cargo();
    make.args(["run", "--quiet", "--bin", "holdfast-openapi", "--", what]);
    workspace::output_of("holdfast-openapi", make.output())
}
