//! Opens the data keys of a restored state with the root key, or replaces them if it is lost.

mod lost;

use std::sync::Arc;

use holdfast_backup::{BackupError, LaterErasures, RefusalKind};
use holdfast_consensus::AmendableState;
use holdfast_keys::{DataKey, Keyring, ReceiptKey, RootKeyError, RootKeys};
use holdfast_storage::engine::View;
use holdfast_storage::schema::keys::{self, Keys, WrappedKey};

use self::lost::{NewKeys, give_up_secrets, irreversible_merges};
use crate::options::{RestoreHost, RestoreOptions};

const ROOT_KEY_HINT: &str = "name the old cluster's root key in [root_key] or [previous_root_key]; if it is lost for good, \
                      restore with a new root key and --give-up-secrets --reason TEXT, which keeps the accounts";

/// Unwraps the data keys with the root keys, as a node would. During a rotation, the proposed keys
/// include the present ones.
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
            .map_err(|second| if second.may_be_transient() { second } else { first }),
        opened => opened,
    }
}

/// A refusal for a root key error. It is retryable if that error is transient.
fn root_key_refusal(what: &str, error: &RootKeyError, advice: &str) -> BackupError {
    let obstacle = if error.may_be_transient() {
        RefusalKind::Outage
    } else {
        RefusalKind::Input
    };
    obstacle.because(format!("{what}: {error}"), advice)
}

/// The data keys that a restore will use. Opening them changes nothing in the restored state.
#[derive(Default)]
pub(crate) struct DataKeys {
    /// The keys with which later changes are re-applied.
    pub(crate) ring: Arc<Keyring>,
    /// The keys that replace the lost ones, and the new data key in plaintext.
    new: Option<(NewKeys, DataKey)>,
    /// Why the keys could not be opened. The node can still get its root key later.
    closed: Option<String>,
}

impl DataKeys {
    /// Opens the keys of a state, or makes new ones if the operator gives them up.
    pub(crate) async fn open(
        view: &dyn View,
        options: &RestoreOptions,
        is_needed: bool,
    ) -> Result<Self, BackupError> {
        let stored = keys::read(view)?.value;
        if options.root.gives_up_secrets {
            return DataKeys::replace_lost_keys(&stored, options).await;
        }
        let why = match &options.root.keys {
            _ if stored.keys.is_empty() => return Ok(DataKeys::default()),
            Some(root) => match open_keys(root, &stored).await {
                Ok(ring) => {
                    return Ok(DataKeys {
                        ring: ring.into(),
                        ..DataKeys::default()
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
                "the secrets of the state cannot be opened, so later erasures cannot be re-applied: {why}"
            );
            return Err(RefusalKind::Input.because(why, ROOT_KEY_HINT));
        }
        Ok(DataKeys {
            closed: Some(why),
            ..DataKeys::default()
        })
    }

    /// Creates new keys to replace lost ones. Fails if the state's keys may still be recoverable.
    async fn replace_lost_keys(stored: &Keys, options: &RestoreOptions) -> Result<Self, BackupError> {
        let root = options.root.keys.as_ref().ok_or_else(|| {
            RefusalKind::Input.because(
                "--give-up-secrets needs [root_key] in the configuration",
                "name the old root key if you have it, or make one with `holdfast key create`",
            )
        })?;
        match open_keys(root, stored).await {
            Ok(_) => {
                let why = "--give-up-secrets: the secrets of this state can be read, so they are not lost";
                return Err(RefusalKind::Input.because(why, "run the command again without this option"));
            }
            Err(error) if error.may_be_transient() => {
                return Err(root_key_refusal(
                    "--give-up-secrets: this may only be an outage",
                    &error,
                    "",
                ));
            }
            // Wrapping the new keys proves that the current root key is usable. Nothing proves that
            // for the previous root key, so its error may be only a configuration mistake.
            Err(error) if options.root.has_previous => {
                let what = "--give-up-secrets: [previous_root_key] may only need a new token or path";
                return Err(root_key_refusal(
                    what,
                    &error,
                    "fix that section, or remove it if its key is lost",
                ));
            }
            Err(_) => {}
        }
        let receipt_key = ReceiptKey::new(&options.new_cluster_id(), DataKey::random());
        let data_key = DataKey::random();
        let wrapped = root.wrap(&[receipt_key.seed().clone(), data_key.clone()]).await;
        let wrapped = wrapped.map_err(|error| root_key_refusal("--give-up-secrets", &error, ""))?;
        Ok(DataKeys {
            new: Some((NewKeys { receipt_key, wrapped }, data_key)),
            ..DataKeys::default()
        })
    }

    /// Deletes the encrypted secrets if this restore or the old cluster has declared their root key
    /// lost. Returns whether it did.
    pub(crate) async fn apply(
        &self,
        state: &mut AmendableState,
        later: &LaterErasures,
        options: &RestoreOptions,
        host: &mut dyn RestoreHost,
    ) -> Result<bool, BackupError> {
        if let Some(why) = &self.closed {
            host.note(format!(
                "warning: the new node cannot open its secrets yet: {why}. Until then it is not ready, so {ROOT_KEY_HINT}"
            ));
        }
        let new = self.new.as_ref().map(|(keys, _)| keys);
        if new.is_some() {
            for (merged, survivor) in irreversible_merges(&*state.view(), later)? {
                host.note(format!(
                    "warning: the merge of {merged} was undone later, which cannot be re-applied without the secrets; \
                     remove its identifiers and attributes from the account {survivor}, above all if it was erased since"
                ));
            }
        }
        let given_up = give_up_secrets(state, new, &options.actor, host.now()).await?;
        if let Some(((_, key), id)) = self.new.as_ref().zip(keys::read(&*state.view())?.value.current()) {
            self.ring.insert(id, key.clone());
        }
        Ok(given_up)
    }
}
