//! The keys that this node has opened with its root key.

use std::sync::Arc;

use holdfast_keys::{DataKey, Keyring, RootKeys};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::keys::{Keys, WrappedKey};
use holdfast_wire::status::Reason;
use parking_lot::Mutex;

use crate::base::failure::Failure;
use crate::config::Config;

/// The open keys, and why others are not.
pub(crate) struct OpenKeys {
    pub(crate) ring: Arc<Keyring>,
    root: Option<RootKeys>,
    state: Mutex<Opened>,
}

/// How far a node has come with the newest keys.
#[derive(Debug, Clone, Default)]
pub(crate) struct Opened {
    /// It has opened all keys of this generation.
    pub(crate) generation: u64,
    /// Why it cannot open later ones.
    pub(crate) problem: Option<String>,
}

impl OpenKeys {
    pub(crate) fn new(config: &Config) -> Self {
        OpenKeys {
            ring: Arc::default(),
            root: config.root_keys(),
            state: Mutex::default(),
        }
    }

    pub(crate) fn opened(&self) -> Opened {
        self.state.lock().clone()
    }

    /// The source of the root key, or why there is none.
    pub(crate) fn root(&self) -> Result<&RootKeys, String> {
        let none = "this node has no [root_key] in its configuration";
        self.root.as_ref().ok_or_else(|| none.to_owned())
    }

    /// Notes why the root key cannot be used for the first keys of a cluster.
    pub(crate) fn note_problem(&self, problem: Option<String>) {
        self.state.lock().problem = problem;
    }

    /// Whether some stored secrets may be unreadable here.
    pub(crate) fn is_locked(&self, stored: &Keys) -> bool {
        stored
            .keys
            .iter()
            .any(|key| self.ring.get(key.key_id()).is_none())
    }

    /// Opens the stored keys, unless that is done. The proposed ones are always opened, even if the
    /// ring has them, to prove that this node could start with them.
    pub(crate) async fn open(&self, stored: &Keys) {
        if stored.generation <= self.opened().generation {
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
            Ok(()) => state.generation = stored.generation,
            Err(why) if state.problem.as_ref() != Some(why) => {
                tracing::warn!(why, "this node cannot open the cluster's keys, and keeps trying")
            }
            Err(_) => {}
        }
        state.problem = opened.err();
    }

    /// Opens these keys with the root key.
    pub(crate) async fn unwrap(&self, keys: &[WrappedKey]) -> Result<(), String> {
        let needed = keys.last().map_or("", |key| &key.root_key);
        let root = self
            .root()
            .map_err(|why| format!("{why}; it needs the root key {needed}"))?;
        let wrapped: Vec<_> = keys.iter().map(WrappedKey::to_wrapped).collect();
        let opened = root.unwrap(&wrapped).await.map_err(|error| error.to_string())?;
        for (stored, key) in keys.iter().zip(opened) {
            self.ring.insert(stored.key_id(), key);
        }
        Ok(())
    }

    /// The key with this id.
    pub(crate) fn get(&self, key_id: u8) -> Result<DataKey, Failure> {
        self.ring
            .get(key_id)
            .ok_or_else(|| refusal(&EngineError::Locked { key_id }))
    }
}

/// The failure of a call that needs a key which is not open. The row is not damaged.
pub(super) fn refusal(error: &EngineError) -> Failure {
    let why = format!("{error}; use another node, and see the alarm ROOT_KEY_UNAVAILABLE if this lasts");
    Failure::new(Reason::NodeNotServing, why)
}
