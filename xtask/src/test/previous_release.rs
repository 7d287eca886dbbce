//! Builds the program of the previous release from the history, and tests an upgrade from it.
//!
//! The build takes some minutes, so the program is kept in the target directory, as
//! `releases/holdfast-VERSION`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::runner::{Runner, Stop};
use super::stories::STORIES;
use crate::{Failure, version, workspace};

/// The commit of the only release from which a rolling upgrade works.
const COMMIT: &str = "96e8d5732b3fe555c698d9d07986aaab42755e48";

/// Runs the stories that need the program of the previous release.
pub(super) fn upgrade(runner: &mut Runner) -> Result<(), Stop> {
    let mut command = workspace::cargo();
    command
        .arg("test")
        .args(STORIES)
        .args(["--", "--ignored", "upgrade::", "disputes::"])
        .env("HOLDFAST_BIN", workspace::build_holdfast()?)
        .env("HOLDFAST_PREVIOUS_RELEASE", program()?);
    Ok(runner.run(&mut command)?)
}

/// The program. The step is skipped if the history of this clone lacks the release.
pub(super) fn program() -> Result<PathBuf, Stop> {
    let Ok(manifest) = workspace::git(&["show", &format!("{COMMIT}:Cargo.toml")]) else {
        let why = "the history of this clone lacks the previous release (git fetch --unshallow)";
        return Err(Stop::Skipped(why.to_owned()));
    };
    let version = version::of_manifest(&manifest)?;
    if version == version::current()? {
        // Cargo would not tell the crates of the two apart.
        return Err(format!("the previous release is {version}, too; set the next version").into());
    }
    let releases = workspace::target_dir()?.join("releases");
    let program = releases.join(format!("holdfast-{version}"));
    if !program.exists() {
        println!("Building release {version} once. This takes some minutes.");
        let source = releases.join(version);
        unpack(&source)?;
        // A copy, because cargo's file is a hard link into its build directory.
        let (built, copy) = (build(&source)?, source.join("holdfast"));
        fs::copy(built, &copy)
            .and_then(|_| fs::rename(&copy, &program))
            .map_err(|why| format!("cannot create {}: {why}", program.display()))?;
        let _ = fs::remove_dir_all(&source);
    }
    Ok(program)
}

/// Writes the release's files in `directory` to the archive `tar`.
pub(super) fn archive(directory: &str, tar: &Path) -> Result<(), Failure> {
    let output = format!("--output={}", tar.display());
    workspace::git(&["archive", "--format=tar", &output, COMMIT, directory]).map(drop)
}

/// Writes all files of the release to `source`.
fn unpack(source: &Path) -> Result<(), Failure> {
    fs::create_dir_all(source).map_err(|why| format!("cannot create {}: {why}", source.display()))?;
    archive(".", &source.join("source.tar"))?;
    let mut tar = Command::new("tar");
    workspace::run(
        tar.args(["--extract", "--file", "source.tar"])
            .current_dir(source),
    )
}

/// Builds the program in `source`, and returns its path.
///
/// The build directory is the workspace's, so the dependencies that both have are not compiled
/// again. Cargo tells the other crates apart by their versions. The target directory is another
/// one, so the workspace's program stays.
fn build(source: &Path) -> Result<PathBuf, Failure> {
    let target = source.join("target");
    let mut cargo = workspace::cargo();
    cargo
        .current_dir(source)
        .env("CARGO_BUILD_BUILD_DIR", workspace::target_dir()?)
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_INCREMENTAL", "0");
    let rocksdb = workspace::root().join(".cargo/rocksdb.toml");
    if rocksdb.exists() {
        cargo.arg("--config").arg(rocksdb);
    }
    // The tests need no fast program. A setting for all crates would also change the dependencies.
    let lock = workspace::git(&["show", &format!("{COMMIT}:Cargo.lock")])?;
    let names = lock.lines().filter_map(|line| line.strip_prefix("name = "));
    for name in names.filter(|name| name.starts_with("\"holdfast")) {
        cargo.args(["--config", &format!("profile.dev.package.{name}.opt-level=0")]);
    }
    workspace::run(cargo.args(["build", "--locked", "--workspace", "--bin", "holdfast"]))?;
    Ok(target.join("debug/holdfast"))
}
