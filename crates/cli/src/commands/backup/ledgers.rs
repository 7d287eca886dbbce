//! Which ledgers of erasures `restore`, `verify` and `recover` read, and what to do about a doubt.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_backup::{Doubt, Place};
use uuid::Uuid;

use super::open_place;
use crate::terminal::args::not_empty;
use crate::terminal::exit::{Exit, Failure};

/// Options that choose ledgers.
#[derive(Debug, Args)]
#[command(next_help_heading = "Erasures")]
pub(super) struct Ledgers {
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

impl Ledgers {
    /// The places of the options.
    pub(super) fn places(&self) -> Result<Vec<Place>, Failure> {
        self.ledger.iter().map(|name| open_place(name)).collect()
    }

    /// For related clusters: whether their erasures count.
    pub(super) fn relatives(&self) -> Result<BTreeMap<String, bool>, Failure> {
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

/// What the operator can do.
pub(super) fn advice(doubt: &Doubt) -> String {
    match doubt {
        Doubt::Unrelated(_) => "check the id, and add --ledger PLACE if its ledger is elsewhere".into(),
        Doubt::Unencrypted => "if you trust it, add --allow-unencrypted; a cluster without [backup] encrypts its ledger \
                               once it has erasure.ledger_key_file"
            .into(),
        Doubt::Gaps(_) => "add --ledger PLACE or --key-file FILE if the entries are elsewhere or have another key; a \
                           cluster that still runs writes lost ones again; --not-erasures-of CLUSTER leaves out a test \
                           or a cluster with other people; if they are lost for good, restore with \
                           --accept-missing-erasures --reason TEXT"
            .into(),
        Doubt::Undecided(other) => {
            format!("add --erasures-of {other} if it has served people, or --not-erasures-of {other} if it was a test")
        }
    }
}

pub(super) fn refusal(doubt: &Doubt) -> Failure {
    let exit = match doubt {
        Doubt::Unrelated(_) => Exit::Usage,
        Doubt::Unencrypted | Doubt::Gaps(_) | Doubt::Undecided(_) => Exit::Conflict,
    };
    Failure::new(exit, doubt.to_string()).hint(advice(doubt))
}
