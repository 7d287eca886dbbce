//! What `restore`, `recover` and `verify` do about the root key of a state.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use holdfast_backup::{Later, NewKeys, give_up_secrets, merges_that_stay};
use holdfast_consensus::Amending;
use holdfast_keys::{DataKey, Keyring, ReceiptKey, RootKeyError, RootKeySource, RootKeys};
use holdfast_node::{Config, SystemClock};
use holdfast_storage::engine::View;
use holdfast_storage::schema::keys::{self, Keys, WrappedKey};
use holdfast_types::{Actor, Clock};
use serde_json::{Value, json};

use super::erasures::unreadable;
use super::failed;
use crate::serve::settings;
use crate::terminal::exit::{Exit, Failure};

const IF_LOST: &str = "if it is lost for good, restore with a new root key and --give-up-secrets --reason TEXT, which keeps the accounts";

fn stored_keys(view: &dyn View) -> Result<Keys, Failure> {
    Ok(keys::read(view).map_err(unreadable)?.value)
}

/// Opens the keys as a node would. During a rotation, the proposed keys include the present ones.
async fn open(root: &RootKeys, stored: &Keys) -> Result<Keyring, RootKeyError> {
    let ring_of = async |keys: &[WrappedKey]| {
        let wrapped: Vec<_> = keys.iter().map(WrappedKey::to_wrapped).collect();
        let ring = Keyring::default();
        for (key, opened) in keys.iter().zip(root.unwrap(&wrapped).await?) {
            ring.insert(key.key_id(), opened);
        }
        Ok::<_, RootKeyError>(ring)
    };
    match ring_of(&stored.keys).await {
        Err(first) if !stored.proposed.is_empty() => ring_of(&stored.proposed)
            .await
            .map_err(|second| if second.may_pass() { second } else { first }),
        opened => opened,
    }
}

/// The exit code says whether another attempt may help.
fn refusal(what: &str, error: &RootKeyError) -> Failure {
    match error.may_pass() {
        true => Failure::new(Exit::Unavailable, format!("{what}: {error}")),
        false => Failure::usage(format!("{what}: {error}")),
    }
}

/// What a restore will do about the secrets. Nothing has changed yet.
#[derive(Default)]
pub(super) struct Secrets {
    /// The keys with which later erasures are repeated.
    pub(super) ring: Arc<Keyring>,
    /// What replaces the lost keys, and the new data key in the clear.
    new: Option<(NewKeys, DataKey)>,
}

impl Secrets {
    /// Opens the keys of the state. If that fails and they are not `needed` here, the node can
    /// still get its root key later.
    pub(super) async fn keep(view: &dyn View, config: &Config, needed: bool) -> Result<Self, Failure> {
        let stored = stored_keys(view)?;
        let why = match config.root_keys() {
            _ if stored.keys.is_empty() => return Ok(Secrets::default()),
            Some(root) => match open(&root, &stored).await {
                Ok(ring) => {
                    return Ok(Secrets {
                        ring: ring.into(),
                        new: None,
                    });
                }
                Err(error) => error.to_string(),
            },
            None => format!(
                "the configuration has no [root_key], and the state needs {}",
                stored.root_key()
            ),
        };
        let advice =
            format!("name the old cluster's root key in [root_key] or [previous_root_key]; {IF_LOST}");
        if needed {
            let why = format!(
                "the secrets of the state cannot be opened, so later erasures cannot be repeated: {why}"
            );
            return Err(Failure::usage(why).hint(advice));
        }
        note!(
            "warning: the new node cannot open its secrets yet: {why}. Until then it is not ready, so {advice}"
        );
        Ok(Secrets::default())
    }

    /// Makes new keys, unless those of the state may still be opened.
    pub(super) async fn give_up(view: &dyn View, config: &Config, later: &Later) -> Result<Self, Failure> {
        let root = config.root_keys().ok_or_else(|| {
            Failure::usage("--give-up-secrets needs [root_key] in the configuration")
                .hint("name the old root key if you have it, or make one with `holdfast key create`")
        })?;
        match open(&root, &stored_keys(view)?).await {
            Ok(_) => {
                let why = "--give-up-secrets: the secrets of this state can be read, so they are not lost";
                return Err(Failure::usage(why).hint("run the command again without this option"));
            }
            Err(error) if error.may_pass() => {
                return Err(refusal("--give-up-secrets: this may only be an outage", &error));
            }
            // Wrapping proves that the current source works. Nothing does so for the previous one.
            Err(error) if config.previous_root_key.is_some() => {
                let what = "--give-up-secrets: [previous_root_key] may only need a new token or path";
                return Err(refusal(what, &error).hint("mend that section, or remove it if its key is lost"));
            }
            Err(_) => {}
        }
        for (merged, survivor) in merges_that_stay(view, later).map_err(unreadable)? {
            note!(
                "warning: the merge of {merged} was undone later, which cannot be repeated without the secrets; remove its \
                 identifiers and attributes from the account {survivor}, above all if it was erased since"
            );
        }
        let receipt_key = ReceiptKey::new(&config.cluster.id.to_string(), DataKey::random());
        let data_key = DataKey::random();
        let wrapped = root.wrap(&[receipt_key.seed().clone(), data_key.clone()]).await;
        let wrapped = wrapped.map_err(|error| refusal("--give-up-secrets", &error))?;
        Ok(Secrets {
            ring: Arc::default(),
            new: Some((NewKeys { receipt_key, wrapped }, data_key)),
        })
    }

    /// Gives the secrets up if that was decided, now or in the old cluster. Returns whether it did.
    pub(super) async fn apply(&self, state: &mut Amending, actor: &Actor) -> Result<bool, Failure> {
        let new = self.new.as_ref().map(|(keys, _)| keys);
        let given_up = give_up_secrets(state, new, actor, SystemClock.now())
            .await
            .map_err(failed)?;
        if let Some(((_, key), id)) = self.new.as_ref().zip(stored_keys(&*state.view())?.current()) {
            self.ring.insert(id, key.clone());
        }
        if given_up {
            note!(
                "all credentials, codes, items and consents were given up; accounts that had credentials or items have \
                 the restriction secrets_lost"
            );
        }
        Ok(given_up)
    }
}

/// The root key that `verify` tries.
#[derive(Debug, Args)]
pub(crate) struct RootKeyTrial {
    /// Fail unless the root key in this file opens the secrets.
    #[arg(long, value_name = "FILE", conflicts_with = "root_key_of")]
    pub(crate) root_key_file: Option<PathBuf>,
    /// The same for the root keys that this configuration of a node names.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) root_key_of: Option<PathBuf>,
}

impl RootKeyTrial {
    /// The root keys to try, if any.
    pub(crate) fn root_keys(&self) -> Result<Option<RootKeys>, Failure> {
        if let Some(path) = &self.root_key_of {
            let none = || Failure::usage(format!("--root-key-of: {} has no [root_key]", path.display()));
            return settings::configuration(path)?
                .root_keys()
                .ok_or_else(none)
                .map(Some);
        }
        let source = RootKeySource {
            file: self.root_key_file.clone(),
            ..RootKeySource::default()
        };
        Ok(source.file.is_some().then(|| RootKeys::new(source, None)))
    }
}

/// Says which root key a state needs, as JSON and as a further line. Fails if `root` lacks it.
pub(super) async fn verify(view: &dyn View, root: Option<&RootKeys>) -> Result<(Value, String), Failure> {
    let stored = stored_keys(view)?;
    let name = stored.root_key();
    let result = match root {
        _ if stored.keys.is_empty() => return Ok((Value::Null, String::new())),
        Some(root) => {
            let what = "the rows are whole, but their secrets cannot be opened";
            open(root, &stored)
                .await
                .map_err(|error| refusal(what, &error).hint(IF_LOST))?;
            "which opens them"
        }
        None => "which was not tried; add --root-key-file FILE or --root-key-of CONFIG",
    };
    let line = format!("\nits secrets need the root key \"{name}\", {result}");
    Ok((json!({ "name": name, "tried": root.is_some() }), line))
}
