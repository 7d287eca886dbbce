//! Runs the commands of the README and of the pages in `docs/`, so that the pages stay correct.
//!
//! One shell runs the `sh` blocks of all pages. The README and the tutorial start a cluster and
//! remove it again. The other pages share a second cluster. A command that is not listed in
//! [`SPECIAL`] has to succeed.

use std::fs;
use std::process::Command;

use self::Special::{Endless, Eventually, Fails, NotRun};
use super::runner::{Runner, Stop};
use crate::workspace::read;
use crate::{Failure, local, workspace};

/// The pages that start a cluster of their own.
const FIRST: [&str; 2] = ["README.md", "docs/tutorial.md"];

/// This page needs PostgreSQL throughout. `tests/stories/moving.rs` runs it.
const MOVING: &str = "docs/moving.md";
/// This page needs scheduled backups. `tests/stories/undo.rs` runs it.
const BAD_JOBS: &str = "docs/bad-jobs.md";
/// This page needs an intruder. `TakeoverIT` in `integrations/keycloak` runs it.
const TAKEOVER: &str = "docs/takeover.md";

/// What happens to a command that does not simply succeed.
enum Special {
    /// It is not run, for this reason.
    NotRun(&'static str),
    /// It is stopped after two seconds, because it would not end.
    Endless,
    /// It has to succeed within a minute, once the cluster has done something in the background.
    Eventually,
    /// It has to end with this exit code.
    Fails(u8),
}

/// The special commands, by their beginnings. The first match counts.
#[rustfmt::skip]
static SPECIAL: &[(&str, Special)] = &[
    ("cargo xtask test", NotRun("the tour is a part of it")),
    ("cargo xtask sim", NotRun("the steps sim and seeds do this")),
    ("INTRUDER_GAMES=", NotRun("the step unit plays fewer games")),
    ("cargo xtask lines", NotRun("works only in the checkout")),
    ("cargo xtask month", NotRun("takes long")),
    ("cargo xtask package", NotRun("takes long; see tests/stories/package.rs")),
    ("cargo xtask release", NotRun("takes long, or changes the version")),
    ("cargo test", NotRun("the step unit does this")),
    ("CXXFLAGS=", NotRun("takes long, and REPOSITORY is an example")),
    ("podman ", NotRun("needs podman and a package")),
    ("helm ", NotRun("needs Kubernetes; see tests/stories/kubernetes.rs")),
    ("kubectl ", NotRun("needs Kubernetes; see tests/stories/kubernetes.rs")),
    ("chown ", NotRun("needs root")),
    ("install ", NotRun("needs root")),
    ("systemctl ", NotRun("needs systemd")),
    ("holdfast serve ", NotRun("needs an installed package; see tests/stories/command_line.rs")),
    ("export HOLDFAST_", NotRun("the hosts are examples")),
    ("holdfast cluster add-learner", NotRun("the host is an example; see tests/stories/backup.rs")),
    ("holdfast cluster promote", NotRun("the node is an example; see tests/stories/backup.rs")),
    ("holdfast cluster replace", NotRun("the host is an example; see tests/stories/replace.rs")),
    ("holdfast cluster set-addresses", NotRun("the host is an example; see crates/node/server/tests/upkeep.rs")),
    ("holdfast access set", NotRun("needs certificates; see tests/stories/access.rs")),
    ("holdfast access whoami --tls-ca", NotRun("needs an issuer; see crates/node/server/tests/access/tokens.rs")),
    ("holdfast cert revoke", NotRun("needs certificates; see tests/stories/access.rs")),
    ("holdfast backup", NotRun("the bucket is an example; see tests/stories/backup.rs")),
    ("cat plan.txt", NotRun("needs a backup; see tests/stories/backup/generations.rs")),
    ("holdfast bench", NotRun("takes long; see tests/stories/bench.rs")),
    ("grpcurl ", NotRun("is rarely installed; see tests/stories/reflection.rs")),
    ("python3 -m venv", NotRun("is for the login service; see tests/stories/clients/login_service.rs")),
    ("venv/bin/", NotRun("is for the login service; see tests/stories/clients/login_service.rs")),
    ("curl --json", NotRun("needs the login service; see tests/stories/clients/login_service.rs")),
    ("createdb ", NotRun("needs PostgreSQL; see tests/stories/destinations.rs")),
    ("psql ", NotRun("needs PostgreSQL; see tests/stories/destinations.rs")),
    ("nats-server ", NotRun("needs NATS; see tests/stories/destinations.rs")),
    ("holdfast watch --to", NotRun("needs one of these servers")),
    ("holdfast watch", Endless),
    // The index is being built.
    ("holdfast account search display_name", Eventually),
    // The file has deliberate errors, or the accounts exist.
    ("holdfast import accounts.jsonl", Fails(7)),
    ("holdfast import --restore", Fails(7)),
    // The id is an example.
    ("holdfast credential revoke", Fails(3)),
];

/// The shell functions that [`adapted`] uses. On the pages, curl shows the answer to a failed call,
/// and here it also fails.
const FUNCTIONS: &str = r#"
curl() { command curl --fail "$@"; }
endless() { local code=0; timeout 2 "$@" || code=$?; test $code = 124; }
eventually() { local left=60; until "$@"; do test $((left -= 1)) -gt 0; sleep 1; done; }
fails() { local expected=$1 code=0; shift; "$@" || code=$?; test $code = "$expected"; }
"#;

/// What the other pages assume to exist: a cluster, accounts, and files.
const PREPARATION: &str = r#"
cargo xtask up
exports="$PWD/tests/stories/import/exports"
files=$(mktemp -d)
trap 'rm -r "$files"' EXIT
cd "$files"
cp "$exports/auth0.ndjson" users.json
printf 'id,E-Mail,Plan,Notes\nute,ute@example.org,gold,-\n' > customers.csv
echo '$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA' > hash.txt
holdfast account create --id grace --email grace@example.com
holdfast account create --id grace-2019 --email grace@example.org
holdfast realm update --default-phone-region AT
holdfast account create --id ada --phone '044 668 18 00'
holdfast realm update --default-phone-region CH
"#;

/// The script with the commands of all pages.
fn script() -> Result<String, Failure> {
    let mut script = FUNCTIONS.to_owned();
    for page in FIRST {
        script.push_str(&commands(&read(page)?));
    }
    script.push_str(PREPARATION);
    for page in workspace::files("docs/*.md")? {
        if !FIRST.contains(&page.as_str()) && ![MOVING, BAD_JOBS, TAKEOVER].contains(&page.as_str()) {
            // Each way to deploy creates this key, and `key create` never overwrites one.
            script.push_str("rm -f root.key\n");
            script.push_str(&commands(&read(&page)?));
        }
    }
    Ok(script)
}

/// Runs the commands. The shell prints each, and stops at the first that fails.
pub(super) fn take(runner: &mut Runner) -> Result<(), Stop> {
    // The commands would change its data.
    if local::home().exists() {
        let why = "a local cluster is in .holdfast/ (`cargo xtask down --wipe` removes it)";
        return Err(Stop::Skipped(why.to_owned()));
    }
    let mut shell = Command::new("bash");
    shell.args(["-euxo", "pipefail", "-c", &script()?]);
    let end = runner.run_as_one_test(shell.current_dir(workspace::root()));
    clean_up();
    Ok(end?)
}

/// Stops the local cluster, and deletes its data and the files that the tutorial creates.
fn clean_up() {
    let _ = crate::down::stop(true);
    for file in [
        "accounts.jsonl",
        "rejected.jsonl",
        "exported.jsonl",
        "exported.jsonl.position.json",
    ] {
        let _ = fs::remove_file(workspace::root().join(file));
    }
}

/// The code blocks of a page, each with its language.
fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("\n```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').unwrap_or((block, "")))
}

/// The commands in the `sh` blocks of a page, as the tour runs them.
fn commands(page: &str) -> String {
    let scripts = blocks(page).filter(|(language, _)| *language == "sh");
    scripts
        .flat_map(|(_, script)| {
            let script = script.replace("\\\n", " ");
            script.lines().map(adapted).collect::<Vec<_>>()
        })
        .collect()
}

/// One command as a line for the tour.
fn adapted(command: &str) -> String {
    match special(command) {
        None => format!("{command}\n"),
        Some((_, NotRun(why))) => format!(": 'not run: {why}'\n"),
        Some((_, Endless)) => format!("endless {command}\n"),
        Some((_, Eventually)) => format!("eventually {command}\n"),
        Some((_, Fails(code))) => format!("fails {code} {command}\n"),
    }
}

fn special(command: &str) -> Option<&'static (&'static str, Special)> {
    SPECIAL
        .iter()
        .find(|(beginning, _)| command.starts_with(beginning))
        .filter(|(_, special)| !(matches!(special, Endless) && command.contains(" --until ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All pages with commands, as one text.
    fn pages() -> String {
        let mut pages = workspace::files("docs/*.md").unwrap();
        pages.push("README.md".to_owned());
        pages.iter().map(|page| read(page).unwrap()).collect()
    }

    #[test]
    fn only_shell_blocks_are_run() {
        let page = "# X\n```json\nno\n```\nText.\n```sh\none \\\n  two\npsql crm\nholdfast watch\n```\nno\n";
        let expected = "one    two\n: 'not run: needs PostgreSQL; see tests/stories/destinations.rs'\nendless holdfast watch\n";
        assert_eq!(commands(page), expected);
    }

    #[test]
    fn no_other_block_has_a_command() {
        for (language, text) in blocks(&pages()) {
            assert!(!language.is_empty(), "a block needs a language:\n{text}");
            let is_command = |line: &str| line.starts_with("holdfast ") || line.starts_with("cargo ");
            assert!(language == "sh" || !text.lines().any(is_command), "{text}");
        }
    }

    #[test]
    fn every_special_command_is_on_a_page() {
        let pages = pages();
        let found: Vec<&str> = blocks(&pages)
            .flat_map(|(_, text)| text.lines())
            .filter_map(|line| Some(special(line)?.0))
            .collect();
        for (beginning, _) in SPECIAL {
            assert!(found.contains(beginning), "no page has `{beginning}`");
        }
    }

    #[test]
    fn the_pages_name_only_commands_that_xtask_has() {
        for rest in pages().split("cargo xtask ").skip(1) {
            let name = rest
                .split(|c: char| !c.is_alphanumeric())
                .next()
                .unwrap_or_default();
            let is_listed = crate::command_line().find_subcommand(name).is_some();
            assert!(is_listed || name == "help", "cargo xtask {name}");
        }
    }
}
