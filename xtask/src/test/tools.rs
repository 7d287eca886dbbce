//! Installs the programs that `cargo xtask test` and `release` need besides the compiler.
//!
//! Most come from Debian. Those that Debian 12 lacks come from conda-forge, and are kept in the
//! user's cache. A tool that cannot be installed stops the command before its first step.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::Source::{CondaForge, Debian, Script};
use crate::{Failure, prerequisites, workspace};

/// Where a tool comes from.
enum Source {
    /// Packages of Debian.
    Debian(&'static str),
    /// A package of conda-forge (`NAME` or `NAME=VERSION`), and those of its programs that go into
    /// the `PATH`.
    CondaForge(&'static str, &'static str),
    /// A script that installs a program in `$TOOLS/bin`, or a target of Rust.
    Script(&'static str),
}

/// The steps that need a tool, its source, and a script that succeeds if it is installed. Steps are
/// named as in their field `tools`. The parts of a release count as steps, and begin with
/// `release:`.
type Tool = (&'static str, Source, &'static str);

#[rustfmt::skip]
static TOOLS: &[Tool] = &[
    ("unit", Debian("fiu-utils"), "type fiu-run"),
    ("e2e-short unit e2e pods", Debian("iproute2"), "type ip"),
    ("clients-short e2e-short clients e2e tour pods release:libraries", Debian("curl jq"), "type curl jq"),
    ("e2e-short e2e image pods release:program", Debian("dpkg-dev"), "type dpkg-shlibdeps"),
    ("clients-short e2e-short clients e2e", Debian("postgresql"), "type initdb || ls /usr/lib/postgresql/*/bin/initdb"),
    ("e2e", Debian("nats-server"), "type nats-server || ls /usr/sbin/nats-server"),
    ("e2e", Debian("pgbouncer"), "type pgbouncer || ls /usr/sbin/pgbouncer"),
    ("e2e-short clients e2e pods", Debian("openssl"), "type openssl"),
    ("e2e", Debian("prometheus"), "type promtool"),
    ("clients-short e2e-short clients e2e", Debian("chromium chromium-driver"), "type chromium chromedriver"),
    ("clients-short e2e-short clients e2e release:libraries", CondaForge("python=3.15", "python3"), "python3 -c 'import ensurepip, pip, sys; assert sys.version_info >= (3, 15)'"),
    ("clients-short clients e2e release:libraries", CondaForge("openjdk=25", "java javac jar javadoc keytool"), "javac --release 25 --version"),
    ("clients-short clients e2e release:libraries", Script(INSTALL_MAVEN), r"mvn --version | grep -E 'Maven (3\.[1-9][0-9]|[4-9])'"),
    ("image pods release:image", Debian("mmdebstrap podman runc"), "type mmdebstrap podman runc"),
    ("pods", Debian("catatonit nftables python3"), "type catatonit nft python3"),
    ("costs", Debian("valgrind"), "type valgrind vgdb"),
    ("scripts", Debian("shellcheck"), "type shellcheck"),
    ("release:cross", Debian("g++-aarch64-linux-gnu qemu-user arch-test"), "type aarch64-linux-gnu-g++ qemu-aarch64 arch-test"),
    ("release:cross", Script("rustup target add aarch64-unknown-linux-gnu"), r#"ls "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)""#),
    ("release:pgo", Script("rustup component add llvm-tools"), r#"ls "$(rustc --print target-libdir)/../bin/llvm-profdata""#),
    ("release:program", CondaForge("syft", "syft"), "type syft"),
    // For the C23 of the fault injectors. Cargo's builds use `cc`, which stays the system's.
    ("e2e-short unit e2e", CondaForge("gcc=16", "gcc"), "gcc -std=c23 -E - </dev/null"),
    ("fmt", CondaForge("lychee", "lychee"), "type lychee"),
    ("scripts", CondaForge("actionlint", "actionlint"), "type actionlint"),
    ("e2e-short unit sim e2e", CondaForge("cargo-nextest", "cargo-nextest"), "type cargo-nextest"),
    ("deny", CondaForge("cargo-deny", "cargo-deny"), "type cargo-deny"),
    ("clients-short clients e2e release:libraries", CondaForge("nodejs=26", "node npm npx"), "type npm && node --version | grep -E '^v(2[6-9]|[3-9][0-9])'"),
    // From 1.21 on, Go fetches the toolchain that a module asks for.
    ("clients-short e2e-short clients e2e porcupine pods", CondaForge("go-nocgo", "go gofmt"), "go env GOTOOLCHAIN | grep ."),
    ("e2e", CondaForge("seaweedfs", "weed"), "type weed"),
    ("e2e-short e2e release:chart", CondaForge("kubernetes-helm", "helm"), "type helm"),
    ("e2e-short e2e", CondaForge("kubernetes-client", "kubectl"), "type kubectl"),
    ("e2e", CondaForge("kustomize", "kustomize"), "type kustomize"),
    ("e2e", CondaForge("kubernetes-server", "kube-apiserver kube-controller-manager"), "type kube-apiserver"),
    ("e2e", CondaForge("etcd", "etcd"), "type etcd"),
    ("e2e", CondaForge("vault", "vault"), "type vault"),
    // Emulators of Azure's and Google's storage. Go compiles much faster without optimization.
    ("e2e", Script(r#"npm install --silent --global --prefix "$TOOLS" --ignore-scripts azurite@3.38.0"#), "type azurite-blob"),
    ("e2e", Script(r#"GOBIN="$TOOLS/bin" CGO_ENABLED=0 go install -gcflags='all=-N -l' github.com/fsouza/fake-gcs-server@v1.56.1"#), "type fake-gcs-server"),
];

/// Debian 12 and conda-forge have only older releases.
const INSTALL_MAVEN: &str = r#"set -euo pipefail
release=3.10.3
mkdir -p "$TOOLS/bin"
curl --fail --silent --show-error --location --output "$TOOLS/maven.tar.gz" \
    https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$release/apache-maven-$release-bin.tar.gz
sha256sum --check --quiet <<<"b1700e1b386c37af31b844749c33b478b7074646af6bd7f399eede47538176a1  $TOOLS/maven.tar.gz"
tar --extract --file "$TOOLS/maven.tar.gz" --directory "$TOOLS"
ln -sf "$TOOLS/apache-maven-$release/bin/mvn" "$TOOLS/bin"
"#;

/// The installer of micromamba's makers.
const INSTALL_MICROMAMBA: &str = "bash <(curl -L https://micro.mamba.pm/install.sh)";

fn home() -> Result<PathBuf, Failure> {
    Ok(workspace::cache()?.join("tools"))
}

/// Starts this program again with the tools in its `PATH`, unless they are there. Changing the
/// environment of a running process would need unsafe code.
pub(crate) fn enter_path() -> Result<(), Failure> {
    let programs = home()?.join("bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|directory| directory == programs) {
        return Ok(());
    }
    let failed = |why| format!("cannot start xtask again: {why}");
    let mut again = Command::new(std::env::current_exe().map_err(failed)?);
    again.args(std::env::args_os().skip(1));
    Err(failed(again.env("PATH", workspace::path_with(&programs)?).exec()))
}

/// The sources of the tools that these steps lack.
fn lacking<'a>(tools: &'a [Tool], steps: &[&str]) -> impl Iterator<Item = &'a Source> {
    tools
        .iter()
        .filter(|(users, _, probe)| users.split(' ').any(|user| steps.contains(&user)) && !succeeds(probe))
        .map(|(_, source, _)| source)
}

/// Names what these steps lack.
pub(crate) fn missing(steps: &[&str]) -> Vec<String> {
    lacking(TOOLS, steps)
        .map(|(Debian(name) | CondaForge(name, _) | Script(name))| (*name).to_owned())
        .collect()
}

/// Fails if these steps lack a tool from conda-forge, and micromamba is missing, too.
pub(crate) fn check_installers(steps: &[&str]) -> Result<(), Failure> {
    if workspace::installed("micromamba") {
        return Ok(());
    }
    let packages = lacking(TOOLS, steps).filter_map(|source| match source {
        CondaForge(package, _) => Some(*package),
        _ => None,
    });
    match packages.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => Ok(()),
        some => Err(format!(
            "micromamba is not in the PATH. It is needed to install {some} from conda-forge.\n\
             Install it with this command, open a new shell, and try again:\n  {INSTALL_MICROMAMBA}"
        )),
    }
}

/// Installs as much as possible of what these steps lack. An error names the rest.
pub(crate) fn install(steps: &[&str]) -> Result<(), Failure> {
    check_installers(steps)?;
    let lacking: Vec<&Source> = lacking(TOOLS, steps).collect();
    // Debian's packages come first, because scripts use them.
    let mut failures = Vec::from_iter(from_debian(&lacking).err());
    for source in lacking {
        match source {
            Debian(_) => {}
            Script(script) => {
                println!("Running: {script}");
                let ended = workspace::run(Command::new("bash").args(["-c", script]).env("TOOLS", home()?));
                failures.extend(ended.err().map(|why| format!("`{script}` failed: {why}")));
            }
            CondaForge(package, programs) => {
                let failure = from_conda_forge(&home()?, package, programs).err();
                failures.extend(failure.map(|why| format!("cannot install {package}: {why}")));
            }
        }
    }
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures.join("\n")),
    }
}

/// Installs the Debian packages among `sources`.
fn from_debian(sources: &[&Source]) -> Result<(), Failure> {
    let packages = sources.iter().filter_map(|source| match source {
        Debian(packages) => Some(packages.split(' ')),
        _ => None,
    });
    let packages: Vec<&str> = packages.flatten().collect();
    if packages.is_empty() {
        return Ok(());
    }
    let by_hand = format!(
        "install these as root, or what your system calls them:\n  apt-get install {}",
        packages.join(" ")
    );
    prerequisites::install(&packages, &by_hand)
}

fn succeeds(script: &str) -> bool {
    let output = Command::new("bash").args(["-c", script]).output();
    output.is_ok_and(|output| output.status.success())
}

/// The directory with the programs of this PostgreSQL, which is installed if it is missing.
pub(super) fn postgres(version: u32) -> Result<PathBuf, Failure> {
    // For root, the server runs as another user, who cannot enter root's home.
    let home = match succeeds(r#"[ "$(id -u)" = 0 ]"#) {
        true => PathBuf::from("/var/cache/holdfast-tests"),
        false => home()?,
    };
    let prefix = home.join(format!("postgresql-{version}"));
    let done = prefix.join("installed");
    if !done.exists() {
        create_environment(&prefix, &format!("postgresql={version}"))?;
        fs::write(&done, "").map_err(|why| format!("cannot write {}: {why}", done.display()))?;
    }
    Ok(prefix.join("bin"))
}

/// Only `programs` are linked, so that the package's dependencies hide no program of the system.
fn from_conda_forge(home: &Path, package: &str, programs: &str) -> Result<(), Failure> {
    let (prefix, links) = (home.join(package.replace('=', "-")), home.join("bin"));
    fs::create_dir_all(&links).map_err(|why| format!("cannot write to {}: {why}", home.display()))?;
    create_environment(&prefix, package)?;
    let programs = programs.split(' ').map(|name| prefix.join("bin").join(name));
    workspace::run(Command::new("ln").arg("-sf").args(programs).arg(links))
}

fn create_environment(prefix: &Path, package: &str) -> Result<(), Failure> {
    println!("Installing {package} from conda-forge in {}.", prefix.display());
    // micromamba refuses the remains of an interrupted installation.
    if prefix.exists() {
        fs::remove_dir_all(prefix).map_err(|why| format!("cannot remove {}: {why}", prefix.display()))?;
    }
    let mut create = Command::new("micromamba");
    create.args([
        "create",
        "--yes",
        "--quiet",
        "--channel",
        "conda-forge",
        "--prefix",
    ]);
    workspace::run(create.arg(prefix).arg(package))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_is_missing_if_a_step_needs_it_and_its_probe_fails() {
        let tools = [
            ("a", Debian("installed"), "true"),
            ("b a", Debian("absent"), "false"),
            ("b", Debian("unused"), "false"),
        ];
        let found: Vec<_> = lacking(&tools, &["a"]).collect();
        assert!(matches!(found[..], [Debian("absent")]));
    }

    #[test]
    fn each_tool_is_for_steps_that_exist() {
        for step in TOOLS.iter().flat_map(|(users, ..)| users.split(' ')) {
            let is_step = crate::test::steps::STEPS.iter().any(|one| one.tools == step);
            assert!(is_step || step.starts_with("release:"), "{step}");
        }
    }
}
