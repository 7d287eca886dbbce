//! The sequential model of one identifier and its owner, for the linearizability search.

use std::collections::BTreeSet;

use super::super::evidence::{AccountHistory, Evidence, NEVER, ObservedState, Request, RequestOutcome};
use super::super::search::{Model, TimedCall};
use super::{CallEquivalenceClasses, timed_call_for_purge, timed_call_for_read};
use crate::history::{AccountView, Consistency, ImportAction, ImportMode, Input, Outcome, Output, Reason};

/// A call about one identifier. The number in a variant identifies an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum IdentifierCall {
    /// The account adds the identifier, which no account may have at that moment.
    Take(usize),
    /// The account removes the identifier, which it must have at that moment.
    Leave(usize),
    /// The account has the identifier afterwards, whether or not it had it before.
    Keep(usize),
    /// The account does not have the identifier afterwards, whether or not it had it before.
    Drop(usize),
    /// An answer shows that the account has the identifier.
    Held(usize),
    /// An answer shows that the account does not have the identifier.
    NotHeld(usize),
    /// An answer shows that no account has the identifier.
    Unheld,
    /// The account could not add the identifier. Either an account has it, or another account has
    /// removed it and it may be in quarantine.
    Refused(usize),
}

/// The owner of an identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Unowned,
    Held(usize),
    Left(usize),
}

pub(super) struct IdentifierModel;

impl Model for IdentifierModel {
    type State = Owner;
    type Call = IdentifierCall;

    fn initial(&self) -> Owner {
        Owner::Unowned
    }

    fn step(&self, owner: &Owner, call: &IdentifierCall) -> Option<Owner> {
        use IdentifierCall::{Drop, Held, Keep, Leave, NotHeld, Refused, Take, Unheld};
        let free = !matches!(owner, Owner::Held(_));
        let (may, next) = match *call {
            Take(account) => (free, Owner::Held(account)),
            Leave(account) => (*owner == Owner::Held(account), Owner::Left(account)),
            Keep(account) => (free || *owner == Owner::Held(account), Owner::Held(account)),
            Drop(account) if *owner == Owner::Held(account) => (true, Owner::Left(account)),
            Drop(_) => (true, *owner),
            Held(account) => (*owner == Owner::Held(account), *owner),
            NotHeld(account) => (*owner != Owner::Held(account), *owner),
            Unheld => (free, *owner),
            Refused(account) => (*owner != Owner::Unowned && *owner != Owner::Left(account), *owner),
        };
        may.then_some(next)
    }

    fn is_read(&self, call: &IdentifierCall) -> bool {
        use IdentifierCall::{Held, NotHeld, Refused, Unheld};
        matches!(call, Held(_) | NotHeld(_) | Unheld | Refused(_))
    }
}

/// The calls about one identifier.
pub(super) fn identifier_calls(
    evidence: &Evidence<'_>,
    identifier: &str,
    accounts: &BTreeSet<&str>,
) -> Vec<TimedCall<IdentifierCall>> {
    let mut calls = Vec::new();
    let mut classes = CallEquivalenceClasses::default();
    let tracks = accounts.iter().filter_map(|account| evidence.tracks.get(account));
    for (number, track) in tracks.enumerate() {
        for at in &track.requests {
            let request = &evidence.requests[*at];
            if let Some((call, sure)) = effect_on_identifier(request, identifier, number) {
                let bounds = EffectTimeWindow::of(*at, track, request);
                calls.push(TimedCall {
                    id: request.calls[0].id,
                    invoked: bounds.after,
                    returned: bounds.before.filter(|_| sure || bounds.made),
                    class: (!sure && !bounds.made).then(|| classes.class_of(format!("{call:?}"))),
                    call,
                });
            }
        }
        for observed in track
            .observations
            .iter()
            .filter(|observed| observed.is_linearizable())
        {
            let call = match observed.seen {
                ObservedState::View(view) if has_identifier(view, identifier) => IdentifierCall::Held(number),
                ObservedState::View(_)
                | ObservedState::NotFound
                | ObservedState::Purged
                | ObservedState::Gone => IdentifierCall::NotHeld(number),
            };
            calls.push(timed_call_for_read(observed, call));
        }
        let purge = timed_call_for_purge(evidence, track, |certain| match certain {
            true => IdentifierCall::Drop(number),
            false => IdentifierCall::Leave(number),
        });
        calls.extend(purge);
    }
    for operation in &evidence.history.operations {
        let (
            Input::Lookup {
                identifier: asked,
                consistency: Consistency::Linearizable,
            },
            Outcome::Ok { output, .. },
        ) = (&operation.input, &operation.outcome)
        else {
            continue;
        };
        if asked == identifier && *output == Output::NotFound {
            calls.push(TimedCall {
                id: operation.id,
                invoked: operation.invoked,
                returned: Some(operation.returned.unwrap_or(u64::MAX)),
                class: None,
                call: IdentifierCall::Unheld,
            });
        }
    }
    calls
}

fn has_identifier(view: &AccountView, identifier: &str) -> bool {
    view.identifiers.iter().any(|one| one == identifier)
}

/// The time range in which a request can have taken effect, according to all responses about its
/// account. A narrow range reduces the number of orders that the search must try. Whether the
/// account itself is linearizable is checked separately.
struct EffectTimeWindow {
    after: u64,
    before: Option<u64>,
    /// Whether the request created a known revision.
    made: bool,
}

impl EffectTimeWindow {
    fn of(at: usize, track: &AccountHistory<'_>, request: &Request<'_>) -> Self {
        let made = track
            .makers
            .iter()
            .find(|(_, maker)| **maker == at)
            .map(|(revision, _)| *revision);
        if let Some(revision) = made {
            let seen = track.earliest_proof_of_revision(revision).map(|(since, _)| since);
            return EffectTimeWindow {
                after: request
                    .invoked
                    .max(track.latest_time_at_or_below_revision(revision - 1)),
                before: Some(seen.unwrap_or(NEVER).min(request.answered)),
                made: true,
            };
        }
        let after = match request.fate {
            // If the request had an effect, it created one of the revisions whose creator is
            // unknown. So it took effect after all revisions that precede the lowest of those.
            RequestOutcome::Unknown => {
                let free = (1..)
                    .find(|revision| !track.makers.contains_key(revision))
                    .unwrap_or(1);
                request
                    .invoked
                    .max(track.latest_time_at_or_below_revision(free - 1))
            }
            _ => request.invoked,
        };
        EffectTimeWindow {
            after,
            before: (request.fate != RequestOutcome::Unknown).then_some(request.answered),
            made: false,
        }
    }
}

/// What a request does to an identifier, and whether that is certain.
fn effect_on_identifier(
    request: &Request<'_>,
    identifier: &str,
    account: usize,
) -> Option<(IdentifierCall, bool)> {
    use IdentifierCall::{Drop, Held, Keep, Leave, NotHeld, Refused, Take};
    let adds = request
        .input
        .added_identifiers()
        .iter()
        .any(|one| one == identifier);
    let effect = match request.input {
        // The request both removes and adds the identifier, so the account keeps it.
        Input::ChangeIdentifiers { remove, .. } if adds && remove.iter().any(|one| one == identifier) => {
            Some(Keep(account))
        }
        Input::Create { .. } | Input::ChangeIdentifiers { .. } if adds => Some(Take(account)),
        Input::ChangeIdentifiers { remove, .. } if remove.iter().any(|one| one == identifier) => {
            Some(Leave(account))
        }
        Input::Lose { identifier: lost, .. } if lost == identifier => Some(Leave(account)),
        Input::ImportItem { .. } if adds => Some(Keep(account)),
        Input::ImportItem {
            mode: ImportMode::Patch,
            ..
        } => None,
        Input::ImportItem { .. } => Some(Drop(account)),
        _ => None,
    };
    match &request.fate {
        RequestOutcome::Unknown => effect.map(|effect| (effect, false)),
        RequestOutcome::Done {
            action: Some(ImportAction::Skipped),
            ..
        } => None,
        RequestOutcome::Done { view, .. } => match (effect, view) {
            (Some(effect), _) => Some((effect, true)),
            (None, Some(view)) if has_identifier(view, identifier) => Some((Held(account), true)),
            (None, Some(_)) => Some((NotHeld(account), true)),
            (None, None) => None,
        },
        RequestOutcome::Refused(Reason::IdentifierUnavailable { identifier: named }) => {
            let this = match named {
                Some(named) => named == identifier,
                None => adds && request.input.added_identifiers().len() == 1,
            };
            this.then_some((Refused(account), true))
        }
        RequestOutcome::Refused(Reason::IdentifierNotFound {
            identifier: Some(named),
        }) if named == identifier => Some((NotHeld(account), true)),
        RequestOutcome::Refused(_) | RequestOutcome::Nothing => None,
    }
}
