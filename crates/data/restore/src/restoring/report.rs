//! What a restore has done.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backup::{Descent, time_text};
use holdfast_consensus::LogPosition;
use holdfast_types::{Millis, RealmId, SessionReach};

use super::{Change, Outcome};
use crate::Repeated;

/// What a restore has done.
#[derive(Debug, Clone)]
pub struct Report {
    /// The last log entry of the restored state.
    pub position: LogPosition,
    /// Its log clock.
    pub log_time: Millis,
    /// Its digest, before anything was repeated.
    pub state_digest: [u8; 16],
    /// Whether a digest of the old cluster has proven it.
    pub is_proven: bool,
    /// The later erasures.
    pub erased: Erased,
    /// The later restrictions and changes of credentials.
    pub changes: Changes,
    /// What the new cluster is. `None`: it has no purpose.
    pub descent: Option<Descent>,
    /// `None`: the sessions and one-time codes of the restored state go on.
    pub ended: Option<Ended>,
    /// Whether the clusters that it replaces have a fence.
    pub is_fenced: bool,
}

/// How far a restore has ended sessions and one-time codes.
#[derive(Debug, Clone)]
pub struct Ended {
    /// The collections of each realm.
    pub realms: Vec<(RealmId, SessionReach)>,
    /// Whether the state rules out nodes of earlier releases, which would accept the ended codes.
    pub is_upgraded: bool,
}

/// What a restore has done about later erasures.
#[derive(Debug, Clone)]
pub struct Erased {
    /// All until this time are known, apart from the gaps.
    pub known_until: Millis,
    /// Whether any ledger was found.
    pub has_ledger: bool,
    /// Whether the restored state's cluster has recorded deletions and holds, too.
    pub has_requests: bool,
    /// What has changed.
    pub repeated: Repeated,
    /// Nothing is purged before this time.
    pub paused_until: Option<Millis>,
    /// Whether all credentials, codes, items and consents were given up.
    pub secrets_given_up: bool,
    /// The names of what was spared.
    pub spared: BTreeSet<String>,
    /// The names of those that a spared merge has saved, or that keep a deletion but not its purge.
    pub saved: BTreeSet<String>,
    /// What is missing.
    pub gaps: Vec<String>,
}

/// What a restore has found in the archived log after its state.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// The numbers of findings.
    pub counts: BTreeMap<(Outcome, Change), u64>,
    /// The time of the last entry that was read, or else of the state.
    pub known_until: Millis,
    /// Why changes may be missing.
    pub unknown: Vec<String>,
    /// Whether more may have happened after `known_until`.
    pub ending: Ending,
}

/// How the last cluster that has run ends.
#[derive(Debug, Clone, Default)]
pub struct Ending {
    /// That cluster.
    pub cluster_id: String,
    /// The place with its archived log.
    pub archive: Option<String>,
    /// Whether all that it has acknowledged was read, because it has stopped in order or has
    /// confirmed the fence.
    pub is_complete: bool,
}

impl Changes {
    /// The sentence that says until when changes are known.
    pub fn end(&self) -> String {
        format!(
            "nothing is known of changes after {}",
            time_text(self.known_until)
        )
    }

    /// The numbers of findings with this outcome.
    pub fn with(&self, outcome: Outcome) -> BTreeMap<Change, u64> {
        let own = self.counts.iter().filter(|((one, _), _)| *one == outcome);
        own.map(|((_, change), count)| (*change, *count)).collect()
    }
}
