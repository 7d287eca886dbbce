//! A second, much smaller implementation of the account rules: what a request does in a state, and
//! which answers a state allows.
//!
//! It is based on the API's documentation, not on the service's code. It ignores time and the
//! identifiers of other accounts. Whether an identifier is free, and whether a purge is due, is
//! decided by its callers.

use std::collections::BTreeSet;

use super::evidence::{ObservedState, RequestOutcome};
use crate::history::{
    AccountView, ImportAction, ImportMode, Input, LifecycleChange, Reason, State,
    fingerprint_implies_restriction,
};

/// The state of an account in the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Account {
    /// Never created.
    Absent,
    /// The account exists, and may be waiting to be purged.
    Present(Present),
    /// A tombstone.
    Purged,
}

/// The record of an existing account.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Present {
    pub(crate) revision: u64,
    pub(crate) fingerprint: String,
    pub(crate) identifiers: BTreeSet<String>,
    /// Whether the account's deletion was requested.
    pub(crate) pending: bool,
    /// Whether the account has the temporary restriction that clients add through LifecycleService.
    pub(crate) restricted: bool,
    /// Whether a legal hold keeps the account from being purged.
    pub(crate) held: bool,
}

/// The result of a request in a state, ignoring identifier conflicts and deadlines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Evaluation {
    /// The account changes to this state.
    Becomes(Account),
    /// The account already is as requested, and stays unchanged.
    Stays,
    /// The request is refused.
    No(Refusal),
}

/// The reason for a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Exists,
    NotFound,
    Purged,
    Forbidden,
    Etag,
    /// An identifier to add already belongs to the account, or one to remove does not.
    Identifiers,
    /// There is no restriction to remove.
    Unrestricted,
    /// There is no legal hold to lift.
    NotHeld,
    /// There is a legal hold.
    Held,
}

impl Account {
    /// The revision, or 0 before the account was created. The revision of a tombstone is unknown.
    pub(crate) fn revision(&self) -> Option<u64> {
        match self {
            Account::Absent => Some(0),
            Account::Present(present) => Some(present.revision),
            Account::Purged => None,
        }
    }

    /// Whether the account has this identifier.
    pub(crate) fn has_identifier(&self, identifier: &str) -> bool {
        match self {
            Account::Present(present) => present.identifiers.contains(identifier),
            Account::Absent | Account::Purged => false,
        }
    }

    /// Whether a read of this state may return this answer.
    pub(crate) fn allows_read_result(&self, seen: &ObservedState<'_>) -> bool {
        match (self, seen) {
            (Account::Present(present), ObservedState::View(view)) => present.matches_view(view),
            (Account::Absent, ObservedState::NotFound | ObservedState::Gone) => true,
            (Account::Purged, ObservedState::Purged | ObservedState::Gone) => true,
            (Account::Purged, ObservedState::View(view)) => view.state == State::Deleted,
            _ => false,
        }
    }
}

impl Present {
    /// Converts the account in an answer. Returns `None` for a tombstone.
    pub(crate) fn of(view: &AccountView) -> Option<Self> {
        let pending = match view.state {
            State::Active | State::Suspended => false,
            State::PendingDeletion => true,
            State::Deleted => return None,
        };
        Some(Present {
            revision: view.revision,
            fingerprint: view.fingerprint.clone(),
            identifiers: view.identifiers.iter().cloned().collect(),
            pending,
            restricted: view.restricted,
            held: view.held,
        })
    }

    /// Whether an answer shows exactly this state.
    pub(crate) fn matches_view(&self, view: &AccountView) -> bool {
        self.revision == view.revision
            && self.state() == view.state
            && self.fingerprint == view.fingerprint
            && (self.restricted, self.held) == (view.restricted, view.held)
            && self.identifiers.len() == view.identifiers.len()
            && view.identifiers.iter().all(|one| self.identifiers.contains(one))
    }

    /// The account's state in the API, derived from its pending deletion and its restrictions.
    pub(crate) fn state(&self) -> State {
        match (
            self.pending,
            self.restricted || fingerprint_implies_restriction(&self.fingerprint),
        ) {
            (true, _) => State::PendingDeletion,
            (false, true) => State::Suspended,
            (false, false) => State::Active,
        }
    }

    fn with_next_revision(&self) -> Self {
        Present {
            revision: self.revision + 1,
            ..self.clone()
        }
    }
}

/// The result of a mutation.
pub(crate) fn evaluate(state: &Account, input: &Input) -> Evaluation {
    match (state, input) {
        (
            Account::Absent,
            Input::ImportItem {
                mode: ImportMode::Patch,
                ..
            },
        ) => Evaluation::No(Refusal::NotFound),
        (
            Account::Absent,
            Input::Create {
                fingerprint,
                identifiers,
                ..
            }
            | Input::ImportItem {
                fingerprint,
                identifiers,
                ..
            },
        ) => Evaluation::Becomes(Account::Present(Present {
            revision: 1,
            fingerprint: fingerprint.clone(),
            identifiers: identifiers.iter().cloned().collect(),
            pending: input.may_lead_to_purge(),
            restricted: false,
            held: false,
        })),
        (Account::Absent, _) => Evaluation::No(Refusal::NotFound),
        (
            _,
            Input::Create { .. }
            | Input::ImportItem {
                mode: ImportMode::Create,
                ..
            },
        ) => Evaluation::No(Refusal::Exists),
        (Account::Purged, _) => Evaluation::No(Refusal::Purged),
        (
            _,
            Input::ImportItem {
                mode: ImportMode::Skip,
                ..
            },
        ) => Evaluation::Stays,
        (Account::Present(present), _) => evaluate_change(present, input),
    }
}

/// The result of a mutation of an existing account.
fn evaluate_change(present: &Present, input: &Input) -> Evaluation {
    if let Input::Lifecycle { change, .. } = input {
        return evaluate_lifecycle(present, *change, input.if_etag());
    }
    let undelete = matches!(input, Input::Undelete { .. });
    let any_state = matches!(input, Input::Lose { .. });
    if present.pending != undelete && !any_state {
        return Evaluation::No(Refusal::Forbidden);
    }
    if input.if_etag().is_some_and(|etag| etag != present.revision) {
        return Evaluation::No(Refusal::Etag);
    }
    let mut next = present.with_next_revision();
    match input {
        // The request replaces all restrictions.
        Input::Update { fingerprint, .. } => {
            next.fingerprint.clone_from(fingerprint);
            next.restricted = false;
        }
        Input::ImportItem {
            mode: ImportMode::Patch,
            identifiers,
            ..
        } => next.identifiers.extend(identifiers.iter().cloned()),
        Input::ImportItem {
            fingerprint,
            identifiers,
            ..
        } => {
            next.fingerprint.clone_from(fingerprint);
            next.restricted = false;
            next.identifiers = identifiers.iter().cloned().collect();
        }
        Input::ChangeIdentifiers { add, remove, .. } => {
            let removed = remove.iter().all(|one| next.identifiers.remove(one));
            let added = add.iter().all(|one| next.identifiers.insert(one.clone()));
            if !removed || !added {
                return Evaluation::No(Refusal::Identifiers);
            }
        }
        Input::Lose { identifier, .. } => {
            if !next.identifiers.remove(identifier) {
                return Evaluation::No(Refusal::Identifiers);
            }
        }
        Input::Vanish { .. } => return Evaluation::Becomes(Account::Purged),
        // Only the revision changes.
        Input::Touch { .. } => {}
        Input::Delete { .. } => next.pending = true,
        Input::Undelete { .. } => next.pending = false,
        Input::Create { .. }
        | Input::Lifecycle { .. }
        | Input::Get { .. }
        | Input::BatchGet { .. }
        | Input::Lookup { .. }
        | Input::List { .. }
        | Input::Export { .. } => return Evaluation::Stays,
    }
    Evaluation::Becomes(Account::Present(next))
}

/// The result of a call of LifecycleService on an existing account.
fn evaluate_lifecycle(present: &Present, change: LifecycleChange, if_etag: Option<u64>) -> Evaluation {
    let mut next = present.with_next_revision();
    match change {
        _ if if_etag.is_some_and(|etag| etag != present.revision) => return Evaluation::No(Refusal::Etag),
        LifecycleChange::Unrestrict if !present.restricted => return Evaluation::No(Refusal::Unrestricted),
        LifecycleChange::Restrict => next.restricted = true,
        LifecycleChange::Unrestrict => next.restricted = false,
        LifecycleChange::Hold => next.held = true,
        LifecycleChange::Lift if !present.held => return Evaluation::No(Refusal::NotHeld),
        LifecycleChange::Lift => next.held = false,
        LifecycleChange::Purge if present.held => return Evaluation::No(Refusal::Held),
        LifecycleChange::Purge => return Evaluation::Becomes(Account::Purged),
    }
    Evaluation::Becomes(Account::Present(next))
}

/// The account's state after a request with the outcome `fate`, or `None` if that outcome is
/// impossible in `state`. An unknown outcome must change the state, because the linearizability
/// search omits requests without an effect.
pub(crate) fn state_after(state: &Account, input: &Input, fate: &RequestOutcome<'_>) -> Option<Account> {
    let verdict = evaluate(state, input);
    match fate {
        RequestOutcome::Unknown => match verdict {
            Evaluation::Becomes(next) => Some(next),
            Evaluation::Stays | Evaluation::No(_) => None,
        },
        RequestOutcome::Done {
            revision,
            action,
            view,
            ..
        } => {
            let (next, done) = match verdict {
                Evaluation::Becomes(next) => {
                    let done = match next.revision() {
                        Some(1) => ImportAction::Created,
                        _ => ImportAction::Updated,
                    };
                    (next, done)
                }
                Evaluation::Stays => (state.clone(), ImportAction::Skipped),
                Evaluation::No(_) => return None,
            };
            let told = action.is_none_or(|action| action == done);
            let shown = view.is_none_or(|view| next.allows_read_result(&ObservedState::View(view)));
            // The revision of a tombstone is unknown.
            let reached = next.revision().is_none_or(|reached| reached == *revision);
            (told && shown && reached).then_some(next)
        }
        RequestOutcome::Refused(reason) => may_refuse(state, input, &verdict, reason).then(|| state.clone()),
        RequestOutcome::Nothing => Some(state.clone()),
    }
}

/// Whether a request may be refused for this reason in this state.
pub(crate) fn may_refuse(state: &Account, input: &Input, verdict: &Evaluation, reason: &Reason) -> bool {
    let no = match verdict {
        Evaluation::No(no) => Some(*no),
        Evaluation::Becomes(_) | Evaluation::Stays => None,
    };
    match reason {
        Reason::AccountExists => no == Some(Refusal::Exists),
        Reason::AccountNotFound => no == Some(Refusal::NotFound),
        Reason::AccountPurged => no == Some(Refusal::Purged),
        Reason::StateForbids { state: told } => {
            let Account::Present(present) = state else {
                return false;
            };
            // An undelete is also refused when the purge is due.
            let late = present.pending && matches!(input, Input::Undelete { .. });
            (no == Some(Refusal::Forbidden) || late) && told.is_none_or(|told| told == present.state())
        }
        Reason::EtagMismatch { current } => {
            no == Some(Refusal::Etag) && current.is_none_or(|current| state.revision() == Some(current))
        }
        Reason::IdentifierUnavailable { identifier } => {
            let Input::ChangeIdentifiers { add, .. } = input else {
                // Allow the refusal if the request is otherwise valid and adds an identifier,
                // because another account may own that identifier.
                return matches!(verdict, Evaluation::Becomes(_)) && !input.added_identifiers().is_empty();
            };
            let own = |one: &String| state.has_identifier(one);
            match (no, identifier) {
                (None, _) => !add.is_empty(),
                (Some(Refusal::Identifiers), Some(identifier)) => own(identifier),
                (Some(Refusal::Identifiers), None) => add.iter().any(own),
                _ => false,
            }
        }
        Reason::IdentifierNotFound { identifier } => {
            let remove = match input {
                Input::ChangeIdentifiers { remove, .. } => remove,
                Input::Lose { identifier, .. } => return !state.has_identifier(identifier),
                // Releasing an identifier fails if it is not in quarantine. The model does not
                // track quarantines, so it allows this refusal.
                Input::Touch { .. } => return true,
                _ => return false,
            };
            let missing = |one: &String| !state.has_identifier(one);
            let some = identifier.as_ref().map_or(remove.iter().any(missing), missing);
            no == Some(Refusal::Identifiers) && some
        }
        Reason::RestrictionNotFound => no == Some(Refusal::Unrestricted),
        Reason::LegalHoldNotFound => no == Some(Refusal::NotHeld),
        Reason::LegalHold => no == Some(Refusal::Held),
        Reason::LimitExceeded => no.is_none(),
        Reason::RequestIdReused
        | Reason::RequestIdExpired
        | Reason::RequestIdFromFuture
        | Reason::Other(_) => true,
    }
}

/// The state after the automatic purge, or `None` if that purge cannot happen. An account that a
/// request has already purged stays purged.
pub(crate) fn state_after_purge(state: &Account) -> Option<Account> {
    match state {
        Account::Present(present) if present.pending && !present.held => Some(Account::Purged),
        Account::Purged => Some(Account::Purged),
        _ => None,
    }
}

/// The state after the account's restriction has expired, or `None` if it has no restriction.
pub(crate) fn state_after_restriction_end(state: &Account) -> Option<Account> {
    match state {
        Account::Present(present) if present.restricted => Some(Account::Present(Present {
            restricted: false,
            ..present.with_next_revision()
        })),
        _ => None,
    }
}
