//! The changes of an account after the restored point in time, each recorded as one *step*. The
//! operator can *spare* a step, so that the restore does not re-apply it.

use std::sync::atomic::Ordering;

use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Millis, Realm, Restriction};
use serde::{Deserialize, Serialize};

use super::identifiers::ClaimRowKey;
use super::{AccountHistory, AccountRowKey, Author, RestorePoint};

/// The change that one [`Step`] has made to an account.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Sets or removes a restriction. A merge that moves a restriction is not such a step.
    Restrict {
        code: String,
        after: Option<Restriction>,
        /// Whether the restriction ends earlier than before.
        lifts: bool,
    },
    ChangeCredentials {
        /// The IDs of the changed credentials. Empty if they cannot be decrypted.
        ids: Vec<String>,
        /// The changed sets of recovery codes, with the time at which each code had been used.
        used: Vec<(String, Vec<Option<Millis>>)>,
        is_of_merge: bool,
    },
    ChangeIdentifiers {
        removed: Vec<ClaimRowKey>,
        added: Vec<ClaimRowKey>,
    },
    /// Merges the account into this survivor.
    Merge(AccountId),
    /// Undoes the merge into this survivor.
    Unmerge(AccountId),
    /// Merges this other account into the account.
    Absorb(AccountId),
    /// Requests a deletion or a purge.
    Erase,
    Undelete,
    /// The account's restrictions and merge survivor after the log entry. The entry's other steps
    /// say why they changed.
    Write {
        restrictions: Vec<Restriction>,
        survivor: Option<AccountId>,
    },
}

/// What one log entry has done to one part of an account.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    /// The step's position among the steps of all accounts.
    pub(crate) number: u64,
    /// Which cluster's log has the step's entry: `0` for the old cluster, then `1`, `2`, … for its
    /// successors.
    pub(crate) log: usize,
    /// The index of the step's log entry.
    pub(crate) index: u64,
    pub(crate) action: Action,
    /// The callers, oldest first. Empty if an earlier restore made the change.
    pub(crate) authors: Vec<Author>,
    #[serde(skip)]
    pub(crate) is_spared: bool,
}

impl Step {
    pub(crate) fn time(&self) -> Option<Millis> {
        self.authors.last().map(|last| last.time)
    }

    /// Whether this step changes the restriction with this code.
    pub(crate) fn changes_restriction(&self, wanted: &str) -> bool {
        matches!(&self.action, Action::Restrict { code, .. } if code == wanted)
    }

    /// Whether this step adds the identifier or removes it. `None`: it does neither.
    pub(crate) fn adds_identifier(&self, claim: &ClaimRowKey) -> Option<bool> {
        match &self.action {
            Action::ChangeIdentifiers { added, .. } if added.contains(claim) => Some(true),
            Action::ChangeIdentifiers { removed, .. } if removed.contains(claim) => Some(false),
            _ => None,
        }
    }

    /// The restriction with this code, if this step has set it.
    pub(crate) fn imposed_restriction(&self, wanted: &str) -> Option<&Restriction> {
        match &self.action {
            Action::Restrict { code, after, .. } if code == wanted => after.as_ref(),
            _ => None,
        }
    }
}

impl AccountHistory {
    /// The steps of an account, oldest first.
    pub(crate) fn steps(&self, realm: &Realm, id: &AccountId) -> Result<Vec<Step>, EngineError> {
        self.tables.steps().of(&AccountRowKey::of(realm, id))
    }

    /// Whether a successor has written the account's own credentials after its last merge. Restores
    /// do not re-apply merges, so the account is separate in that successor.
    pub(crate) fn has_own_credentials_after_merge(
        &self,
        realm: &Realm,
        id: &AccountId,
        steps: &[Step],
    ) -> Result<bool, EngineError> {
        let Some(merge) = steps.iter().rfind(|step| matches!(step.action, Action::Merge(_))) else {
            return Ok(false);
        };
        Ok(merge.log < self.notes(realm, id)?.written_in)
    }

    /// Whether a step is part of the history of the cluster whose log is being read.
    pub(super) fn is_in_history_being_read(&self, step: &Step) -> bool {
        let now = RestorePoint {
            log: self.log,
            index: u64::MAX,
        };
        std::iter::successors(Some(now), |at| *self.starts.get(at.log.checked_sub(1)?)?)
            .any(|at| step.log == at.log && step.index <= at.index)
    }

    pub(super) fn add_step(
        &self,
        realm: &Realm,
        id: &AccountId,
        action: Action,
        authors: Vec<Author>,
    ) -> Result<(), EngineError> {
        let number = self.steps_added.fetch_add(1, Ordering::Relaxed);
        let step = Step {
            number,
            log: self.log,
            index: self.index,
            action,
            authors,
            is_spared: false,
        };
        self.tables.steps().add(&AccountRowKey::of(realm, id), &step)
    }
}
