//! Opens the data keys of a restored state with the root key, or replaces them if it is lost.

mod lost;

use std::sync::Arc;

use holdfast_backup::{BackupError, Later, Obstacle};
use holdfast_consensus::Amending;
use holdfast_keys::{DataKey, Keyring, ReceiptKey, RootKeyError, RootKeys};
use holdfast_storage::engine::View;
use holdfast_storage::schema::keys::{self, Keys, WrappedKey};

use self::lost::{NewKeys, give_up_secrets, irreversible_merges};
use crate::options::{Order, Surroundings};

const ADVICE: &str = "name the old cluster's root key in [root_key] or [previous_root_key]; if it is lost for good, \
                      restore with a new root key and --give-up-secrets --reason TEXT, which keeps the accounts";

/// Opens the keys as a node would. During a rotation, the proposed keys include the present ones.
///
/// # Errors
/// If the root keys do not fit, or cannot be reached.
pub async fn open_keys(root: &RootKeys, stored: &Keys) -> Result<Keyring, RootKeyError> {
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

/// A refusal that is retryable if the error of the root key is.
fn refusal(what: &str, error: &RootKeyError, advice: &str) -> BackupError {
    let obstacle = if error.may_pass() {
        Obstacle::Outage
    } else {
        Obstacle::Input
    };
    obstacle.because(format!("{what}: {error}"), advice)
}

/// The data keys that a restore will use. Making this value changes nothing in the state.
#[derive(Default)]
pub(crate) struct Secrets {
    /// The keys with which later changes are re-applied.
    pub(crate) ring: Arc<Keyring>,
    /// The keys that replace the lost ones, and the new data key in plaintext.
    new: Option<(NewKeys, DataKey)>,
    /// Why the keys could not be opened. The node can still get its root key later.
    closed: Option<String>,
}

impl Secrets {
    /// Opens the keys of a state, or makes new ones if the operator gives them up.
    pub(crate) async fn of(view: &dyn View, order: &Order, is_needed: bool) -> Result<Self, BackupError> {
        let stored = keys::read(view)?.value;
        if order.root.gives_up_secrets {
            return Secrets::give_up(&stored, order).await;
        }
        let why = match &order.root.keys {
            _ if stored.keys.is_empty() => return Ok(Secrets::default()),
            Some(root) => match open_keys(root, &stored).await {
                Ok(ring) => {
                    return Ok(Secrets {
                        ring: ring.into(),
                        ..Secrets::default()
                    });
                }
                Err(error) => error.to_string(),
            },
            None => format!(
                "the configuration has no [root_key], and the state needs {}",
                stored.root_key()
            ),
        };
        if is_needed {
            let why = format!(
                "the secrets of the state cannot be opened, so later erasures cannot be repeated: {why}"
            );
            return Err(Obstacle::Input.because(why, ADVICE));
        }
        Ok(Secrets {
            closed: Some(why),
            ..Secrets::default()
        })
    }

    /// Makes new keys, unless those of the state may still be opened.
    async fn give_up(stored: &Keys, order: &Order) -> Result<Self, BackupError> {
        let root = order.root.keys.as_ref().ok_or_else(|| {
            Obstacle::Input.because(
                "--give-up-secrets needs [root_key] in the configuration",
                "name the old root key if you have it, or make one with `holdfast key create`",
            )
        })?;
        match open_keys(root, stored).await {
            Ok(_) => {
                let why = "--give-up-secrets: the secrets of this state can be read, so they are not lost";
                return Err(Obstacle::Input.because(why, "run the command again without this option"));
            }
            Err(error) if error.may_pass() => {
                return Err(refusal(
                    "--give-up-secrets: this may only be an outage",
                    &error,
                    "",
                ));
            }
            // Wrapping the new keys tests the current root key. No such test exists for the
            // previous one.
            Err(error) if order.root.has_previous => {
                let what = "--give-up-secrets: [previous_root_key] may only need a new token or path";
                return Err(refusal(
                    what,
                    &error,
                    "mend that section, or remove it if its key is lost",
                ));
            }
            Err(_) => {}
        }
        let receipt_key = ReceiptKey::new(&order.new_id(), DataKey::random());
        let data_key = DataKey::random();
        let wrapped = root.wrap(&[receipt_key.seed().clone(), data_key.clone()]).await;
        let wrapped = wrapped.map_err(|error| refusal("--give-up-secrets", &error, ""))?;
        Ok(Secrets {
            new: Some((NewKeys { receipt_key, wrapped }, data_key)),
            ..Secrets::default()
        })
    }

    /// Deletes the secrets if this restore or the old cluster has given them up. Returns whether it
    /// did.
    pub(crate) async fn apply(
        &self,
        state: &mut Amending,
        later: &Later,
        order: &Order,
        surroundings: &mut dyn Surroundings,
    ) -> Result<bool, BackupError> {
        if let Some(why) = &self.closed {
            surroundings.note(format!(
                "warning: the new node cannot open its secrets yet: {why}. Until then it is not ready, so {ADVICE}"
            ));
        }
        let new = self.new.as_ref().map(|(keys, _)| keys);
        if new.is_some() {
            for (merged, survivor) in irreversible_merges(&*state.view(), later)? {
                surroundings.note(format!(
                    "warning: the merge of {merged} was undone later, which cannot be repeated without the secrets; \
                     remove its identifiers and attributes from the account {survivor}, above all if it was erased since"
                ));
            }
        }
        let given_up = give_up_secrets(state, new, &order.actor, surroundings.now()).await?;
        if let Some(((_, key), id)) = self.new.as_ref().zip(keys::read(&*state.view())?.value.current()) {
            self.ring.insert(id, key.clone());
        }
        Ok(given_up)
    }
}
