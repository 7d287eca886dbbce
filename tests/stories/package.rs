//! The packages that `cargo xtask package` makes, and the files for them in `cluster/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::binary;
use holdfast_tests::skip;

use crate::clients::run;

const TEST: &str = "the_packages_are_complete_and_can_be_installed_upgraded_and_removed";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The file in `directory` whose name ends like this.
fn find(directory: &Path, end: &str) -> PathBuf {
    fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.to_str().unwrap().ends_with(end))
        .unwrap_or_else(|| panic!("no {end} in {}", directory.display()))
}

fn runs(tool: &str) -> bool {
    Command::new(tool).arg("--version").output().is_ok()
}

#[test]
fn the_packages_are_complete_and_can_be_installed_upgraded_and_removed() {
    if !runs("dpkg-deb") || !runs("dpkg-shlibdeps") {
        return skip(TEST, "dpkg-deb and dpkg-shlibdeps are needed (package dpkg-dev)");
    }
    let out = tempfile::tempdir().unwrap();
    run(cli::xtask()
        .args(["package", "--only", "program", "--binary"])
        .arg(binary())
        .arg("--out")
        .arg(out.path()))
    .unwrap();
    assert_eq!(
        fs::read_dir(out.path()).unwrap().count(),
        2,
        "only the packages are left"
    );

    let tarball = find(out.path(), "-linux.tar.gz");
    let files = run(Command::new("tar").arg("--list").arg("--file").arg(tarball)).unwrap();
    for file in [
        "/bin/holdfast",
        "/LICENSES-OF-LIBRARIES",
        "/docs/operating.md",
        "/proto/holdfast/v1/account_service.proto",
        "/cluster/node.toml",
    ] {
        assert!(files.lines().any(|line| line.ends_with(file)), "{file}\n{files}");
    }

    let package = find(out.path(), ".deb");
    let about = run(Command::new("dpkg-deb").arg("--info").arg(&package)).unwrap();
    assert!(about.contains("libc6 (>= "), "{about}");
    assert!(about.contains(", ca-certificates"), "{about}");
    let files = run(Command::new("dpkg-deb").arg("--contents").arg(&package)).unwrap();
    for file in [
        "-rwxr-xr-x root/root /usr/bin/holdfast",
        "-rw-r--r-- root/root /etc/holdfast/node.toml",
        "-rw-r--r-- root/root /usr/lib/systemd/system/holdfast.service",
        "-rw-r--r-- root/root /usr/share/doc/holdfast/copyright",
    ] {
        let (rights, path) = file.rsplit_once(' ').unwrap();
        let found = files
            .lines()
            .any(|line| line.starts_with(rights) && line.ends_with(path));
        assert!(found, "{file}\n{files}");
    }
    install(&package);
}

#[test]
fn alerts_outlast_a_restart_and_allow_for_a_running_backup() {
    if !runs("promtool") {
        return skip(
            "alerts_outlast_a_restart_and_allow_for_a_running_backup",
            "promtool is not installed (in Debian's package prometheus)",
        );
    }
    let stories = root().join("tests/stories/package/alerts.yml");
    run(Command::new("promtool").args(["test", "rules"]).arg(stories)).unwrap();
}

/// Installs the package on a copy of this machine, or skips that.
fn install(package: &Path) {
    if !rustix::process::geteuid().is_root() {
        return skip(TEST, "only root can install a package");
    }
    let directory = tempfile::tempdir().unwrap();
    let in_namespace = |script: &str| {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh"])
            .arg(root().join("tests/stories/package").join(script))
            .arg(directory.path())
            .arg(package);
        run(&mut command)
    };
    if let Err(why) = in_namespace("copy_of_machine.sh") {
        return skip(TEST, &format!("no overlay of the file system here: {why}"));
    }
    in_namespace("installation.sh").unwrap();
}

/// Removes the `#` before settings. Comments have a space after it.
fn with_all_settings(text: &str) -> String {
    let is_setting = |text: &str| !text.is_empty() && (!text.starts_with(' ') || text.starts_with("  {"));
    text.lines()
        .map(|line| match line.strip_prefix('#') {
            Some(rest) if is_setting(rest) => format!("{rest}\n"),
            _ => format!("{line}\n"),
        })
        .collect()
}

#[test]
fn the_configuration_in_the_package_is_valid_once_it_is_filled_in() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.toml");
    let text = fs::read_to_string(root().join("cluster/node.toml")).unwrap();
    fs::write(&path, with_all_settings(&text)).unwrap();
    let check = Command::new(binary())
        .args(["serve", "--check-config", "--config"])
        .arg(&path)
        .output();
    let said = CommandOutput::from(check.unwrap()).stderr;
    // All settings are valid, so the check goes on to the certificates, which do not exist.
    assert!(
        said.contains("tls.cert (/etc/holdfast/node.pem)") && !said.contains("invalid"),
        "{said}"
    );
}

/// There may be no container engine on this machine, so the file is only read.
#[test]
fn the_container_file_matches_the_package_and_the_program() {
    let text = fs::read_to_string(root().join("cluster/Containerfile")).unwrap();
    let text = text.replace("\\\n", " ");
    let mut user = None;
    let mut command = Vec::new();
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (instruction, value) = line.split_once(' ').unwrap();
        match instruction {
            "ARG" | "FROM" | "VOLUME" | "EXPOSE" | "STOPSIGNAL" => {}
            "COPY" => assert!(value.starts_with("holdfast_*.deb "), "{line}"),
            "RUN" => assert!(value.contains("/tmp/holdfast_*.deb"), "{line}"),
            "USER" => user = Some(value),
            // The form with brackets starts no shell, so that signals reach the node.
            "ENTRYPOINT" | "CMD" => command.extend(serde_json::from_str::<Vec<String>>(value).unwrap()),
            _ => panic!("unknown instruction: {line}"),
        }
    }
    assert_eq!(user, Some("holdfast"));
    assert_eq!(command[0], "holdfast");
    let unit = fs::read_to_string(root().join("cluster/holdfast.service")).unwrap();
    let started = format!("ExecStart=/usr/bin/{}\n", command.join(" "));
    assert!(unit.contains(&started), "{started}");
}
