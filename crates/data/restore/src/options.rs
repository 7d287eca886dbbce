//! The options of a restore, and the services that it needs from its caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{BackupError, ChosenBackup, Key};
use holdfast_consensus::{NewCluster, PointInTime, Survivor};
use holdfast_keys::RootKeys;
use holdfast_storage::engine::{Engine, View};
use holdfast_types::{Actor, Millis};

use crate::account_history::ScratchStore;
use crate::comparison::Finding;
use crate::load::RestoreStep;
use crate::report::Changes;
use crate::sparing::ExemptedChanges;

/// What the new cluster is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A copy for tests. It writes nothing to the original's backup location, and no restore of the
    /// original re-applies its erasures.
    Copy,
    /// The new cluster replaces the newest generation.
    Replace,
}

/// The root keys of the new node.
#[derive(Debug, Clone, Default)]
pub struct RootKeyChoice {
    /// `None`: the node's configuration has no root key.
    pub keys: Option<RootKeys>,
    /// Whether the configuration also has `[previous_root_key]`.
    pub has_previous: bool,
    /// Whether the operator accepts losing all encrypted secrets, because the old root key is lost.
    pub gives_up_secrets: bool,
}

/// The options of a restore.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The new cluster.
    pub new: NewCluster,
    /// The backup location in the new cluster's configuration.
    pub new_place: Option<String>,
    /// `None`: the new cluster does not archive its log. `Some(key)`: it does, encrypted with `key`
    /// if there is one.
    pub archives_with: Option<Option<Key>>,
    /// Whether the new cluster is a test copy or a replacement. `None`: later restores must ask the
    /// operator.
    pub purpose: Option<Purpose>,
    /// The clusters to replace even if they still run.
    pub running: BTreeSet<String>,
    /// Continue although the backup location of an old cluster cannot be reached or written.
    pub without_fence: bool,
    /// For each related cluster, whether its erasures are re-applied.
    pub relatives: BTreeMap<String, bool>,
    /// Continue although a ledger is missing or has gaps.
    pub accepts_gaps: bool,
    /// The names of the accounts and realms that stay although they were deleted or purged.
    pub spared: BTreeSet<String>,
    /// The later changes that are not re-applied.
    pub sparing: ExemptedChanges,
    /// How long purges are paused after the restore, in milliseconds.
    pub pause_ms: u64,
    /// Whether the restored sessions and codes stay valid, although some have ended since.
    pub keeps_sessions: bool,
    /// The operator and the reason, for the audit log.
    pub actor: Actor,
    /// The root keys.
    pub root: RootKeyChoice,
}

impl RestoreOptions {
    /// The default options: neither `--replace` nor `--copy`, no change excluded, and no ledger gap
    /// accepted.
    pub fn new(new: NewCluster) -> Self {
        RestoreOptions {
            new,
            new_place: None,
            archives_with: None,
            purpose: None,
            running: BTreeSet::new(),
            without_fence: false,
            relatives: BTreeMap::new(),
            accepts_gaps: false,
            spared: BTreeSet::new(),
            sparing: ExemptedChanges::default(),
            pause_ms: 0,
            keeps_sessions: false,
            actor: Actor::default(),
            root: RootKeyChoice::default(),
        }
    }

    pub(crate) fn new_cluster_id(&self) -> String {
        self.new.cluster_id.to_string()
    }
}

/// Where the state comes from.
pub enum Origin {
    /// A backup and the archived log.
    Backup(Box<ChosenBackup>),
    /// A stopped node.
    Survivor {
        /// The id of the node's cluster.
        cluster_id: String,
        /// What the node's data directory says about its Raft log.
        survivor: Survivor,
        /// The rows that the node has applied.
        view: Arc<dyn View>,
    },
}

impl Origin {
    /// The origin for a stopped node whose data directory is open in `engine`.
    pub fn of_survivor(survivor: Survivor, engine: &dyn Engine) -> Self {
        Origin::Survivor {
            cluster_id: survivor.cluster_id.to_string(),
            survivor,
            view: engine.view().into(),
        }
    }

    /// The chosen backup, if the whole archived log is to be replayed after it.
    pub(crate) fn backup_if_restoring_newest(&self) -> Option<&ChosenBackup> {
        match self {
            Origin::Backup(chosen) if chosen.until == Some(PointInTime::Newest) => Some(chosen),
            _ => None,
        }
    }

    /// The ID of the old cluster, whose state is restored.
    pub fn cluster_id(&self) -> &str {
        match self {
            Origin::Backup(chosen) => &chosen.manifest.cluster_id,
            Origin::Survivor { cluster_id, .. } => cluster_id,
        }
    }
}

/// What a restore needs from the program that runs it: a clock, a temporary store and output.
pub trait RestoreHost {
    /// The time now.
    fn now(&self) -> Millis;

    /// A temporary store for the later changes, so that memory use does not grow with the log.
    ///
    /// # Errors
    /// If the store cannot be created.
    fn scratch(&mut self) -> Result<ScratchStore, BackupError>;

    /// Shows the progress of the copy.
    fn step(&mut self, _step: RestoreStep) {}

    /// Tells the operator a warning, or why the restore waits.
    fn note(&mut self, _text: String) {}

    /// Receives a later change of a restriction, credential or identifier.
    ///
    /// # Errors
    /// If the finding cannot be stored.
    fn found(&mut self, _finding: &Finding) -> Result<(), BackupError> {
        Ok(())
    }

    /// Called after the last finding. The new node cannot start before this has returned.
    ///
    /// # Errors
    /// If the findings cannot be stored.
    fn flush_findings(&mut self, _changes: &Changes) -> Result<(), BackupError> {
        Ok(())
    }
}
