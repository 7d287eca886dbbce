//! The options that choose which erasure ledgers `restore`, `verify` and `recover` read, and the
//! hints for ledger errors.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_backup::{LedgerProblem, Place};
use uuid::Uuid;

use super::open_backup_location;
use crate::terminal::args::not_empty;
use crate::terminal::exit::{Exit, Failure};

/// Options that choose ledgers.
#[derive(Debug, Args)]
#[command(next_help_heading = "Erasures")]
pub(super) struct LedgerArgs {
    /// Another backup location with ledgers of erasures. May be repeated.
    #[arg(long, value_name = "PLACE", value_parser = not_empty)]
    ledger: Vec<String>,
    /// Also re-apply the erasures of this cluster, which is related by a restore and has served
    /// real users. May be repeated.
    #[arg(long, value_name = "CLUSTER")]
    erasures_of: Vec<Uuid>,
    /// Do not re-apply the erasures of this cluster, for example because it was a test. May be
    /// repeated.
    #[arg(long, value_name = "CLUSTER")]
    not_erasures_of: Vec<Uuid>,
}

impl LedgerArgs {
    /// Opens the backup locations named by `--ledger`.
    pub(super) fn ledger_locations(&self) -> Result<Vec<Place>, Failure> {
        self.ledger
            .iter()
            .map(|name| open_backup_location(name))
            .collect()
    }

    /// For each cluster named by the options, whether its erasures are re-applied.
    pub(super) fn reapply_erasures_by_cluster(&self) -> Result<BTreeMap<String, bool>, Failure> {
        if let Some(both) = self
            .erasures_of
            .iter()
            .find(|id| self.not_erasures_of.contains(id))
        {
            return Err(Failure::usage(format!(
                "--erasures-of and --not-erasures-of both name {both}"
            )));
        }
        let named = self.erasures_of.iter().chain(&self.not_erasures_of);
        Ok(named
            .map(|id| (id.to_string(), self.erasures_of.contains(id)))
            .collect())
    }
}

/// The hint that tells the operator how to resolve an error in the erasure ledgers.
pub(super) fn ledger_problem_hint(problem: &LedgerProblem) -> String {
    match problem {
        LedgerProblem::Unrelated(_) => "check the id, and add --ledger PLACE if its ledger is elsewhere".into(),
        LedgerProblem::Unencrypted => "if you trust it, add --allow-unencrypted; a cluster without [backup] encrypts its ledger \
                               once it has erasure.ledger_key_file"
            .into(),
        LedgerProblem::Gaps(_) => "add --ledger PLACE or --key-file FILE if the entries are elsewhere or have another key; a \
                           cluster that still runs writes lost ones again; --not-erasures-of CLUSTER leaves out a test \
                           or a cluster with other people; if they are lost for good, restore with \
                           --accept-missing-erasures --reason TEXT"
            .into(),
        LedgerProblem::Undecided(other) => {
            format!("add --erasures-of {other} if it has served real users, or --not-erasures-of {other} if it was a test")
        }
    }
}

pub(super) fn ledger_problem_failure(problem: &LedgerProblem) -> Failure {
    let exit = match problem {
        LedgerProblem::Unrelated(_) => Exit::Usage,
        LedgerProblem::Unencrypted | LedgerProblem::Gaps(_) | LedgerProblem::Undecided(_) => Exit::Conflict,
    };
    Failure::new(exit, problem.to_string()).hint(ledger_problem_hint(problem))
}
