//! The later changes of an account, one by one. Each can be spared by itself.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use holdfast_storage::engine::{Direction, EngineError};
use holdfast_storage::schema::account;
use holdfast_types::{AccountId, Family, Millis, Realm, Restriction};
use serde::{Deserialize, Serialize};

use super::identifiers::Claim;
use super::{Author, Start, Trail, damaged};

/// What a step has changed.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::restoring) enum Did {
    /// It has set a restriction, or removed it. A merge that moves one is not such a step.
    Restrict {
        code: String,
        after: Option<Restriction>,
        /// Whether it ends earlier than before.
        lifts: bool,
    },
    ChangeCredentials {
        /// Empty if the credentials cannot be opened.
        ids: Vec<String>,
        /// Those that were recovery codes, with the times at which each code had been used.
        used: Vec<(String, Vec<Option<Millis>>)>,
        is_of_merge: bool,
    },
    ChangeIdentifiers {
        removed: Vec<Claim>,
        added: Vec<Claim>,
    },
    /// It has merged the account into this survivor.
    Merge(AccountId),
    /// It has undone the merge into this survivor.
    Unmerge(AccountId),
    /// It has merged this other account into the account.
    Absorb(AccountId),
    /// It has asked for a deletion or a purge.
    Erase,
    Undelete,
    /// It has left the account's row like this. The other steps of the entry say why.
    Write {
        restrictions: Vec<Restriction>,
        survivor: Option<AccountId>,
    },
}

/// What one log entry has done to one part of an account.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::restoring) struct Step {
    /// Its place among the steps of all accounts.
    pub(in crate::restoring) number: u64,
    /// The number of its log.
    pub(in crate::restoring) log: usize,
    /// Its entry there.
    pub(in crate::restoring) index: u64,
    pub(in crate::restoring) did: Did,
    /// The last one last. None if an earlier restore has done it.
    pub(in crate::restoring) authors: Vec<Author>,
    #[serde(skip)]
    pub(in crate::restoring) is_spared: bool,
}

impl Step {
    pub(in crate::restoring) fn decode(json: &[u8]) -> Result<Self, EngineError> {
        serde_json::from_slice(json).map_err(damaged)
    }

    pub(in crate::restoring) fn time(&self) -> Option<Millis> {
        self.authors.last().map(|last| last.time)
    }

    /// Whether it has changed the restriction with this code.
    pub(in crate::restoring) fn is_about(&self, wanted: &str) -> bool {
        matches!(&self.did, Did::Restrict { code, .. } if code == wanted)
    }

    /// Whether it has added this identifier or removed it. `None`: neither.
    pub(in crate::restoring) fn adds(&self, claim: &Claim) -> Option<bool> {
        match &self.did {
            Did::ChangeIdentifiers { added, .. } if added.contains(claim) => Some(true),
            Did::ChangeIdentifiers { removed, .. } if removed.contains(claim) => Some(false),
            _ => None,
        }
    }

    /// The restriction with this code, if this step has set it.
    pub(in crate::restoring) fn sets(&self, wanted: &str) -> Option<&Restriction> {
        match &self.did {
            Did::Restrict { code, after, .. } if code == wanted => after.as_ref(),
            _ => None,
        }
    }
}

impl Trail {
    /// The steps of an account, oldest first.
    pub(in crate::restoring) fn steps(
        &self,
        realm: &Realm,
        id: &AccountId,
    ) -> Result<Vec<Step>, EngineError> {
        // No id has a slash, and the next sign is a zero.
        let [from, to] = [b"/", b"0"].map(|sign| [&account::key(realm, id)[..], sign].concat());
        let view = self.view();
        let rows = view.scan(
            Family::Change,
            Bound::Included(&from),
            Bound::Excluded(&to),
            Direction::Forward,
        );
        rows.map(|row| Step::decode(&row?.1)).collect()
    }

    /// Whether a successor has given an account its own credentials after the last merge. That
    /// successor's restore has not repeated the merge.
    pub(in crate::restoring) fn is_apart(
        &self,
        realm: &Realm,
        id: &AccountId,
        steps: &[Step],
    ) -> Result<bool, EngineError> {
        let Some(merge) = steps.iter().rfind(|step| matches!(step.did, Did::Merge(_))) else {
            return Ok(false);
        };
        Ok(merge.log < self.aside(realm, id)?.written_in)
    }

    /// Whether a step has happened in the state of the cluster whose log is being read.
    pub(super) fn has_happened(&self, step: &Step) -> bool {
        let now = Start {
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
        did: Did,
        authors: Vec<Author>,
    ) -> Result<(), EngineError> {
        let number = self.steps_added.fetch_add(1, Ordering::Relaxed);
        let step = Step {
            number,
            log: self.log,
            index: self.index,
            did,
            authors,
            is_spared: false,
        };
        let key = [&account::key(realm, id)[..], b"/", &number.to_be_bytes()].concat();
        self.put(
            Family::Change,
            key.into(),
            serde_json::to_vec(&step).map_err(damaged)?.into(),
        )
    }
}
