//! Finds the servers of other stores, installs them from conda-forge, or builds them with Go.
//!
//! A server on this machine is used if it is recent enough. Otherwise micromamba installs one,
//! which stays for later runs. Without micromamba, an older server is better than none. The text
//! above the tables has the version.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::output_of;

/// The server of a store.
pub(super) struct Server {
    pub(super) program: &'static str,
    /// Its package in conda-forge.
    pub(super) package: &'static str,
    /// The oldest major version that does the store justice.
    pub(super) major_min: u32,
}

impl Server {
    /// The path of the program. `elsewhere` is where it is if it is not in the `PATH`.
    pub(super) fn find(&self, elsewhere: Option<PathBuf>) -> Result<PathBuf> {
        let Server {
            program,
            package,
            major_min,
        } = self;
        let found = in_path(program).or(elsewhere);
        if let Some(path) = &found {
            let version = output_of(Command::new(path).arg("--version"))?;
            if major_of(&version).is_some_and(|major| major >= *major_min) {
                return Ok(path.clone());
            }
        }
        let wanted = format!("{package}>={major_min}");
        let Some(micromamba) = in_path("micromamba") else {
            return found.with_context(|| {
                format!(
                    "`{program}` is not in the PATH. Install it (conda-forge: {wanted}), or install micromamba, \
                     which then does that. Or choose other stores with --store"
                )
            });
        };
        let prefix = own_directory()?.join(format!("{package}-{major_min}"));
        // An installation that was interrupted may have the program already.
        let complete = prefix.join("complete");
        if !complete.exists() {
            eprintln!("==> installing {wanted} from conda-forge in {}", prefix.display());
            let _ = fs::remove_dir_all(&prefix);
            let options = [
                "create",
                "--yes",
                "--quiet",
                "--channel",
                "conda-forge",
                &wanted,
                "--prefix",
            ];
            output_of(Command::new(micromamba).args(options).arg(&prefix))?;
            fs::write(complete, "")?;
        }
        Ok(prefix.join("bin").join(program))
    }
}

/// A server whose Go module is its main package. No older release takes its place.
pub(super) struct GoServer {
    pub(super) program: &'static str,
    pub(super) module: &'static str,
    /// The release to build, unless the `PATH` has this one or a later one.
    pub(super) version: &'static str,
}

impl GoServer {
    /// The path of the program.
    pub(super) fn find(&self) -> Result<PathBuf> {
        let GoServer {
            program,
            module,
            version,
        } = self;
        if let Some(path) = in_path(program)
            && numbers_of(&output_of(Command::new(&path).arg("--version"))?).ge(numbers_of(version))
        {
            return Ok(path);
        }
        let home = own_directory()?;
        let path = home.join(format!("{program}-{version}"));
        if path.exists() {
            return Ok(path);
        }
        ensure!(
            in_path("go").is_some(),
            "`{program}` {version} or later is not in the PATH. Install it, or install Go, which then builds it. \
             Or choose other stores with --store"
        );
        eprintln!("==> building {} with Go", path.display());
        // `go install` refuses a module with `replace` lines. As a dependency, it may have them.
        let project = tempfile::tempdir_in(home)?;
        for words in [
            "mod init peer".to_owned(),
            format!("get {module}@v{version}"),
            format!("build -o server {module}"),
        ] {
            let mut go = Command::new("go");
            output_of(
                go.args(words.split(' '))
                    .env("CGO_ENABLED", "0")
                    .current_dir(&project),
            )?;
        }
        fs::rename(project.path().join("server"), &path)?;
        Ok(path)
    }
}

/// The directory for installations. It is not in the home directory, because PostgreSQL may run as
/// another user.
fn own_directory() -> Result<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let path = PathBuf::from(format!("/var/tmp/holdfast-peers-{user}"));
    DirBuilder::new().recursive(true).mode(0o755).create(&path)?;
    // Any user can create this path, and could put programs there.
    let meta = fs::symlink_metadata(&path)?;
    let is_own = meta.is_dir() && meta.uid() == user && meta.mode() & 0o022 == 0;
    ensure!(is_own, "other users can change {}; remove it", path.display());
    Ok(path)
}

/// The program with this name in the `PATH`, without symbolic links.
fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).find_map(|directory| directory.join(name).canonicalize().ok())
}

/// The first number in the output of `--version`.
fn major_of(version: &str) -> Option<u32> {
    numbers_of(version).next()
}

fn numbers_of(version: &str) -> impl Iterator<Item = u32> {
    version
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|digits| digits.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_tells_its_major_version() {
        let versions = [
            "postgres (PostgreSQL) 15.14 (Debian 15.14-0+deb12u1)",
            "etcd Version: 3.4.23\nGit SHA: Not provided",
            "db version v8.3.7",
            "unknown",
        ];
        assert_eq!(versions.map(major_of), [Some(15), Some(3), Some(8), None]);
    }

    #[test]
    fn releases_are_compared_by_their_numbers() {
        let suffices =
            |release| numbers_of(&format!("etcd Version: {release}\nGo: go1.26")).ge(numbers_of("3.7.4"));
        assert_eq!(["3.4.23", "3.7.4", "3.10.0"].map(suffices), [false, true, true]);
    }
}
