//! What `restore` and `recover` do about the erasures that came after their state.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_backup::{Erasing, Keys, Later, Place, Repeated, time_text};
use holdfast_consensus::Amending;
use holdfast_formats::text;
use holdfast_node::{Config, SystemClock};
use holdfast_storage::engine::{EngineError, View};
use holdfast_types::{Actor, Clock, Erasure, Feature, Millis, counted};
use serde_json::{Value, json};

use super::ledgers::{Ledgers, refusal};
use super::left_out::Archives;
use super::secrets::Secrets;
use super::{failed, patience, read_key};
use crate::terminal::args::{duration_with_unit, not_empty};
use crate::terminal::exit::{Exit, Failure};

/// Options about later erasures.
#[derive(Debug, Args)]
#[command(next_help_heading = "Erasures")]
pub(crate) struct Erasures {
    #[command(flatten)]
    ledgers: Ledgers,
    /// Keep an account or a realm that was deleted or purged by mistake: ID for the default realm,
    /// realms/REALM/accounts/ID or realms/REALM. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = not_empty, requires = "reason")]
    spare: Vec<String>,
    /// The same for the first word of each line in this file. `backup verify --list-erased` writes
    /// such lines.
    #[arg(long, value_name = "FILE", requires = "reason")]
    spare_file: Option<PathBuf>,
    /// Give yourself this long to look, such as 7d, and at most 30d. Until then no grace period
    /// that has begun ends, and no rule for retention applies.
    #[arg(long, value_name = "TIME", value_parser = pause, requires = "reason")]
    pause_purges: Option<Duration>,
    /// Go on although a ledger is missing or has gaps. The people in the lost entries come back.
    #[arg(long, requires = "reason")]
    accept_missing_erasures: bool,
    /// The root key is lost for good: keep the accounts, but no credentials, codes, items and
    /// consents. Accounts that had credentials or items get the restriction `secrets_lost`.
    #[arg(long, requires = "reason")]
    give_up_secrets: bool,
    /// Why, for the audit log of the new cluster. Required with the five options before.
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    reason: Option<String>,
    /// Opaque id of the person who has decided that.
    #[arg(long, value_name = "ID")]
    actor: Option<String>,
}

pub(super) fn unreadable(error: EngineError) -> Failure {
    Failure::new(Exit::Internal, error.to_string())
}

/// A pause delays erasures that people have asked for, so a typing error must not make it endless.
fn pause(text: &str) -> Result<Duration, String> {
    let length = duration_with_unit(text)?;
    let is_allowed = (1..=30 * 86_400).contains(&length.as_secs());
    is_allowed
        .then_some(length)
        .ok_or_else(|| "must be from 1s to 30d".to_owned())
}

/// The erasures to repeat. Nothing has changed yet.
pub(crate) struct Planned {
    /// The archived log is looked for where the ledgers are.
    pub(crate) archives: Archives,
    later: Later,
    spared: BTreeSet<String>,
    pause_ms: u64,
    actor: Actor,
    secrets: Secrets,
}

impl Erasures {
    /// The full names of what is spared.
    fn spared(&self) -> Result<BTreeSet<String>, Failure> {
        let mut names = self.spare.clone();
        if let Some(file) = &self.spare_file {
            let lines = text::read(file)?;
            names.extend(
                lines
                    .lines()
                    .filter_map(|line| line.split_whitespace().next())
                    .map(String::from),
            );
            if names.len() == self.spare.len() {
                return Err(Failure::usage(format!(
                    "--spare-file: {} has no name",
                    file.display()
                )));
            }
        }
        let full_name = |name: String| match name.starts_with("realms/") {
            true => name,
            false => format!("realms/default/accounts/{name}"),
        };
        Ok(names.into_iter().map(full_name).collect())
    }

    /// Reads the ledgers in the place of the backup, in that of the new node's `config` and in
    /// those of the options, and refuses if in doubt. `view` has the state of the cluster
    /// `cluster_id`.
    pub(crate) async fn plan(
        &self,
        of_backup: Option<Place>,
        cluster_id: &str,
        view: &Arc<dyn View>,
        keys: &Keys,
        config: &Config,
    ) -> Result<Planned, Failure> {
        let (mut places, mut keys) = (Vec::from_iter(of_backup), keys.clone());
        match config.ledger_place().map(Place::open) {
            Some(Ok(place)) => places.push(place.with_patience(patience())),
            Some(Err(error)) if places.is_empty() => return Err(failed(error)),
            // The folder may be meant only for the new cluster. If a ledger is missed, that is a
            // gap.
            Some(Err(error)) => {
                note!("warning: no ledger was read from the place in the configuration: {error}")
            }
            None => {}
        }
        // The backup may have been made with another key than the ledger.
        if let Some(file) = config.ledger_key_file().filter(|file| file.exists()) {
            let key = read_key(file)?;
            keys.keys.retain(|other| other.fingerprint() != key.fingerprint());
            keys.keys.push(key);
        }
        let places = self.ledgers.places(places)?;
        let later = self.ledgers.read(&places, cluster_id, &**view, &keys).await?;
        if let Some(doubt) = later.doubt(self.accept_missing_erasures) {
            return Err(refusal(&doubt));
        }
        let spared = self.spared()?;
        let has_changes = later
            .entries
            .iter()
            .any(|entry| entry.erasure != Erasure::Replaced)
            || !spared.is_empty()
            || self.pause_purges.is_some();
        let planned = Planned {
            archives: Archives {
                cluster_id: cluster_id.to_owned(),
                places,
                keys,
                ignored: self.ledgers.ignored(),
            },
            secrets: match self.give_up_secrets {
                true => Secrets::give_up(&**view, config, &later).await?,
                false => Secrets::keep(&**view, config, has_changes).await?,
            },
            later,
            spared,
            pause_ms: self.pause_purges.map_or(0, |length| length.as_millis() as u64),
            actor: Actor {
                actor: self.actor.clone().unwrap_or_default(),
                reason: self.reason.clone().unwrap_or_default(),
                ..Actor::default()
            },
        };
        let wrong = planned.erasing().wrongly_spared(view).map_err(unreadable)?;
        let lines: Vec<_> = wrong
            .iter()
            .map(|(name, why)| format!("--spare: {name} {why}"))
            .collect();
        match lines.is_empty() {
            true => Ok(planned),
            false => Err(Failure::usage(lines.join("\n"))),
        }
    }
}

impl Planned {
    fn erasing(&self) -> Erasing<'_> {
        Erasing {
            cluster_id: &self.archives.cluster_id,
            later: &self.later,
            spared: &self.spared,
            pause_ms: self.pause_ms,
            actor: &self.actor,
            ring: &self.secrets.ring,
            now: SystemClock.now(),
        }
    }

    /// Repeats the erasures. Returns the report, as JSON and as a line.
    pub(crate) async fn apply(self, state: &mut Amending) -> Result<(Value, String), Failure> {
        let then = state.state().stamp.millis();
        let is_of_earlier_release = !state.state().has(Feature::RequestsInLedger);
        let secrets_given_up = self.secrets.apply(state, &self.actor).await?;
        let erasing = self.erasing();
        let repeated = erasing.apply(state).await.map_err(failed)?;
        let Repeated {
            accounts,
            realms,
            keys,
            ..
        } = repeated;
        let paused_until = (self.pause_ms > 0).then(|| time_text(erasing.now.plus(self.pause_ms)));
        let known_until = time_text(
            self.later
                .known_until
                .map_or(then, |until: Millis| until.max(then)),
        );
        if self.later.known_until.is_none() {
            note!(
                "warning: no ledger of erasures was found, so accounts and purpose keys that were erased after {known_until} are back; see --ledger"
            );
        } else if is_of_earlier_release {
            note!(
                "warning: the ledger has requests for deletion, their undoing and legal holds only since the upgrade to 0.4.0 was final; earlier ones after the restored moment may be lost"
            );
        }
        let document = json!({
            "known_until": known_until,
            "has_ledger": self.later.known_until.is_some(),
            "purged_accounts": accounts,
            "purged_realms": realms,
            "destroyed_keys": keys,
            "repeated_deletions": repeated.deletions,
            "undone_deletions": repeated.undeletions,
            "undone_merges": repeated.separated,
            "accounts_with_changed_holds": repeated.holds,
            "unmerged": repeated.unmerged,
            "due_purges": repeated.due,
            "postponed_purges": repeated.postponed,
            "paused_until": paused_until,
            "secrets_given_up": secrets_given_up,
            "spared": self.spared,
            "missing": self.later.gaps,
        });
        let parts = [
            counted(accounts, "account", "accounts"),
            counted(realms, "realm", "realms"),
            counted(keys, "purpose key", "purpose keys"),
        ];
        let missing = if self.later.gaps.is_empty() {
            ""
        } else {
            ", apart from the missing ones"
        };
        Ok((
            document,
            format!(
                "erasures are known until {known_until}{missing}; erased again: {}{}",
                parts.join(", "),
                details(&repeated, paused_until)
            ),
        ))
    }
}

/// A further line of the report for each kind of change that was made.
fn details(repeated: &Repeated, paused_until: Option<String>) -> String {
    let counts = [
        ("requests for deletion repeated", repeated.deletions),
        ("deletions undone", repeated.undeletions),
        ("merges undone", repeated.separated),
        ("accounts whose legal holds have changed", repeated.holds),
        (
            "purges that are due when the node starts (see --pause-purges)",
            repeated.due,
        ),
        ("purges put off", repeated.postponed),
    ];
    let lines = counts.iter().filter(|(_, count)| *count > 0);
    let lines = lines.map(|(what, count)| format!("\n{what}: {count}"));
    let pause = paused_until.map(|until| format!("\npurges and retention are paused until {until}"));
    let unmerged = repeated.unmerged.iter().map(|(account, survivor)| {
        format!("\n{account} has the deletion or the holds of {survivor}, into which it was merged later")
    });
    lines.chain(unmerged).chain(pause).collect()
}
