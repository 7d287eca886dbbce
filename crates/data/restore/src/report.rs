//! What a restore has done.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backup::{Provenance, time_text};
use holdfast_consensus::LogPosition;
use holdfast_types::{Millis, RealmId, SessionStampScope};

use crate::comparison::{Change, Outcome};
use crate::erasures::ReappliedErasures;

/// What a restore has done.
#[derive(Debug, Clone)]
pub struct Report {
    /// The last log entry of the restored state.
    pub position: LogPosition,
    /// The log clock of the restored state.
    pub log_time: Millis,
    /// The digest of the restored state, before any change was re-applied.
    pub state_digest: [u8; 16],
    /// Whether a digest from the old cluster has verified the restored state.
    pub is_proven: bool,
    /// The later erasures.
    pub erased: ErasureReport,
    /// The later restrictions and changes of credentials.
    pub changes: Changes,
    /// The new cluster's generation and origin. `None`: the restore had neither `--replace` nor
    /// `--copy`.
    pub descent: Option<Provenance>,
    /// `None`: the restored sessions and one-time codes stay valid.
    pub ended: Option<EndedSessions>,
    /// Whether the clusters that the new cluster replaces are fenced.
    pub is_fenced: bool,
}

/// The sessions and one-time codes that a restore has ended.
#[derive(Debug, Clone)]
pub struct EndedSessions {
    /// For each realm, the collections in which sessions were ended, and those in which they were
    /// not.
    pub realms: Vec<(RealmId, SessionStampScope)>,
}

/// What a restore has done about later erasures.
#[derive(Debug, Clone)]
pub struct ErasureReport {
    /// All erasures until this time are known, apart from the gaps.
    pub known_until: Millis,
    /// Whether any ledger was found.
    pub has_ledger: bool,
    /// Whether the old cluster's ledger also records deletion requests and legal holds.
    pub has_requests: bool,
    /// The erasures that were re-applied.
    pub repeated: ReappliedErasures,
    /// Nothing is purged before this time.
    pub paused_until: Option<Millis>,
    /// Whether all credentials, codes, items and consents were deleted because the root key is
    /// lost.
    pub secrets_given_up: bool,
    /// The names of the spared accounts and realms.
    pub spared: BTreeSet<String>,
    /// The names of the accounts and realms that are not erased because the operator excluded a
    /// line of the restore plan.
    pub saved: BTreeSet<String>,
    /// The missing parts of the ledgers.
    pub gaps: Vec<String>,
}

/// The changes that a restore has found in the archived log after the restored point in time.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// The number of findings for each outcome and kind of change.
    pub counts: BTreeMap<(Outcome, Change), u64>,
    /// The time of the last entry that was read, or else of the state.
    pub known_until: Millis,
    /// Why changes may be missing.
    pub unknown: Vec<String>,
    /// Whether more may have happened after `known_until`.
    pub ending: LogArchiveCompleteness,
}

/// Whether the log archive of the last cluster that has run is complete.
#[derive(Debug, Clone, Default)]
pub struct LogArchiveCompleteness {
    /// The ID of the last cluster that has run.
    pub cluster_id: String,
    /// The backup location with its archived log.
    pub archive: Option<String>,
    /// Whether every write that the cluster acknowledged was read, because it has shut down cleanly
    /// or has confirmed the fence.
    pub is_complete: bool,
}

impl Changes {
    /// A sentence for the operator that says up to which time changes are known.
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
