//! What a restore is told, and what it needs from its caller.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{BackupError, Chosen, Key};
use holdfast_consensus::{Moment, NewCluster, Survivor};
use holdfast_keys::RootKeys;
use holdfast_storage::engine::{Engine, View};
use holdfast_types::{Actor, Millis};

use super::{Changes, Finding, Sparing};
use crate::RestoreStep;

/// What the new cluster is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Tests. It writes nothing to the original's place, and its erasures never count there.
    Copy,
    /// It takes the place of the newest generation.
    Replace,
}

/// The root keys of the new node.
#[derive(Debug, Clone, Default)]
pub struct RootKeyChoice {
    /// `None`: its configuration has none.
    pub keys: Option<RootKeys>,
    /// Whether they include an earlier one.
    pub has_previous: bool,
    /// The old root key is lost, so the secrets are given up.
    pub gives_up_secrets: bool,
}

/// What the operator has decided.
#[derive(Debug, Clone)]
pub struct Order {
    /// The new cluster.
    pub new: NewCluster,
    /// The folder or bucket in its configuration.
    pub new_place: Option<String>,
    /// Whether it archives its log there, and with which key.
    pub archives_with: Option<Option<Key>>,
    /// `None`: later restores ask whether it has served people.
    pub purpose: Option<Purpose>,
    /// The clusters to replace even if they still run.
    pub running: BTreeSet<String>,
    /// Go on although the place of an old cluster cannot be reached or written.
    pub without_fence: bool,
    /// For related clusters: whether their erasures count.
    pub relatives: BTreeMap<String, bool>,
    /// Go on although a ledger is missing or has gaps.
    pub accepts_gaps: bool,
    /// The names of the accounts and realms that stay although they were deleted or purged.
    pub spared: BTreeSet<String>,
    /// The lines of the plan that are not repeated.
    pub sparing: Sparing,
    /// For how long nothing is purged, in milliseconds.
    pub pause_ms: u64,
    /// Whether the sessions and codes of the restored state go on, although some have ended since.
    pub keeps_sessions: bool,
    /// Who has decided that, and why.
    pub actor: Actor,
    /// The root keys.
    pub root: RootKeyChoice,
}

impl Order {
    /// One without a purpose and without decisions.
    pub fn new(new: NewCluster) -> Self {
        Order {
            new,
            new_place: None,
            archives_with: None,
            purpose: None,
            running: BTreeSet::new(),
            without_fence: false,
            relatives: BTreeMap::new(),
            accepts_gaps: false,
            spared: BTreeSet::new(),
            sparing: Sparing::default(),
            pause_ms: 0,
            keeps_sessions: false,
            actor: Actor::default(),
            root: RootKeyChoice::default(),
        }
    }

    pub(super) fn new_id(&self) -> String {
        self.new.cluster_id.to_string()
    }
}

/// Where the state comes from.
pub enum Origin {
    /// A backup and the archived log.
    Backup(Box<Chosen>),
    /// A stopped node.
    Survivor {
        /// The id of its cluster.
        cluster_id: String,
        /// What its directory says about its log.
        survivor: Survivor,
        /// Its applied rows.
        view: Arc<dyn View>,
    },
}

impl Origin {
    /// The node with this directory.
    pub fn of_survivor(survivor: Survivor, engine: &dyn Engine) -> Self {
        Origin::Survivor {
            cluster_id: survivor.cluster_id.to_string(),
            survivor,
            view: engine.view().into(),
        }
    }

    /// The backup, if all of the archived log is to continue it.
    pub(super) fn newest(&self) -> Option<&Chosen> {
        match self {
            Origin::Backup(chosen) if chosen.until == Some(Moment::Newest) => Some(chosen),
            _ => None,
        }
    }

    /// The cluster that had the state.
    pub fn cluster_id(&self) -> &str {
        match self {
            Origin::Backup(chosen) => &chosen.manifest.cluster_id,
            Origin::Survivor { cluster_id, .. } => cluster_id,
        }
    }
}

/// An empty temporary store.
pub struct Scratch {
    /// The store.
    pub engine: Arc<dyn Engine>,
    /// What removes its files when it is dropped, after the store.
    pub guard: Box<dyn Any + Send>,
}

/// What a restore needs from the program around it.
pub trait Surroundings {
    /// The time now.
    fn now(&self) -> Millis;

    /// A store for what the later log has done, so that the memory does not grow with the log.
    ///
    /// # Errors
    /// If it cannot be made.
    fn scratch(&mut self) -> Result<Scratch, BackupError>;

    /// Shows the progress of the copy.
    fn step(&mut self, _step: RestoreStep) {}

    /// Tells the operator a warning, or why the restore waits.
    fn note(&mut self, _text: String) {}

    /// Takes a later restriction or change of credentials.
    ///
    /// # Errors
    /// If it cannot be stored.
    fn found(&mut self, _finding: &Finding) -> Result<(), BackupError> {
        Ok(())
    }

    /// All were found. No node can start before this has returned.
    ///
    /// # Errors
    /// If they cannot be stored.
    fn found_all(&mut self, _changes: &Changes) -> Result<(), BackupError> {
        Ok(())
    }
}
