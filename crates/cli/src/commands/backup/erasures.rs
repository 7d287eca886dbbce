//! What `restore`, `verify` and `recover` do about the erasures that came after their state.

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::Args;
use holdfast_backup::{BackupError, Erasing, Keys, Later, Ledger, Lineage, Place, Repeated, time_text};
use holdfast_consensus::Amending;
use holdfast_keys::Keyring;
use holdfast_node::{Config, SystemClock};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::keys::{self, WrappedKey};
use holdfast_storage::schema::ledger;
use holdfast_types::{Actor, Clock, Millis, counted};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{failed, patience};
use crate::terminal::args::not_empty;
use crate::terminal::exit::{Exit, Failure};

/// Options about later erasures.
#[derive(Debug, Args)]
#[command(next_help_heading = "Erasures")]
pub(crate) struct Erasures {
    /// Another folder or bucket with ledgers of erasures. May be repeated.
    #[arg(long, value_name = "PLACE", value_parser = not_empty)]
    ledger: Vec<String>,
    /// Also repeat the erasures of this cluster, which was restored from the same one and has taken
    /// its place. May be repeated.
    #[arg(long, value_name = "CLUSTER")]
    erasures_of: Vec<Uuid>,
    /// Do not repeat those of this cluster, for example because it was a test. May be repeated.
    #[arg(long, value_name = "CLUSTER")]
    not_erasures_of: Vec<Uuid>,
    /// Bring back an account or a realm that was purged by mistake: ID for the default realm,
    /// realms/REALM/accounts/ID or realms/REALM. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = not_empty, requires = "reason")]
    spare: Vec<String>,
    /// Go on although a ledger has gaps. The people whose entries are missing come back.
    #[arg(long, requires = "reason")]
    accept_missing_erasures: bool,
    /// Why, for the audit log of the new cluster. Required with the two options before.
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    reason: Option<String>,
    /// Opaque id of the person who has decided that.
    #[arg(long, value_name = "ID")]
    actor: Option<String>,
}

fn unreadable(error: EngineError) -> Failure {
    Failure::new(Exit::Internal, error.to_string())
}

/// Reads what came after the state in this view, without judging it.
pub(super) async fn later(
    places: &[Place],
    lineage: &Lineage,
    view: &dyn View,
    keys: &Keys,
) -> Result<Later, Failure> {
    let last = ledger::last(view).map_err(unreadable)?;
    Later::read(places, lineage, last, keys).await.map_err(failed)
}

/// A gap before the state in this view does not harm it, but the restore of an earlier one.
pub(super) async fn warn_of_earlier_gap(
    place: &Place,
    cluster_id: &str,
    view: &dyn View,
) -> Result<(), Failure> {
    let stages = ledger::stages(view).map_err(unreadable)?.value;
    if let Some(number) = Ledger::new(place, cluster_id)
        .first_missing(&stages)
        .await
        .map_err(failed)?
    {
        note!(
            "warning: the ledger of erasures in this place lacks entry {number}, which restores of earlier moments need"
        );
    }
    Ok(())
}

/// The erasures to repeat. Nothing has changed yet.
pub(crate) struct Planned {
    cluster_id: String,
    later: Later,
    spared: BTreeSet<String>,
    actor: Actor,
    ring: Arc<Keyring>,
}

impl Erasures {
    /// Reads the ledgers in `first` and in the other places, and refuses if in doubt. `view` has
    /// the state of the cluster `cluster_id`, and `config` is that of the new node.
    pub(crate) async fn plan(
        &self,
        first: Option<Place>,
        cluster_id: &str,
        view: &dyn View,
        keys: &Keys,
        config: &Config,
    ) -> Result<Planned, Failure> {
        let mut places = Vec::from_iter(first);
        for name in &self.ledger {
            places.push(Place::open(name).map_err(failed)?.with_patience(patience()));
        }
        let decided =
            |ids: &[Uuid], counts: bool| ids.iter().map(|id| (id.to_string(), counts)).collect::<Vec<_>>();
        let lineage = Lineage {
            cluster_id: cluster_id.to_owned(),
            descendants: [
                decided(&self.not_erasures_of, false),
                decided(&self.erasures_of, true),
            ]
            .concat()
            .into_iter()
            .collect(),
        };
        let later = later(&places, &lineage, view, keys).await?;
        if let Some(other) = later.undecided.first() {
            let why = format!("cluster {other} was restored from this one, and has erased people since");
            return Err(Failure::new(Exit::Conflict, why).hint(format!(
                "add --erasures-of {other} if it has taken this one's place, or --not-erasures-of {other} if it was a test"
            )));
        }
        if !later.gaps.is_empty() && !self.accept_missing_erasures {
            return Err(failed(BackupError::LedgerGap(later.gaps.join("; "))).hint(
                "add --ledger PLACE or --key-file FILE if the entries are elsewhere or have another key; if they are \
                 lost, add --accept-missing-erasures --reason TEXT",
            ));
        }
        let full_name = |name: &String| {
            if name.starts_with("realms/") {
                name.clone()
            } else {
                format!("realms/default/accounts/{name}")
            }
        };
        let planned = Planned {
            cluster_id: lineage.cluster_id,
            ring: open_keys(view, config, !later.entries.is_empty()).await?,
            later,
            spared: self.spare.iter().map(full_name).collect(),
            actor: Actor {
                actor: self.actor.clone().unwrap_or_default(),
                reason: self.reason.clone().unwrap_or_default(),
                ..Actor::default()
            },
        };
        match planned
            .erasing()
            .unknown_spared(view)
            .map_err(unreadable)?
            .first()
        {
            Some(name) => Err(Failure::usage(format!(
                "--spare: the ledger has no purge of {name} after the restored moment; choose a moment before the purge, and name the survivor of a merge"
            ))),
            None => Ok(planned),
        }
    }
}

/// Opens the keys of the state. If that fails and they are not `needed` here, the node can still
/// get its root key later.
async fn open_keys(view: &dyn View, config: &Config, needed: bool) -> Result<Arc<Keyring>, Failure> {
    let (stored, ring) = (
        keys::read(view).map_err(unreadable)?.value.keys,
        Keyring::default(),
    );
    let Some(newest) = stored.last() else {
        return Ok(ring.into());
    };
    let wrapped: Vec<_> = stored.iter().map(WrappedKey::to_wrapped).collect();
    let opened = match config.root_keys() {
        Some(root) => root.unwrap(&wrapped).await.map_err(|error| error.to_string()),
        None => Err(format!(
            "the configuration has no [root_key], and the state needs {}",
            newest.root_key
        )),
    };
    match opened {
        Ok(opened) => stored
            .iter()
            .zip(opened)
            .for_each(|(key, opened)| ring.insert(key.key_id(), opened)),
        Err(why) if needed => {
            let failure = Failure::usage(format!(
                "the secrets of the state cannot be opened, so later erasures cannot be repeated: {why}"
            ));
            return Err(failure.hint("name the old cluster's root key in [root_key] or [previous_root_key], and run the command again"));
        }
        Err(why) => note!("warning: the new node cannot open its secrets yet: {why}"),
    }
    Ok(ring.into())
}

impl Planned {
    fn erasing(&self) -> Erasing<'_> {
        Erasing {
            cluster_id: &self.cluster_id,
            later: &self.later,
            spared: &self.spared,
            actor: &self.actor,
            ring: &self.ring,
            now: SystemClock.now(),
        }
    }

    /// Repeats the erasures. Returns the report, as JSON and as a line.
    pub(crate) async fn apply(self, state: &mut Amending) -> Result<(Value, String), Failure> {
        let then = state.state().stamp.millis();
        let Repeated {
            accounts,
            realms,
            keys,
        } = self.erasing().apply(state).await.map_err(failed)?;
        let known_until = time_text(
            self.later
                .known_until
                .map_or(then, |until: Millis| until.max(then)),
        );
        if self.later.known_until.is_none() {
            note!(
                "warning: no ledger of erasures was found, so accounts and purpose keys that were erased after {known_until} are back; see --ledger"
            );
        }
        let document = json!({
            "known_until": known_until,
            "has_ledger": self.later.known_until.is_some(),
            "purged_accounts": accounts,
            "purged_realms": realms,
            "destroyed_keys": keys,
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
                "erasures are known until {known_until}{missing}; erased again: {}",
                parts.join(", ")
            ),
        ))
    }
}
