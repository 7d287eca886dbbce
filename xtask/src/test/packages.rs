//! The steps that run the program from its Debian package: in an image, and in pods.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::previous_release;
use super::runner::{Runner, Stop};
use crate::{Failure, package, prerequisites, workspace};

/// Makes the Debian package, and tests an image with it.
pub(super) fn image(runner: &mut Runner) -> Result<(), Stop> {
    require_root()?;
    let out = workspace::target_dir()?.join(concat!("image-", env!("CARGO_PKG_VERSION")));
    make_package(&workspace::build_holdfast()?, &out)?;
    Ok(runner.run(Command::new(workspace::root().join("tests/stories/package/image.sh")).arg(out))?)
}

/// Runs the chart with the Debian packages of the previous release and of this one. The test also
/// gets the previous release's chart.
pub(super) fn pods(runner: &mut Runner) -> Result<(), Stop> {
    require_root()?;
    let old = previous_release::program()?;
    let out = workspace::target_dir()?.join("pods");
    let _ = fs::remove_dir_all(&out);
    make_package(&old, &out)?;
    previous_release::archive("cluster", &out.join("previous.tar"))?;
    make_package(&workspace::given_or_built_holdfast()?, &out)?;
    Ok(runner.run_as_one_test(Command::new(workspace::root().join("tests/pods/run.sh")).arg(out))?)
}

fn require_root() -> Result<(), Failure> {
    match prerequisites::is_root() {
        true => Ok(()),
        false => Err("only root can run this step".to_owned()),
    }
}

fn make_package(binary: &Path, out: &Path) -> Result<(), Failure> {
    package::program(binary, &package::output_directory(Some(out.to_owned()))?)
}
