//! The steps that check sources and pages, and run no test.

use std::process::Command;

use super::runner::{Runner, Stop};
use super::{circles, columns, ignored, messages, modules};
use crate::{version, workspace};

fn cargo(runner: &mut Runner, args: &str) -> Result<(), Stop> {
    Ok(runner.run(workspace::cargo().args(args.split(' ')))?)
}

pub(super) fn fmt(runner: &mut Runner) -> Result<(), Stop> {
    columns::check()?;
    messages::check()?;
    modules::check()?;
    ignored::check()?;
    circles::check()?;
    version::check()?;
    links(runner)?;
    cargo(runner, "fmt --all --check")
}

/// Checks that each link between pages names a file and a heading that exist.
fn links(runner: &mut Runner) -> Result<(), Stop> {
    let mut lychee = Command::new("lychee");
    lychee.args(["--offline", "--include-fragments", "--no-progress"]);
    Ok(runner.run(
        lychee
            .args(workspace::files("*.md")?)
            .current_dir(workspace::root()),
    )?)
}

pub(super) fn clippy(runner: &mut Runner) -> Result<(), Stop> {
    cargo(runner, "clippy --workspace --all-targets -- -D warnings")
}

pub(super) fn scripts(runner: &mut Runner) -> Result<(), Stop> {
    let script = "shellcheck .ci/run .cargo/rustc-wrapper cluster/helm/holdfast/scripts/*.sh tests/pods/*.sh tests/pods/chapters/*.sh xtask/src/release/*.sh && actionlint";
    Ok(runner.run(
        Command::new("sh")
            .args(["-c", script])
            .current_dir(workspace::root()),
    )?)
}

pub(super) fn deny(runner: &mut Runner) -> Result<(), Stop> {
    cargo(runner, "deny --workspace check bans licenses sources")
}

pub(super) fn advisories(runner: &mut Runner) -> Result<(), Stop> {
    cargo(runner, "deny --workspace check advisories")
}

pub(super) fn pages(_: &mut Runner) -> Result<(), Stop> {
    Ok(crate::pages::check()?)
}

pub(super) fn docs(runner: &mut Runner) -> Result<(), Stop> {
    let mut command = workspace::cargo();
    // Documentation of modules may link to private items, for readers of the source.
    command.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    Ok(runner.run(command.args(["doc", "--workspace", "--no-deps"]))?)
}
