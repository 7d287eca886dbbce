//! The sequential model of one account, for the linearizability search.

use std::collections::{BTreeSet, HashMap};

use super::super::evidence::{AccountHistory, Evidence, ObservedState, Request, RequestOutcome};
use super::super::model::{self, Account};
use super::super::search::{Model, TimedCall};
use super::{CallEquivalenceClasses, timed_call_for_purge, timed_call_for_read, timed_call_for_request};
use crate::history::{AccountView, Input, Outcome, Reason, fingerprint_implies_restriction};

/// A call about one account.
#[derive(Debug, Clone)]
pub(super) enum AccountCall<'h> {
    Mutation(&'h Input, RequestOutcome<'h>),
    /// A mutation that was refused because of a stale etag. Such a refusal is not recorded under
    /// the request id.
    TurnedAway(&'h Input, &'h Reason),
    Sees(ObservedState<'h>),
    /// The purge, which the service makes by itself after the grace period.
    Purge,
    /// The expiry of a restriction, which happens without a request.
    RestrictionEnds,
}

/// One account, and what all answers together show about its revisions.
pub(super) struct AccountModel<'h> {
    /// The revisions that a response attributes to a specific request.
    claimed: BTreeSet<u64>,
    views: HashMap<u64, &'h AccountView>,
    /// The display names that appear in a response. Each identifies the request that wrote it.
    shown: BTreeSet<&'h str>,
}

/// The placeholder for a display name that no response shows. With it, the search treats states
/// that differ only in such names as equal. The placeholder still encodes whether the request
/// restricts the account, because a refusal may reveal that.
fn placeholder_fingerprint(fingerprint: &str) -> &'static str {
    if fingerprint_implies_restriction(fingerprint) {
        "(never shown)-r"
    } else {
        "(never shown)"
    }
}

impl<'h> AccountModel<'h> {
    pub(super) fn new(evidence: &Evidence<'h>, track: &AccountHistory<'h>) -> Self {
        let claims = track
            .requests
            .iter()
            .filter_map(|at| evidence.requests[*at].created_revision());
        let views = || track.views.iter().map(|(revision, (view, _))| (*revision, *view));
        AccountModel {
            claimed: claims.collect(),
            views: views().collect(),
            shown: views().map(|(_, view)| view.fingerprint.as_str()).collect(),
        }
    }

    fn mutate(&self, state: &Account, input: &Input, fate: &RequestOutcome<'_>) -> Option<Account> {
        let next = model::state_after(state, input, fate)?;
        self.next_state_if_consistent(next, *fate == RequestOutcome::Unknown)
    }

    /// Returns the state `next`, or `None` if the responses contradict it: they show another state
    /// at the same revision, or attribute the revision to another request. `unclaimed` means that
    /// no response attributes the revision to this request.
    fn next_state_if_consistent(&self, mut next: Account, unclaimed: bool) -> Option<Account> {
        if let Account::Present(present) = &mut next {
            if unclaimed && self.claimed.contains(&present.revision) {
                return None;
            }
            let view = self.views.get(&present.revision);
            if view.is_some_and(|view| !present.matches_view(view)) {
                return None;
            }
            if !self.shown.contains(present.fingerprint.as_str()) {
                present.fingerprint = placeholder_fingerprint(&present.fingerprint).to_owned();
            }
        }
        Some(next)
    }
}

impl<'h> Model for AccountModel<'h> {
    type State = Account;
    type Call = AccountCall<'h>;

    fn initial(&self) -> Account {
        Account::Absent
    }

    fn step(&self, state: &Account, call: &AccountCall<'h>) -> Option<Account> {
        match call {
            AccountCall::Mutation(input, fate) => self.mutate(state, input, fate),
            AccountCall::TurnedAway(input, reason) => {
                let verdict = model::evaluate(state, input);
                model::may_refuse(state, input, &verdict, reason).then(|| state.clone())
            }
            AccountCall::Sees(seen) => state.allows_read_result(seen).then(|| state.clone()),
            AccountCall::Purge => model::state_after_purge(state),
            AccountCall::RestrictionEnds => {
                self.next_state_if_consistent(model::state_after_restriction_end(state)?, true)
            }
        }
    }

    fn is_read(&self, call: &AccountCall<'h>) -> bool {
        match call {
            AccountCall::Mutation(_, fate) => matches!(fate, RequestOutcome::Refused(_)),
            AccountCall::TurnedAway(..) | AccountCall::Sees(_) => true,
            AccountCall::Purge | AccountCall::RestrictionEnds => false,
        }
    }
}

/// The calls about one account.
pub(super) fn account_calls<'h>(
    evidence: &Evidence<'h>,
    track: &AccountHistory<'h>,
) -> Vec<TimedCall<AccountCall<'h>>> {
    let mut calls = Vec::new();
    let mut classes = CallEquivalenceClasses::default();
    for request in track.requests.iter().map(|at| &evidence.requests[*at]) {
        if request.fate != RequestOutcome::Nothing {
            let shown = |fingerprint: &str| {
                track
                    .views
                    .values()
                    .any(|(view, _)| view.fingerprint == fingerprint)
            };
            let class = (request.fate == RequestOutcome::Unknown).then(|| {
                let mut input = request.input.clone();
                match &mut input {
                    Input::Create { fingerprint, .. }
                    | Input::Update { fingerprint, .. }
                    | Input::ImportItem { fingerprint, .. }
                        if !shown(fingerprint.as_str()) =>
                    {
                        *fingerprint = placeholder_fingerprint(fingerprint).to_owned();
                    }
                    _ => {}
                }
                classes.class_of(format!("{input:?}"))
            });
            let call = AccountCall::Mutation(request.input, request.fate.clone());
            calls.push(timed_call_for_request(request, class, call));
        }
        let is_restriction = request.input.adds_temporary_restriction();
        if is_restriction && request.may_have_effect() {
            calls.push(TimedCall {
                id: request.calls[0].id,
                invoked: request.invoked,
                returned: None,
                class: Some(classes.class_of("restriction ends".into())),
                call: AccountCall::RestrictionEnds,
            });
        }
        calls.extend(etag_mismatches_as_reads(request));
    }
    for observed in track
        .observations
        .iter()
        .filter(|observed| observed.is_linearizable())
    {
        calls.push(timed_call_for_read(observed, AccountCall::Sees(observed.seen)));
    }
    calls.extend(timed_call_for_purge(evidence, track, |_| AccountCall::Purge));
    calls
}

/// The calls of a request that were refused because of a stale etag. Each of them shows the
/// account's state, like a read.
fn etag_mismatches_as_reads<'h>(request: &Request<'h>) -> impl Iterator<Item = TimedCall<AccountCall<'h>>> {
    request.calls.iter().filter_map(|call| match &call.outcome {
        Outcome::DefinitelyNot(reason @ Reason::EtagMismatch { .. }) => Some(TimedCall {
            id: call.id,
            invoked: call.invoked,
            returned: Some(call.returned.unwrap_or(u64::MAX)),
            class: None,
            call: AccountCall::TurnedAway(&call.input, reason),
        }),
        _ => None,
    })
}
