//! `cargo xtask package`: makes a tarball, a Debian package, and the client libraries' packages.
//!
//! The first two contain the stripped program, the documentation, the licences of all libraries,
//! and the unit and the configuration from `cluster/`. All times in them are those of the commit.

mod debian;
pub(crate) mod notices;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::arch::Arch;
use crate::test::tools;
use crate::workspace::output_of;
use crate::{Failure, clients, pgo, workspace};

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

pub(crate) fn run(args: &[String]) -> Result<(), Failure> {
    let (mut binary, mut out, mut only) = (None, None, None);
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let value = rest.next().map(String::as_str);
        match (arg.as_str(), value) {
            ("--binary", _) => binary = Some(PathBuf::from(value.ok_or("--binary needs a file")?)),
            ("--out", _) => out = Some(PathBuf::from(value.ok_or("--out needs a directory")?)),
            ("--only", Some("program" | "libraries")) => only = value,
            ("--only", _) => return Err("--only needs `program` or `libraries`".to_owned()),
            _ => {
                return Err(format!(
                    "unknown argument `{arg}`; there are --binary, --out and --only"
                ));
            }
        }
    }
    if binary.is_none() && only != Some("libraries") {
        tools::install(&[pgo::TOOL_USER])?;
        binary = Some(pgo::build(Arch::named(std::env::consts::ARCH)?)?);
    }
    let out = output_directory(out)?;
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
