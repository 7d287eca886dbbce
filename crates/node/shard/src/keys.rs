//! The data keys that this node has unwrapped with its root key.

use std::sync::Arc;

use holdfast_keys::{DataKey, Keyring, ReceiptKey, RootKeys};
use holdfast_node_base::config::Config;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::keys::{Keys, RECEIPT_KEY_ID, WrappedKey};
use holdfast_wire::status::Reason;
use parking_lot::Mutex;

/// The unwrapped data keys, and why any others could not be unwrapped.
pub struct UnwrappedKeys {
    /// The unwrapped data keys, by key ID.
    pub ring: Arc<Keyring>,
    root: Option<RootKeys>,
    cluster_id: String,
    /// The unwrapped seeds of the keys that sign erasure receipts. They are kept apart from `ring`,
    /// because a proposed key has the same ID as the current one.
    receipt_seeds: Mutex<Vec<DataKey>>,
    state: Mutex<KeyUnwrapStatus>,
}

/// This node's progress in unwrapping the newest keys.
#[derive(Debug, Clone, Default)]
pub struct KeyUnwrapStatus {
    /// The newest key generation that this node has fully unwrapped.
    pub generation: u64,
    /// Why the node cannot unwrap a newer generation of data keys.
    pub problem: Option<String>,
    /// Why the node could not unwrap its current keys again if it restarted.
    failed_check: Option<String>,
    /// A warning that the token for the key service expires soon.
    token_warning: Option<String>,
}

impl KeyUnwrapStatus {
    /// The most urgent error or warning about the encryption keys, for the operator.
    pub fn most_urgent_warning(self) -> Option<String> {
        self.problem.or(self.failed_check).or(self.token_warning)
    }
}

impl UnwrappedKeys {
    pub(crate) fn new(config: &Config) -> Self {
        UnwrappedKeys {
            ring: Arc::default(),
            root: config.root_keys(),
            cluster_id: config.cluster.id.to_string(),
            receipt_seeds: Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// The current progress in unwrapping keys.
    pub fn progress(&self) -> KeyUnwrapStatus {
        self.state.lock().clone()
    }

    /// The source of the root key, or why there is none.
    pub fn root(&self) -> Result<&RootKeys, String> {
        let none = "this node has no [root_key] in its configuration";
        self.root.as_ref().ok_or_else(|| none.to_owned())
    }

    /// Records why the root key cannot wrap (encrypt) the first data keys of a cluster.
    pub fn note_problem(&self, problem: Option<String>) {
        self.state.lock().problem = problem;
    }

    /// Records that the token for the key service expires soon.
    pub fn note_token_warning(&self, warning: Option<String>) {
        self.state.lock().token_warning = warning;
    }

    /// Checks that the root key can still unwrap the keys that this node holds in memory.
    pub async fn check(&self, stored: &Keys) {
        if stored.generation == 0 || stored.generation != self.progress().generation {
            return;
        }
        // Checking the proposed data keys is enough, because they include the current ones.
        let newest = if stored.proposed.is_empty() {
            &stored.keys
        } else {
            &stored.proposed
        };
        let failed = self.unwrap(newest).await.err();
        self.state.lock().failed_check = failed.map(|why| {
            format!(
                "do not restart this node, because it has the keys only in its memory: {why}. If the root key is \
                 lost, give all nodes a new one and run `holdfast key rotate --root-key-lost`"
            )
        });
    }

    /// Whether this node lacks a data key, so that it may be unable to decrypt some stored secrets.
    pub fn is_locked(&self, stored: &Keys) -> bool {
        stored
            .keys
            .iter()
            .any(|key| self.ring.get(key.key_id()).is_none())
    }

    /// Unwraps the stored data keys, unless their generation is already unwrapped. Proposed keys
    /// are always unwrapped, even if the keyring has them, to prove that this node could restart
    /// with them.
    pub async fn unwrap_stored(&self, stored: &Keys) {
        if stored.giving_up {
            let why =
                "the secrets of the lost root key are being deleted; this node opens the new keys afterwards";
            return self.note_problem(Some(why.to_owned()));
        }
        if stored.generation <= self.progress().generation {
            return;
        }
        let mut opened = Ok(());
        if stored.proposed.is_empty() || self.is_locked(stored) {
            opened = self.unwrap(&stored.keys).await;
        }
        if !stored.proposed.is_empty() {
            opened = self.unwrap(&stored.proposed).await;
        }
        let mut state = self.state.lock();
        match &opened {
            Ok(()) => (state.generation, state.failed_check) = (stored.generation, None),
            Err(why) if state.problem.as_ref() != Some(why) => {
                tracing::warn!(why, "this node cannot open the cluster's keys, and keeps trying")
            }
            Err(_) => {}
        }
        state.problem = opened.err();
    }

    /// Unwraps these data keys with the root key, and adds them to the keyring.
    pub async fn unwrap(&self, keys: &[WrappedKey]) -> Result<(), String> {
        let needed = keys.last().map_or("", |key| &key.root_key);
        let root = self
            .root()
            .map_err(|why| format!("{why}; it needs the root key {needed}"))?;
        let wrapped: Vec<_> = keys.iter().map(WrappedKey::to_wrapped).collect();
        let opened = root.unwrap(&wrapped).await.map_err(|error| error.to_string())?;
        let mut seeds = self.receipt_seeds.lock();
        for (stored, key) in keys.iter().zip(opened) {
            if stored.key_id() == RECEIPT_KEY_ID && !seeds.contains(&key) {
                seeds.push(key.clone());
            }
            self.ring.insert(stored.key_id(), key);
        }
        Ok(())
    }

    /// The unwrapped key with this ID. Fails if this node could not unwrap it.
    pub fn get(&self, stored: &Keys, key_id: u8) -> Result<DataKey, Failure> {
        if key_id == RECEIPT_KEY_ID {
            return Ok(self.stored_receipt_key(stored)?.seed().clone());
        }
        self.ring
            .get(key_id)
            .ok_or_else(|| missing_key_error(&EngineError::Locked { key_id }))
    }

    /// The key with which this cluster signs receipts.
    pub fn signer(&self, stored: &Keys) -> Result<ReceiptKey, Failure> {
        Ok(self
            .stored_receipt_key(stored)?
            .keep_or_derive_for_cluster(&self.cluster_id))
    }

    /// Whether the stored key for signing erasure receipts came from the cluster that this one was
    /// restored from.
    pub fn is_receipt_key_inherited(&self, stored: &Keys) -> bool {
        ReceiptKey::cluster_id_of_verifier_key(&stored.verifier_key)
            .is_some_and(|maker| maker != self.cluster_id)
    }

    /// A random receipt key for this cluster.
    pub fn new_receipt_key(&self) -> ReceiptKey {
        ReceiptKey::new(&self.cluster_id, DataKey::random())
    }

    fn stored_receipt_key(&self, stored: &Keys) -> Result<ReceiptKey, Failure> {
        let maker = ReceiptKey::cluster_id_of_verifier_key(&stored.verifier_key).unwrap_or_default();
        let seeds = self.receipt_seeds.lock().clone();
        let mut keys = seeds.into_iter().rev().map(|seed| ReceiptKey::new(maker, seed));
        keys.find(|key| key.verifier_key() == stored.verifier_key)
            .ok_or_else(|| {
                missing_key_error(&EngineError::Locked {
                    key_id: RECEIPT_KEY_ID,
                })
            })
    }
}

/// The failure of a call that needs a key which is not unwrapped. The row is not damaged.
pub(super) fn missing_key_error(error: &EngineError) -> Failure {
    let why = format!("{error}; use another node, and see the alarm ROOT_KEY_UNAVAILABLE if this lasts");
    Failure::new(Reason::NodeNotServing, why)
}
