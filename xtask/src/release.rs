//! `cargo xtask release`: makes all files of a release in one directory.
//!
//! It checks everything first ([`refusals`]), because the builds take long. To the files of
//! `cargo xtask package`, it adds the images, the chart, the bills of materials and the checksums.
//! It does not commit, tag, sign or upload. `.github/workflows/release.yml` signs and publishes.

mod bill;
mod options;
mod refusals;

use std::fs;
use std::path::Path;
use std::process::Command;

use clap::ArgMatches;

pub(crate) use self::options::command;
use self::options::{Options, Part};
use crate::arch::Arch;
use crate::test::tools;
use crate::{Failure, package, pgo, prerequisites, version, workspace};

pub(crate) fn run(given: &ArgMatches) -> Result<(), Failure> {
    if let Some(version) = given.get_one::<String>("set-version") {
        return version::set(version);
    }
    let options = Options::of(given)?;
    tools::enter_path()?;
    if options.install_tools {
        if options.compiles() {
            prerequisites::ensure_compilers()?;
        }
        return tools::install(&options.tool_users());
    }
    let version = version::current()?;
    refusals::check(&options, &version)?;
    let out = package::output_directory(options.out.clone())?;
    // The quick parts come first, so that they fail early.
    if options.has(Part::Chart) {
        let chart = workspace::root().join("cluster/helm/holdfast");
        workspace::run(Command::new("helm").arg("package").arg(chart).current_dir(&out))?;
    }
    if options.has(Part::Libraries) {
        libraries(&version, &out)?;
    }
    if options.has(Part::Program) {
        for &arch in &options.arches {
            let program = match &options.binary {
                Some(given) => given.clone(),
                None if options.uses_profile(arch) => pgo::build(arch)?,
                None => arch.build(&[])?,
            };
            package::program(&program, &out)?;
            bill::of_program(arch, &version, &out)?;
            if options.has(Part::Image) {
                image(arch, &version, &out)?;
            }
        }
    }
    checksums(&out)?;
    println!("The files of release {version} are in {}.", out.display());
    Ok(())
}

fn libraries(version: &str, out: &Path) -> Result<(), Failure> {
    package::libraries(out)?;
    // Go has no packages, only sources.
    let name = format!("holdfast-go-{version}");
    let output = format!("--output={}/{name}.tar.gz", out.display());
    let prefix = format!("--prefix={name}/");
    workspace::git(&[
        "-C",
        "clients/go",
        "archive",
        &prefix,
        "--add-file=../../LICENSE",
        &output,
        "HEAD",
    ])?;
    bill::of_jars(version, out)
}

fn image(arch: Arch, version: &str, out: &Path) -> Result<(), Failure> {
    let name = format!("holdfast-{version}-{}-image", arch.cpu);
    let archive = out.join(format!("{name}.tar"));
    let package = out.join(format!("holdfast_{version}_{}.deb", arch.name));
    let script = workspace::root().join("xtask/src/release/image.sh");
    workspace::run(Command::new(script).arg(package).arg(&archive))?;
    bill::write("docker-archive", &archive, &name, out)?;
    workspace::run(Command::new("gzip").arg("--no-name").arg(archive))
}

/// Writes `SHA256SUMS`. It comes last, so a directory without it is incomplete.
fn checksums(out: &Path) -> Result<(), Failure> {
    let sums = Command::new("sh")
        .args(["-c", "sha256sum -- *"])
        .current_dir(out)
        .output();
    fs::write(out.join("SHA256SUMS"), workspace::output_of("sha256sum", sums)?)
        .map_err(|why| format!("cannot write to {}: {why}", out.display()))
}
