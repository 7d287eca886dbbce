//! Profile-guided optimization: builds the program twice, with a training run in between.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::arch::Arch;
use crate::{Failure, prerequisites, workspace};

/// The name under which `test::tools` lists what this module needs.
pub(crate) const TOOL_USER: &str = "release:pgo";

/// Builds the program for this machine's architecture.
pub(crate) fn build(arch: Arch) -> Result<PathBuf, Failure> {
    let profile = train(&arch.build(&["-Cprofile-generate"])?)?;
    arch.build(&[&format!("-Cprofile-use={}", profile.display())])
}

/// Runs the training scenario with an instrumented program, and returns the path of its profile.
fn train(program: &Path) -> Result<PathBuf, Failure> {
    let directory = workspace::target_dir()?.join("pgo");
    let failed = |why| format!("cannot write to {}: {why}", directory.display());
    // Counts of an earlier run would be added to the new ones.
    if directory.exists() {
        fs::remove_dir_all(&directory).map_err(failed)?;
    }
    let (counts, merged) = (directory.join("counts"), directory.join("merged"));
    prerequisites::ensure()?;
    let scenarios = workspace::build("holdfast-scenarios", "holdfast-scenarios", false)?;
    workspace::run(
        Command::new(scenarios)
            .args(["training", "--holdfast"])
            .arg(program)
            // With `%m`, all processes add their counts to one file.
            .env("LLVM_PROFILE_FILE", counts.join("%m.profraw")),
    )?;
    workspace::run(
        Command::new(profdata()?)
            .args(["merge", "-o"])
            .args([&merged, &counts]),
    )?;
    // Cargo rebuilds registry crates only if the flags change, so the name follows the content.
    let mut hasher = DefaultHasher::new();
    fs::read(&merged).map_err(failed)?.hash(&mut hasher);
    let profile = directory.join(format!("{:016x}.profdata", hasher.finish()));
    fs::rename(merged, &profile).map_err(failed)?;
    Ok(profile)
}

/// The `llvm-profdata` of this compiler. Another version of LLVM cannot read its counts.
fn profdata() -> Result<PathBuf, Failure> {
    let mut rustc = Command::new("rustc");
    rustc
        .args(["--print", "target-libdir"])
        .current_dir(workspace::root());
    let libraries = workspace::output_of("rustc", rustc.output())?;
    Ok(Path::new(libraries.trim()).with_file_name("bin/llvm-profdata"))
}
