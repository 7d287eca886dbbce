//! The Debian package. `cluster/debian/` has its scripts for installation and removal.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Stage, copy, create_directory, write};
use crate::workspace::output_of;
use crate::{Failure, prerequisites, workspace};

const DOCUMENTATION: &str = "usr/share/doc/holdfast";

/// Debian requires an email address for a package's maintainer. Holdfast has no mailbox, so this
/// address uses the reserved domain `.invalid` (RFC 2606).
const MAINTAINER: &str = "The Holdfast contributors <contributors@holdfast.invalid>";

/// Files from the repository, and their paths in the package.
const FILES: [(&str, &str); 8] = [
    (
        "cluster/holdfast.service",
        "usr/lib/systemd/system/holdfast.service",
    ),
    ("cluster/node.toml", "etc/holdfast/node.toml"),
    ("LICENSE", "usr/share/doc/holdfast/copyright"),
    ("cluster/alerts.yml", "usr/share/doc/holdfast/cluster/alerts.yml"),
    (
        "cluster/grafana-dashboard.json",
        "usr/share/doc/holdfast/cluster/grafana-dashboard.json",
    ),
    ("cluster/debian/postinst", "DEBIAN/postinst"),
    ("cluster/debian/prerm", "DEBIAN/prerm"),
    ("cluster/debian/postrm", "DEBIAN/postrm"),
];

/// Makes `holdfast_VERSION_ARCHITECTURE.deb`.
pub(super) fn package(stage: &Stage, out: &Path) -> Result<PathBuf, Failure> {
    if !workspace::installed("dpkg-shlibdeps") {
        println!("Missing: dpkg-dev, which finds the libraries that the program needs.");
        prerequisites::install(&["dpkg-dev"], "install dpkg-dev, then run this command again")?;
    }
    let root = stage.directory.join("debian-root");
    stage.document(&root.join(DOCUMENTATION))?;
    copy(&stage.program, &root.join("usr/bin/holdfast"))?;
    for (from, to) in FILES {
        copy(&workspace::root().join(from), &root.join(to))?;
    }
    let architecture = stage.arch.name;
    write(&root.join("DEBIAN/conffiles"), "/etc/holdfast/node.toml\n")?;
    write(
        &root.join("DEBIAN/control"),
        &control(&stage.version, architecture, &libraries(stage)?, kib(&root)?),
    )?;
    // Set the permissions explicitly, so that they do not depend on this user's umask.
    let mut permissions = Command::new("chmod");
    permissions.args(["--recursive", "u=rwX,go=rX"]).arg(&root);
    output_of("chmod", permissions.output())?;

    let path = out.join(format!("holdfast_{}_{architecture}.deb", stage.version));
    let mut build = Command::new("dpkg-deb");
    // Every dpkg can read gzip, and it takes a fraction of the time of xz.
    build
        .args(["--root-owner-group", "-Zgzip", "--build"])
        .arg(&root)
        .arg(&path)
        .env("SOURCE_DATE_EPOCH", &stage.epoch);
    output_of("dpkg-deb", build.output())?;
    Ok(path)
}

/// The packages with the libraries that the program is linked to, in the syntax of `Depends`.
fn libraries(stage: &Stage) -> Result<String, Failure> {
    // dpkg-shlibdeps works only in the sources of a package.
    let sources = stage.directory.join("debian-sources");
    create_directory(&sources)?;
    write(
        &sources.join("debian/control"),
        "Source: holdfast\n\nPackage: holdfast\nArchitecture: any\n",
    )?;
    let mut find = Command::new("dpkg-shlibdeps");
    // Debian's libraries come first. Another compiler may have installed its own, in no package.
    match stage.arch.cross_root() {
        Some(root) => find
            .arg(format!("-l{root}/lib"))
            .env("DEB_HOST_ARCH", stage.arch.name),
        None => find.arg(format!("-l/lib/{}-linux-gnu", stage.arch.cpu)),
    };
    find.arg("-O").arg(&stage.program).current_dir(&sources);
    let found = output_of("dpkg-shlibdeps", find.output())?;
    found
        .trim()
        .strip_prefix("shlibs:Depends=")
        .map(|depends| native_names(depends, stage.arch.name))
        .ok_or_else(|| format!("dpkg-shlibdeps printed {found:?}"))
}

/// For a cross build, dpkg-shlibdeps names the cross compiler's copies of the libraries.
fn native_names(depends: &str, arch: &str) -> String {
    depends
        .replace(&format!("-{arch}-cross"), "")
        .replace(&format!(":{arch}"), "")
}

/// The size of a directory, KiB.
fn kib(directory: &Path) -> Result<u64, Failure> {
    let mut du = Command::new("du");
    du.args(["--summarize", "--apparent-size", "--block-size=1024"])
        .arg(directory);
    let size = output_of("du", du.output())?;
    size.split_whitespace()
        .next()
        .and_then(|number| number.parse().ok())
        .ok_or_else(|| format!("du printed {size:?}"))
}

fn control(version: &str, architecture: &str, libraries: &str, kib: u64) -> String {
    format!(
        "Package: holdfast\n\
         Version: {version}\n\
         Architecture: {architecture}\n\
         Maintainer: {MAINTAINER}\n\
         Installed-Size: {kib}\n\
         Depends: {libraries}, ca-certificates, passwd\n\
         Recommends: chrony | time-daemon\n\
         Section: database\n\
         Priority: optional\n\
         Description: replicated database for customer accounts\n \
         It keeps emails, phone numbers and user names unique, survives the loss of any\n \
         minority of its nodes, and makes every write safe to retry.\n"
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_maintainer_has_an_address_that_nobody_can_own() {
        let control = super::control("1.0.0", "amd64", "libc6", 1);
        let line = control.lines().find(|line| line.starts_with("Maintainer: "));
        assert!(line.is_some_and(|line| line.contains('@') && line.ends_with(".invalid>")));
    }

    #[test]
    fn a_cross_build_depends_on_the_packages_of_its_target() {
        let found = super::native_names("libc6:arm64 (>= 2.36), libgcc-s1-arm64-cross (>= 4.2)", "arm64");
        assert_eq!(found, "libc6 (>= 2.36), libgcc-s1 (>= 4.2)");
    }
}
