//! Builds the programs of earlier releases from the history, and tests an upgrade from each.
//!
//! Each build takes some minutes, so the programs are kept in the target directory, as
//! `releases/holdfast-VERSION`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::runner::{Runner, Stop};
use super::stories::STORIES;
use crate::{Failure, workspace};

/// A release that clusters can be upgraded from.
pub(super) struct Release {
    pub(super) version: &'static str,
    pub(super) commit: &'static str,
    /// The modules of `tests/stories` whose ignored tests run with this release's program.
    stories: &'static [&'static str],
}

/// All releases, the newest first.
pub(super) const RELEASES: [Release; 6] = [
    Release {
        version: "0.6.0",
        commit: "532b6970093c73a25eefc3171438003b78694099",
        stories: &["upgrade::", "disputes::"],
    },
    Release {
        version: "0.5.0",
        commit: "8240201d96699474ebbcfb999bacbd7555d9ae93",
        stories: &["upgrade::", "disputes::"],
    },
    Release {
        version: "0.4.0",
        commit: "0988efc8fb2602aaab8b4f1bf256e54446bf88ba",
        stories: &["upgrade::", "disputes::"],
    },
    Release {
        version: "0.3.0",
        commit: "c0752bdd087865b3ecf3ff3d2eb0992049345bab",
        stories: &["upgrade::", "disputes::"],
    },
    Release {
        version: "0.2.0",
        commit: "f63f912395bb0afe4a01c86bc612aea9133ead93",
        stories: &["upgrade::", "disputes::"],
    },
    Release {
        version: "0.1.0",
        commit: "848f7c8115c7a3e3b04d0abd7bfb070898fe11d9",
        // Its nodes do not compare their states, so they cannot judge a dispute.
        stories: &["upgrade::"],
    },
];

/// The tests need no fast program, and an optimized one takes several times as long to build.
const UNOPTIMIZED: [&str; 3] = [
    "profile.dev.opt-level=0",
    "profile.dev.debug=false",
    "profile.dev.package.\"*\".opt-level=0",
];

/// Runs the stories that need the program of an earlier release, once for each release.
pub(super) fn upgrades(runner: &mut Runner) -> Result<(), Stop> {
    let holdfast = workspace::build_holdfast()?;
    for release in RELEASES {
        let (version, program) = (release.version, release.program()?);
        println!("Upgrading from release {version}.");
        let mut command = workspace::cargo();
        command
            .arg("test")
            .args(STORIES)
            .args(["--", "--ignored"])
            .args(release.stories)
            .env("HOLDFAST_BIN", &holdfast)
            .env("HOLDFAST_PREVIOUS_RELEASE", program);
        runner
            .run(&mut command)
            .map_err(|why| format!("from release {version}: {why}"))?;
    }
    Ok(())
}

/// The program of the release with this version.
pub(super) fn program_of(version: &str) -> Result<PathBuf, Stop> {
    let release = RELEASES.iter().find(|release| release.version == version);
    release
        .ok_or_else(|| format!("release {version} is unknown"))?
        .program()
}

impl Release {
    /// The program. The step is skipped if the history of this clone lacks the release.
    pub(super) fn program(&self) -> Result<PathBuf, Stop> {
        let releases = workspace::target_dir()?.join("releases");
        let program = releases.join(format!("holdfast-{}", self.version));
        if program.exists() {
            return Ok(program);
        }
        if workspace::git(&["cat-file", "-e", self.commit]).is_err() {
            let why = format!(
                "the history of this clone lacks release {} (git fetch --unshallow)",
                self.version
            );
            return Err(Stop::Skipped(why));
        }
        println!("Building release {} once. This takes some minutes.", self.version);
        let source = releases.join(self.version);
        self.unpack(&source)?;
        fs::rename(build(&source, &releases.join("target"))?, &program)
            .map_err(|why| format!("cannot create {}: {why}", program.display()))?;
        let _ = fs::remove_dir_all(&source);
        Ok(program)
    }

    /// Writes the files of the release to `source`.
    fn unpack(&self, source: &Path) -> Result<(), Failure> {
        fs::create_dir_all(source).map_err(|why| format!("cannot create {}: {why}", source.display()))?;
        let archive = source.join("source.tar");
        let mut git = Command::new("git");
        git.current_dir(workspace::root())
            .args(["archive", "--format=tar", "--output"])
            .arg(&archive)
            .arg(self.commit);
        workspace::run(&mut git)?;
        let mut tar = Command::new("tar");
        // With the times of the commit, cargo would take the crates of a later release as current.
        tar.args(["--extract", "--touch", "--file"]).arg(&archive);
        workspace::run(tar.arg("--directory").arg(source))
    }
}

/// Builds the program in `source`, and returns its path. The releases share `target`, because most
/// of their dependencies are the same. In the workspace's own, they would overwrite its program.
fn build(source: &Path, target: &Path) -> Result<PathBuf, Failure> {
    let mut cargo = workspace::cargo();
    cargo.current_dir(source).env("CARGO_TARGET_DIR", target);
    cargo.env("CARGO_INCREMENTAL", "0");
    // All releases have the same RocksDB.
    let rocksdb = workspace::root().join(".cargo/rocksdb.toml");
    if rocksdb.exists() {
        cargo.arg("--config").arg(rocksdb);
    }
    for setting in UNOPTIMIZED {
        cargo.args(["--config", setting]);
    }
    cargo.args([
        "build",
        "--locked",
        "--package",
        "holdfast-cli",
        "--bin",
        "holdfast",
    ]);
    workspace::run(&mut cargo)?;
    Ok(target.join("debug/holdfast"))
}
