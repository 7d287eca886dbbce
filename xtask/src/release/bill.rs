//! The bills of materials, in the format CycloneDX.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::arch::Arch;
use crate::package::notices;
use crate::{Failure, workspace};

/// Lists the crates in the program. Syft reads a `Cargo.lock` without the crates that only tests
/// and other systems need.
pub(super) fn of_program(arch: Arch, version: &str, out: &Path) -> Result<(), Failure> {
    let linked = notices::linked(arch)?;
    let text = filtered(&workspace::read("Cargo.lock")?, |name| linked.contains_key(name));
    let lock = out.join("Cargo.lock");
    let failed = |why| format!("cannot use {}: {why}", lock.display());
    fs::write(&lock, text).map_err(failed)?;
    write(
        "file",
        &lock,
        &format!("holdfast-{version}-{}-linux", arch.cpu),
        out,
    )?;
    fs::remove_file(&lock).map_err(failed)
}

/// Lists the dependencies of the jars. Maven does this, because Syft overlooks gRPC in a jar that
/// bundles it. The other libraries bundle no dependencies.
pub(super) fn of_jars(version: &str, out: &Path) -> Result<(), Failure> {
    let mut maven = Command::new("mvn");
    maven
        .args(["--batch-mode", "--quiet", "--projects", "!:ycsb"])
        .arg("org.cyclonedx:cyclonedx-maven-plugin:2.9.3:makeAggregateBom")
        .args([
            "-DoutputFormat=json",
            "-DexcludeArtifactId=driver,testing",
            "-DoutputReactorProjects=false",
            "-DincludeProvidedScope=false",
        ])
        .arg(format!("-DoutputName=holdfast-{version}-jars.cdx"))
        .arg(format!("-DoutputDirectory={}", out.display()));
    workspace::run(maven.current_dir(workspace::root().join("clients/java")))
}

/// Writes `NAME.cdx.json`. `kind` tells Syft what `source` is.
pub(super) fn write(kind: &str, source: &Path, name: &str, out: &Path) -> Result<(), Failure> {
    let mut syft = Command::new("syft");
    syft.args(["scan", "--from", kind, "--source-name", name])
        .args(["--source-version", &crate::version::current()?])
        .args(["--output", &format!("cyclonedx-json={name}.cdx.json")])
        .arg(source)
        .env("SYFT_CHECK_FOR_APP_UPDATE", "false")
        // Single files would be listed with their paths on this machine.
        .env("SYFT_FILE_METADATA_SELECTION", "none");
    workspace::output_of("syft", syft.current_dir(out).output()).map(drop)
}

/// A `Cargo.lock` with only the packages whose `NAME-VERSION` is wanted.
fn filtered(lock: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let packages = lock.split_inclusive("\n\n").filter(|package| {
        let name_and_version: Vec<&str> = package.split('"').skip(1).step_by(2).take(2).collect();
        is_wanted(&name_and_version.join("-"))
    });
    packages.collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_linked_version_of_a_crate_is_listed() {
        let package =
            |version| format!("[[package]]\nname = \"a\"\nversion = \"{version}\"\nsource = \"b\"\n\n");
        let lock = format!("version = 4\n\n{}{}", package("1.0.0"), package("2.0.0"));
        assert_eq!(super::filtered(&lock, |name| name == "a-2.0.0"), package("2.0.0"));
    }
}
