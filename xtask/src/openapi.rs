//! Makes the files that describe the API from the protocol files.

use crate::{Failure, workspace};

/// The text of the OpenAPI document.
pub(crate) fn page() -> Result<String, Failure> {
    printed("openapi")
}

/// The text of the service config.
pub(crate) fn service_config() -> Result<String, Failure> {
    printed("service-config")
}

/// The pages of the API's reference, each with its file name.
pub(crate) fn reference() -> Result<Vec<(String, String)>, Failure> {
    let printed = printed("reference")?;
    let pages = printed.split('\x0c').filter_map(|page| page.split_once('\n'));
    Ok(pages
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .collect())
}

fn printed(what: &str) -> Result<String, Failure> {
    // A program of its own compiles the protocol files, so that xtask stays quick to build. Without
    // `--package`, cargo builds it with the features of the whole workspace. The tests need such a
    // build anyway.
    let mut make = workspace::cargo();
    make.args(["run", "--quiet", "--bin", "holdfast-openapi", "--", what]);
    workspace::output_of("holdfast-openapi", make.output())
}
