//! Builds the program of the first release, for the test of upgrades.
//!
//! This takes some minutes, so the program is kept in the target directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, workspace};

/// The commit that was the first release.
const COMMIT: &str = "848f7c8115c7a3e3b04d0abd7bfb070898fe11d9";

/// The program, or the reason why it cannot be built from this clone.
pub(super) fn program() -> Result<Result<PathBuf, String>, Failure> {
    let target = workspace::target_dir()?;
    let directory = target.join("first-release");
    let program = directory.join("holdfast");
    if program.exists() {
        return Ok(Ok(program));
    }
    let source = directory.join("source");
    let _ = fs::remove_dir_all(&source);
    fs::create_dir_all(&source).map_err(|why| format!("cannot create {}: {why}", source.display()))?;
    if !unpack(&directory, &source)? {
        return Ok(Err(
            "the history of this clone lacks the first release (git fetch --unshallow)".to_owned(),
        ));
    }
    println!("Building the first release once. This takes some minutes.");
    build(&source, &target)?;
    // Keep a copy, because the next build of this workspace overwrites the program.
    fs::copy(target.join("debug/holdfast"), &program)
        .map_err(|why| format!("cannot copy the program of the first release: {why}"))?;
    let _ = fs::remove_dir_all(&source);
    Ok(Ok(program))
}

/// Writes the files of the commit to `source`. Returns false if git does not know the commit.
fn unpack(directory: &Path, source: &Path) -> Result<bool, Failure> {
    let archive = directory.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(workspace::root())
        .args(["archive", "--format=tar", "--output"])
        .arg(&archive)
        .arg(COMMIT);
    if !git.status().is_ok_and(|status| status.success()) {
        return Ok(false);
    }
    let mut tar = Command::new("tar");
    tar.arg("--extract").arg("--file").arg(&archive);
    tar.arg("--directory").arg(source);
    workspace::run(&mut tar)?;
    let _ = fs::remove_file(&archive);
    Ok(true)
}

/// Builds the program in this workspace's target directory, because both releases share most
/// dependencies.
fn build(source: &Path, target: &Path) -> Result<(), Failure> {
    let mut cargo = workspace::cargo();
    cargo.current_dir(source).env("CARGO_TARGET_DIR", target);
    // Both releases have the same RocksDB.
    let rocksdb = workspace::root().join(".cargo/rocksdb.toml");
    if rocksdb.exists() {
        cargo.arg("--config").arg(rocksdb);
    }
    cargo.args([
        "build",
        "--locked",
        "--package",
        "holdfast-cli",
        "--bin",
        "holdfast",
    ]);
    workspace::run(&mut cargo)
}
