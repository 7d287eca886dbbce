//! Paths of the workspace, and calls of cargo.
//!
//! All builds go through [`cargo`], so that `up`, `test` and a plain `cargo build` share one target
//! directory and profile.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::Failure;

/// The directory of the workspace's `Cargo.toml`. It comes from the environment of `cargo run`,
/// because with a shared target directory this program may have been built from another clone.
pub(crate) fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&package)
        .parent()
        .map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// The text of a file, given by its path from the root.
pub(crate) fn read(file: &str) -> Result<String, Failure> {
    std::fs::read_to_string(root().join(file)).map_err(|why| format!("cannot read {file}: {why}"))
}

/// What all clones share: `$XDG_CACHE_HOME/holdfast`, or that below the home directory.
pub(crate) fn cache() -> Result<PathBuf, Failure> {
    let home = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".cache"));
    std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(home)
        .map(|cache| cache.join("holdfast"))
        .ok_or_else(|| "neither HOME nor XDG_CACHE_HOME is set".to_owned())
}

/// A `cargo` command in the workspace root.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    // `cargo run` sets these for xtask itself. If cargo inherited them, it would rebuild everything
    // that depends on them, such as ring and all that uses it.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_MANIFEST_") || text.starts_with("CARGO_PKG_") {
            command.env_remove(&name);
        }
    }
    // With this variable, cargo does not compile incrementally, and so builds all our crates again
    // after `cargo xtask up`.
    command.env_remove("CI");
    if !crate::rocksdb::is_named_by_user() {
        command.env_remove("ROCKSDB_LIB_DIR");
    }
    command
}

/// Cargo's target directory, as set by the environment or a configuration file.
pub(crate) fn target_dir() -> Result<PathBuf, Failure> {
    let text = metadata(&["--no-deps", "--offline"])?;
    let marker = "\"target_directory\":\"";
    let start = text
        .find(marker)
        .ok_or("`cargo metadata` does not report a target directory")?
        + marker.len();
    let length = text[start..]
        .find('"')
        .ok_or("the output of `cargo metadata` is truncated")?;
    Ok(PathBuf::from(&text[start..start + length]))
}

/// The directories with the sources of all packages that any part of the workspace needs. Their
/// names end with the package's name and version, as in `anyhow-1.0.100`.
pub(crate) fn package_directories() -> Result<Vec<PathBuf>, Failure> {
    let directories = metadata(&["--locked"])?
        .split("\"manifest_path\":\"")
        .skip(1)
        .filter_map(|rest| Path::new(&rest[..rest.find('"')?]).parent())
        .map(Path::to_path_buf)
        .collect();
    Ok(directories)
}

fn metadata(args: &[&str]) -> Result<String, Failure> {
    let mut command = cargo();
    command.args(["metadata", "--format-version", "1"]).args(args);
    output_of("`cargo metadata`", command.output())
}

/// The output of a command that must succeed.
pub(crate) fn output_of(what: &str, output: std::io::Result<Output>) -> Result<String, Failure> {
    let output = output.map_err(|why| format!("{what}: {why}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("{what} failed: {}", why.trim()))
}

/// Runs a command that must succeed. Its output goes to the terminal.
pub(crate) fn run(command: &mut Command) -> Result<(), Failure> {
    let program = command.get_program().display().to_string();
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program} ended with {status}")),
        Err(why) => Err(format!("cannot run {program}: {why}")),
    }
}

/// The output of a git command in the workspace root.
pub(crate) fn git(args: &[&str]) -> Result<String, Failure> {
    let output = Command::new("git").args(args).current_dir(root()).output();
    output_of(&format!("git {}", args.join(" ")), output)
}

/// The files that git knows and that match `pattern`, as paths from the root.
pub(crate) fn files(pattern: &str) -> Result<Vec<String>, Failure> {
    let listed = git(&["ls-files", "--cached", "--others", "--exclude-standard", pattern])?;
    // Git lists a deleted file until the deletion is staged.
    let present = listed.lines().filter(|file| root().join(file).exists());
    Ok(present.map(str::to_owned).collect())
}

/// The `PATH` with this directory before all others.
pub(crate) fn path_with(directory: &Path) -> Result<OsString, Failure> {
    let mut path = vec![directory.to_owned()];
    path.extend(std::env::split_paths(
        &std::env::var_os("PATH").unwrap_or_default(),
    ));
    std::env::join_paths(path).map_err(|why| format!("cannot set PATH: {why}"))
}

/// Whether the program `name` is in the `PATH`.
pub(crate) fn installed(name: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(name).is_file())
}

/// Builds the `holdfast` binary for development, and returns its path.
pub(crate) fn build_holdfast() -> Result<PathBuf, Failure> {
    build("holdfast-cli", "holdfast", false)
}

/// The program that `HOLDFAST_BIN` names, or else the one that [`build_holdfast`] makes.
pub(crate) fn given_or_built_holdfast() -> Result<PathBuf, Failure> {
    std::env::var_os("HOLDFAST_BIN").map_or_else(build_holdfast, |given| Ok(given.into()))
}

/// Builds a binary of a package, and returns its path.
///
/// A release has only the features that it needs. A build for development has those of the whole
/// workspace, as `cargo test` chooses them, so that both share the compiled dependencies.
pub(crate) fn build(package: &str, binary: &str, release: bool) -> Result<PathBuf, Failure> {
    build_with(&[], package, binary, release)
}

/// Like [`build`], with more features.
pub(crate) fn build_with(
    features: &[&str],
    package: &str,
    binary: &str,
    release: bool,
) -> Result<PathBuf, Failure> {
    let mut command = cargo();
    command.args(["build", "--bin", binary]);
    command.args(features.iter().flat_map(|feature| ["--features", feature]));
    if release {
        command.args(["--release", "--package", package]);
    } else {
        command.arg("--workspace");
    }
    let status = command
        .status()
        .map_err(|why| format!("cannot run cargo: {why}"))?;
    if !status.success() {
        return Err("the build failed; see cargo's messages above".to_owned());
    }
    let profile = if release { "release" } else { "debug" };
    Ok(target_dir()?.join(profile).join(binary))
}
