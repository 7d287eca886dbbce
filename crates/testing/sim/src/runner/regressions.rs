//! Stored runs of bugs that were found. Each is a file in `regressions/` with a description of the
//! bug and the complete configuration of a run that failed before the fix.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::ErrorMessage;
use crate::config::Configuration;

/// A stored run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredRun {
    /// What was wrong, how it was found, and what fixed it.
    pub story: String,
    /// The configuration of the run.
    pub configuration: Configuration,
}

impl StoredRun {
    /// Reads a stored run from a file.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a stored run.
    pub fn read(path: &Path) -> Result<Self, ErrorMessage> {
        let text =
            fs::read_to_string(path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        toml::from_str(&text).map_err(|why| format!("{} is not a stored run: {why}", path.display()))
    }

    /// Writes the run to a file.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), ErrorMessage> {
        let text = toml::to_string_pretty(self).map_err(|why| why.to_string())?;
        fs::write(path, text).map_err(|why| format!("cannot write {}: {why}", path.display()))
    }
}

/// The files of all stored runs, sorted by name.
///
/// # Errors
/// If the directory cannot be read.
pub fn stored_run_paths() -> Result<Vec<PathBuf>, ErrorMessage> {
    let directory = regressions_dir();
    let mut files: Vec<PathBuf> = fs::read_dir(&directory)
        .map_err(|why| format!("cannot read {}: {why}", directory.display()))?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "toml"))
        .collect();
    files.sort();
    Ok(files)
}

/// The file of the stored run with this name.
pub fn stored_run_path(name: &str) -> PathBuf {
    regressions_dir().join(format!("{name}.toml"))
}

/// The name of the stored run in this file, or `None` if it is not in `regressions/`.
pub fn stored_run_name(path: &Path) -> Option<String> {
    let name = path.file_stem()?.to_str()?;
    (path.parent()? == regressions_dir()).then(|| name.to_owned())
}

fn regressions_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions")
}
