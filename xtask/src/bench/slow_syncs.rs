//! Simulates a slow disk: a library that is preloaded into a node (`LD_PRELOAD`) delays its syncs.
//!
//! It cannot simulate slow reads, or writes that block because too many dirty pages wait for the
//! disk. But Holdfast waits for its syncs, so delayed syncs are what slows it down most.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Failure;

/// Source of the library.
const SOURCE: &str = include_str!("../../../benches/scenarios/slow_syncs.c");

/// Compiles the library into this directory.
pub(super) fn library(directory: &Path) -> Result<PathBuf, Failure> {
    let source = directory.join("slow_syncs.c");
    let library = directory.join("slow_syncs.so");
    fs::write(&source, SOURCE).map_err(|why| format!("cannot write {}: {why}", source.display()))?;
    let status = Command::new("cc")
        .args(["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o"])
        .arg(&library)
        .arg(&source)
        .status()
        .map_err(|why| format!("cannot run the C compiler, cc: {why}"))?;
    if status.success() {
        Ok(library)
    } else {
        Err(format!("{} does not compile", source.display()))
    }
}
