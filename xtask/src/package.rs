//! `cargo xtask package`: makes a tarball, a Debian package, and the client libraries' packages.
//!
//! The first two contain the stripped program, the documentation, the licences of all libraries,
//! and the unit and the configuration from `cluster/`. All times in them are those of the commit.

mod debian;
pub(crate) mod notices;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{ArgMatches, arg, value_parser};

use crate::arch::Arch;
use crate::workspace::output_of;
use crate::{Failure, clients, workspace};

/// The files and directories of the documentation. Their places stay the same, so that the links
/// between the pages work.
const DOCUMENTATION: [&str; 11] = [
    "README.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "ARCHITECTURE.md",
    "LICENSE",
    "docs",
    "proto/holdfast/v1",
    "examples",
    "clients/*/README.md",
    "clients/go/example",
    "proto/openapi.json",
];

/// The name of the file with the licences of the libraries.
const NOTICES: &str = "LICENSES-OF-LIBRARIES";

pub(crate) fn command() -> clap::Command {
    clap::Command::new("package")
        .about("Make a tarball, a Debian package, and the packages of the client libraries")
        .args(file_options())
        .arg(arg!(--only <PART> "Make only this part").value_parser(["program", "libraries"]))
}

/// The options `--binary` and `--out`.
pub(crate) fn file_options() -> [clap::Arg; 2] {
    [
        arg!(--binary <FILE> "Pack this program, and build none"),
        arg!(--out <DIR> "Write to this directory, not to target/dist"),
    ]
    .map(|option| option.value_parser(value_parser!(PathBuf)))
}

pub(crate) fn run(given: &ArgMatches) -> Result<(), Failure> {
    let only = given.get_one("only").map(String::as_str);
    let mut binary: Option<PathBuf> = given.get_one("binary").cloned();
    if binary.is_none() && only != Some("libraries") {
        binary = Some(Arch::named(std::env::consts::ARCH)?.build(&[])?);
    }
    let out = output_directory(given.get_one("out").cloned())?;
    if let Some(binary) = binary.filter(|_| only != Some("libraries")) {
        program(&binary, &out)?;
    }
    if only != Some("program") {
        libraries(&out.join("libraries"))?;
    }
    Ok(())
}

/// Creates the given directory or an empty `target/dist`, and returns its absolute path.
pub(crate) fn output_directory(out: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let out = match out {
        Some(out) => out,
        None => {
            // Remove earlier packages. The container image is built from this directory, and would
            // contain a package of another version.
            let out = workspace::target_dir()?.join("dist");
            let _ = fs::remove_dir_all(&out);
            out
        }
    };
    create_directory(&out)?;
    fs::canonicalize(&out).map_err(|why| format!("cannot find {}: {why}", out.display()))
}

pub(crate) fn libraries(out: &Path) -> Result<(), Failure> {
    create_directory(out)?;
    for language in &clients::LANGUAGES {
        match (language.package, language.missing()) {
            (None, _) => {}
            (Some(_), Some(why)) => println!("No package: {why}."),
            (Some(script), None) => workspace::run(&mut language.command(script, out))
                .map_err(|why| format!("clients/{}: {why}", language.name))?,
        }
    }
    let files = fs::read_dir(out).map_err(|why| format!("cannot read {}: {why}", out.display()))?;
    for file in files.flatten() {
        println!("{}", file.path().display());
    }
    Ok(())
}

pub(crate) fn program(binary: &Path, out: &Path) -> Result<(), Failure> {
    let stage = Stage::new(out.join("stage"), binary)?;
    println!("{}", tarball(&stage, out)?.display());
    if workspace::installed("dpkg-deb") {
        println!("{}", debian::package(&stage, out)?.display());
    } else {
        println!("No Debian package: dpkg-deb is not installed (in the package dpkg).");
    }
    Ok(())
}

/// The version that a program prints.
pub(crate) fn version_of(binary: &Path) -> Result<String, Failure> {
    // A bare name would be looked up in the `PATH`.
    let mut program = Arch::of_program(binary)?.command(&Path::new(".").join(binary));
    let about = output_of("`holdfast --version`", program.arg("--version").output())?;
    let version = about.split_whitespace().nth(1);
    Ok(version
        .ok_or("`holdfast --version` prints no version")?
        .to_owned())
}

/// A directory for the contents of the packages. It is deleted at the end.
struct Stage {
    directory: PathBuf,
    /// The stripped program.
    program: PathBuf,
    arch: Arch,
    version: String,
    /// The time of the commit, in seconds since 1970. All files get it.
    epoch: String,
    /// The licences of the libraries.
    notices: String,
}

impl Stage {
    fn new(directory: PathBuf, binary: &Path) -> Result<Self, Failure> {
        // An earlier run may have been interrupted.
        let _ = fs::remove_dir_all(&directory);
        create_directory(&directory)?;
        let program = directory.join("holdfast");
        let arch = Arch::of_program(binary)?;
        let mut strip = Command::new(arch.tool("strip"));
        strip.arg("-o").arg(&program).arg(binary);
        output_of("strip", strip.output())?;
        let version = version_of(&program)?;
        let epoch = workspace::git(&["log", "-1", "--format=%ct"])?.trim().to_owned();
        Ok(Stage {
            directory,
            program,
            arch,
            version,
            epoch,
            notices: notices::text(arch)?,
        })
    }

    /// Copies the documentation into `target`, with the licences of the libraries.
    fn document(&self, target: &Path) -> Result<(), Failure> {
        for part in DOCUMENTATION {
            let files = workspace::files(part)?;
            if files.is_empty() {
                return Err(format!(
                    "git knows no file {part}; packages are made in a git clone"
                ));
            }
            for file in files {
                copy(&workspace::root().join(&file), &target.join(&file))?;
            }
        }
        write(&target.join(NOTICES), &self.notices)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Makes `holdfast-VERSION-ARCHITECTURE-linux.tar.gz`.
fn tarball(stage: &Stage, out: &Path) -> Result<PathBuf, Failure> {
    let name = format!("holdfast-{}-{}-linux", stage.version, stage.arch.cpu);
    let root = stage.directory.join(&name);
    stage.document(&root)?;
    copy(&stage.program, &root.join("bin/holdfast"))?;
    for file in [
        "cluster/holdfast.service",
        "cluster/node.toml",
        "cluster/alerts.yml",
        "cluster/grafana-dashboard.json",
    ] {
        copy(&workspace::root().join(file), &root.join(file))?;
    }
    let path = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=root:0",
        "--group=root:0",
    ])
    .args(["--mode=u=rwX,go=rX", &format!("--mtime=@{}", stage.epoch)])
    .arg("--file")
    .arg(&path)
    .arg("--directory")
    .arg(&stage.directory)
    .arg(&name);
    output_of("tar", tar.output())?;
    Ok(path)
}

fn create_directory(path: &Path) -> Result<(), Failure> {
    fs::create_dir_all(path).map_err(|why| format!("cannot create {}: {why}", path.display()))
}

/// Copies a file with its permissions, and creates the directory that it goes to.
fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    create_directory(to.parent().unwrap_or(to))?;
    fs::copy(from, to)
        .map(drop)
        .map_err(|why| format!("cannot copy {} to {}: {why}", from.display(), to.display()))
}

/// Writes a file, and creates its directory.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    create_directory(path.parent().unwrap_or(path))?;
    fs::write(path, text).map_err(|why| format!("cannot write {}: {why}", path.display()))
}
