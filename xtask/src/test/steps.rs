//! The steps of `cargo xtask test`, and the runs that have each.

use self::Runs::{All, Both, ByName, Short};
use super::runner::{Runner, Stop};
use super::stories::Group;
use super::{languages, lints, packages, previous_release, rust, stories, tour};

/// The runs that have a step. Any step can also be named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Runs {
    Both,
    /// It is a part of a step of `all`.
    Short,
    All,
    /// It needs the internet or a container engine, or it is several steps of `all` in one.
    ByName,
}

/// A part of a run, with a name on the command line.
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) runs: Runs,
    /// What its tools are listed under in `tools`.
    pub(super) tools: &'static str,
    pub(super) what: &'static str,
    pub(super) run: fn(&mut Runner) -> Result<(), Stop>,
}

impl Step {
    pub(super) fn needs_rocksdb(&self) -> bool {
        !["fmt", "scripts", "deny", "sim", "seeds"].contains(&self.tools)
    }

    /// Whether it runs nextest, which takes the arguments after `--`.
    pub(super) fn takes_filters(&self) -> bool {
        self.name == "sim" || ["unit", "e2e"].iter().any(|kind| self.name.starts_with(kind))
    }
}

const fn step(
    name: &'static str,
    runs: Runs,
    tools: &'static str,
    what: &'static str,
    run: fn(&mut Runner) -> Result<(), Stop>,
) -> Step {
    Step {
        name,
        runs,
        tools,
        what,
        run,
    }
}

/// All steps, in their order. The lints come first, because they need no build.
#[rustfmt::skip]
pub(super) static STEPS: &[Step] = &[
    step("fmt", Both, "fmt", "formatting, links, the version, circles of imports, decisions by messages, and tests that no step runs", lints::fmt),
    step("clippy", Both, "clippy", "lints, warnings denied", lints::clippy),
    step("scripts", Both, "scripts", "lints of the shell scripts and of the workflows", lints::scripts),
    step("deny", Both, "deny", "licences, bans, sources", lints::deny),
    step("advisories", ByName, "deny", "known vulnerabilities of dependencies; needs the internet", lints::advisories),
    step("pages", Both, "pages", "the program, and the pages made from the code", lints::pages),
    step("unit-short", Short, "unit", "unit, property and contract tests, without the long sweeps of crashes and histories", rust::unit_without_sweeps),
    step("unit", All, "unit", "unit, property and contract tests", rust::unit),
    step("sim-build", All, "sim", "the build of the simulation's tests", rust::build_simulated),
    step("sim", All, "sim", "tests of the simulated network, consensus and workloads", rust::simulated),
    step("seeds-short", Short, "seeds", "simulated clusters: stored runs, a repeated run, a few seeds derived from the commit", rust::some_seeds),
    step("seeds", All, "seeds", "simulated clusters: stored runs, repeated runs, seeds derived from the commit, planted bugs", rust::seeds),
    step("e2e-short", Short, "e2e-short", "real processes: a story of each area", stories::short),
    step("e2e", ByName, "e2e", "real processes: all stories in one run, with the PostgreSQL of this machine", stories::all),
    step("e2e-accounts", All, "e2e", "stories of accounts, items, logins, access and privacy", |run| stories::of(Group::Accounts, run)),
    step("e2e-failures", All, "e2e", "stories of killed, frozen, full and overloaded nodes", |run| stories::of(Group::Failures, run)),
    step("e2e-operations", All, "e2e", "stories of packages, certificates, monitoring, Kubernetes and the data of earlier releases", |run| stories::of(Group::Operations, run)),
    step("e2e-backups", All, "e2e", "stories of backups, restores and undo", |run| stories::of(Group::Backups, run)),
    step("e2e-files", All, "e2e", "stories of imports, loads, exports and the change feed", |run| stories::of(Group::Files, run)),
    step("e2e-moves", All, "e2e", "stories of moves from the newest PostgreSQL", |run| stories::moves(18, run)),
    step("e2e-moves-oldest", All, "e2e", "the same from the oldest one", |run| stories::moves(14, run)),
    step("e2e-libraries", All, "e2e", "stories of all libraries, from their packages", |run| stories::of(Group::Libraries, run)),
    step("clients-short", Short, "clients-short", "the libraries and integrations: linters, type checkers, and a story of each", languages::short),
    step("clients", All, "clients", "the libraries and integrations: linters, type checkers, and all tests", languages::all),
    step("porcupine", Both, "porcupine", "linearizability of real processes under kills and freezes", languages::porcupine),
    step("costs-build", All, "costs", "the optimized build whose costs are counted", rust::build_for_costs),
    step("costs", All, "costs", "the counted costs of calls, against the stored counts", rust::costs),
    step("upgrade", All, "upgrade", "a rolling upgrade from the previous release, and the way back", previous_release::upgrade),
    step("image", ByName, "image", "as root: the container image, as its user and with a read-only root", packages::image),
    step("pods", ByName, "pods", "as root: the Helm chart on real kubelets", packages::pods),
    step("tour", All, "tour", "the commands of the README and the pages in docs/", tour::take),
    step("docs", All, "docs", "rustdoc, warnings denied", lints::docs),
];

/// The list of steps, for the help.
pub(super) fn help() -> String {
    let line = |step: &Step| {
        let runs = match step.runs {
            Both => "short, all",
            Short => "short",
            All => "all",
            ByName => "by name",
        };
        format!("  {:<18}{runs:<12}{}\n", step.name, step.what)
    };
    format!(
        "Steps, and the runs that have them:\n{}",
        STEPS.iter().map(line).collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    #[test]
    fn the_workflow_runs_each_step_of_all_and_the_image_and_advisories() {
        let workflow = workspace::read(".github/workflows/test.yml").unwrap();
        let jobs = workflow
            .lines()
            .filter_map(|line| line.strip_prefix("          - "));
        let mut found: Vec<&str> = jobs.flat_map(|job| job.split(' ')).collect();
        let of_all = STEPS.iter().filter(|step| matches!(step.runs, Both | All));
        let mut steps: Vec<&str> = of_all
            .map(|step| step.name)
            .chain(["image", "advisories"])
            .collect();
        found.sort_unstable();
        steps.sort_unstable();
        assert_eq!(found, steps);
    }

    #[test]
    fn all_has_a_step_for_each_group_of_stories() {
        for group in stories::AREAS.iter().map(|(_, group, _)| group) {
            let name = format!("e2e-{group:?}").to_lowercase();
            assert!(
                STEPS.iter().any(|step| step.name == name && step.runs == All),
                "{name}"
            );
        }
    }
}
