//! What a history proves, organised once for all judges: each request with its outcome, what was
//! seen of each account and when, and which request created which revision.
//!
//! All of this is derived from answers and times, without log indexes. "Certain" means that it
//! follows from the answers, whatever calls with an unknown outcome did.

mod requests;

use std::collections::{BTreeMap, BTreeSet};

use self::requests::group_requests;
pub(crate) use self::requests::{Request, RequestOutcome};
use super::model::{self, Account, Present};
use crate::history::{AccountView, Consistency, History, Input, Operation, Outcome, Output, State};

/// A time later than any in a run, for events that never happen.
pub(crate) const NEVER: u64 = u64::MAX;

/// The state of one account as a response showed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObservedState<'h> {
    View(&'h AccountView),
    NotFound,
    Purged,
    /// Not found or purged; the answer does not distinguish them.
    Gone,
}

impl ObservedState<'_> {
    /// The minimum revision that the account has reached.
    pub(crate) fn min_revision(&self) -> u64 {
        match self {
            ObservedState::View(view) => view.revision,
            // Creating an account makes revision 1, and purging it makes at least revision 2.
            ObservedState::Purged => 2,
            ObservedState::NotFound | ObservedState::Gone => 0,
        }
    }
}

/// The guarantee on how up to date a response is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// What the answer shows was true at some moment during the call.
    Linearizable,
    /// What the answer shows was true at some moment before the call returned. This applies to
    /// stale reads and to answers to retries.
    Old,
}

/// What one answer showed about one account.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Observation<'h> {
    pub(crate) by: &'h Operation,
    pub(crate) account: &'h str,
    pub(crate) seen: ObservedState<'h>,
    pub(crate) freshness: Freshness,
}

impl Observation<'_> {
    pub(crate) fn return_time(&self) -> u64 {
        self.by.returned.unwrap_or(NEVER)
    }

    pub(crate) fn is_linearizable(&self) -> bool {
        self.freshness == Freshness::Linearizable
    }
}

/// What is known about one account.
#[derive(Debug, Default)]
pub(crate) struct AccountHistory<'h> {
    /// The account's requests, as indexes into [`Evidence::requests`].
    pub(crate) requests: Vec<usize>,
    pub(crate) observations: Vec<Observation<'h>>,
    /// The account at each revision that an answer showed, with the call that showed it first.
    pub(crate) views: BTreeMap<u64, (&'h AccountView, u64)>,
    /// For each revision, the index of the request that created it. It is known if the request's
    /// response says so, or if nothing else can have created the revision. The service also creates
    /// some revisions by itself.
    pub(crate) makers: BTreeMap<u64, usize>,
    /// The state at each revision, if it can be derived.
    pub(crate) states: BTreeMap<u64, Present>,
    /// Responses that contradict each other in every order of the calls. Each entry has a
    /// description and the IDs of the calls.
    pub(crate) contradictions: Vec<(String, Vec<u64>)>,
    /// For each revision, a time by which the account had reached it, and the call that proves
    /// this.
    since: BTreeMap<u64, (u64, u64)>,
    /// For each revision, the latest time at which the account had certainly not exceeded it.
    until: BTreeMap<u64, u64>,
    /// When a purge was first seen.
    pub(crate) purged_since: u64,
}

impl AccountHistory<'_> {
    /// The earliest time at which the account was certainly at this revision or a later one, and
    /// the call that proves it.
    pub(crate) fn earliest_proof_of_revision(&self, revision: u64) -> Option<(u64, u64)> {
        self.since.range(revision..).map(|(_, proof)| *proof).min()
    }

    /// The latest time at which the account was certainly at this revision or an earlier one.
    pub(crate) fn latest_time_at_or_below_revision(&self, revision: u64) -> u64 {
        self.until
            .range(..=revision)
            .map(|(_, until)| *until)
            .max()
            .unwrap_or(0)
    }

    /// Whether a request to delete the account may have taken effect.
    pub(crate) fn may_have_been_deleted(&self, requests: &[Request<'_>]) -> bool {
        self.requests.iter().any(|at| {
            let request = &requests[*at];
            request.input.may_lead_to_purge() && request.may_have_effect()
        })
    }
}

/// The facts derived from a history, which all judges share.
#[derive(Debug)]
pub(crate) struct Evidence<'h> {
    pub(crate) history: &'h History,
    pub(crate) requests: Vec<Request<'h>>,
    pub(crate) tracks: BTreeMap<&'h str, AccountHistory<'h>>,
}

impl<'h> Evidence<'h> {
    pub(crate) fn of(history: &'h History) -> Self {
        let requests = group_requests(history);
        let mut tracks: BTreeMap<&'h str, AccountHistory<'h>> = BTreeMap::new();
        for (at, request) in requests.iter().enumerate() {
            tracks.entry(request.account).or_default().requests.push(at);
        }
        for operation in &history.operations {
            for observed in observations(operation) {
                tracks
                    .entry(observed.account)
                    .or_default()
                    .observations
                    .push(observed);
            }
        }
        // An export lists all accounts. So an account missing from it does not exist, or was
        // purged.
        for operation in &history.operations {
            let (Input::Export { consistency }, Some(Output::Page { accounts, last: true })) =
                (&operation.input, successful_output(operation))
            else {
                continue;
            };
            let listed: BTreeSet<&str> = accounts.iter().map(|view| view.account.as_str()).collect();
            for (account, track) in tracks
                .iter_mut()
                .filter(|(account, _)| !listed.contains(*account))
            {
                track.observations.push(Observation {
                    by: operation,
                    account,
                    seen: ObservedState::Gone,
                    freshness: freshness_of(*consistency),
                });
            }
        }
        for track in tracks.values_mut() {
            track.purged_since = NEVER;
            collect_account_views(track);
            match_revisions_to_requests(track, &requests);
            derive_revision_time_bounds(track, &requests);
        }
        Evidence {
            history,
            requests,
            tracks,
        }
    }

    /// Every identifier in the history, with the accounts that requested it or were seen with it.
    pub(crate) fn accounts_by_identifier(&self) -> BTreeMap<&'h str, BTreeSet<&'h str>> {
        let mut found: BTreeMap<&'h str, BTreeSet<&'h str>> = BTreeMap::new();
        for request in &self.requests {
            for identifier in request.input.added_identifiers() {
                found.entry(identifier).or_default().insert(request.account);
            }
        }
        for (account, track) in &self.tracks {
            for (view, _) in track.views.values() {
                for identifier in &view.identifiers {
                    found.entry(identifier).or_default().insert(account);
                }
            }
        }
        for operation in &self.history.operations {
            if let Input::Lookup { identifier, .. } = &operation.input {
                found.entry(identifier).or_default();
            }
        }
        found
    }
}

fn successful_output(operation: &Operation) -> Option<&Output> {
    match &operation.outcome {
        Outcome::Ok { output, .. } => Some(output),
        Outcome::DefinitelyNot(_) | Outcome::Unknown => None,
    }
}

fn freshness_of(consistency: Consistency) -> Freshness {
    match consistency {
        Consistency::Linearizable => Freshness::Linearizable,
        Consistency::Stale { .. } | Consistency::AtLeast { .. } => Freshness::Old,
    }
}

/// What an answer shows about accounts.
pub(crate) fn observations(operation: &Operation) -> Vec<Observation<'_>> {
    let Some(output) = successful_output(operation) else {
        return Vec::new();
    };
    let freshness = operation.input.consistency().map_or(Freshness::Old, freshness_of);
    observations_in_output(operation, output, freshness)
}

fn observations_in_output<'h>(
    operation: &'h Operation,
    output: &'h Output,
    freshness: Freshness,
) -> Vec<Observation<'h>> {
    let observed = |account: &'h str, seen| Observation {
        by: operation,
        account,
        seen,
        freshness,
    };
    let view = |view: &'h AccountView| observed(&view.account, ObservedState::View(view));
    match (output, &operation.input) {
        (Output::Account(found) | Output::Changed { account: found, .. }, _) => vec![view(found)],
        (
            Output::Batch {
                accounts, not_found, ..
            },
            _,
        ) => {
            let gone = not_found
                .iter()
                .map(|account| observed(account, ObservedState::Gone));
            accounts.iter().map(view).chain(gone).collect()
        }
        (Output::Page { accounts, .. }, _) => accounts.iter().map(view).collect(),
        (Output::NotFound, Input::Get { account, .. }) => vec![observed(account, ObservedState::NotFound)],
        (Output::Purged, Input::Get { account, .. }) => vec![observed(account, ObservedState::Purged)],
        (Output::NotFound | Output::Purged | Output::Imported { .. } | Output::Touched { .. }, _) => {
            Vec::new()
        }
    }
}

/// Collects the records of the account that answers showed. Reports two records that differ
/// although they have the same revision.
fn collect_account_views(track: &mut AccountHistory<'_>) {
    for observed in &track.observations {
        match observed.seen {
            ObservedState::View(view) => {
                // The answer to a retry may contain a tombstone.
                if view.state == State::Deleted {
                    track.purged_since = track.purged_since.min(observed.return_time());
                }
                let known = track.views.entry(view.revision).or_insert((view, observed.by.id));
                if known.0 != view {
                    let message = format!(
                        "account {} has two different records at revision {}: {:?} and {view:?}",
                        view.account, view.revision, known.0
                    );
                    track
                        .contradictions
                        .push((message, vec![known.1, observed.by.id]));
                }
            }
            ObservedState::Purged => track.purged_since = track.purged_since.min(observed.return_time()),
            ObservedState::NotFound | ObservedState::Gone => {}
        }
    }
}

/// Determines which request created each revision, and the account's state at that revision.
fn match_revisions_to_requests(track: &mut AccountHistory<'_>, requests: &[Request<'_>]) {
    for at in &track.requests {
        let Some(revision) = requests[*at].created_revision() else {
            continue;
        };
        if let Some(other) = track.makers.insert(revision, *at) {
            let message = format!(
                "the answers to two requests both say that they created revision {revision} of account {}",
                requests[*at].account
            );
            let calls = requests[other]
                .call_ids()
                .chain(requests[*at].call_ids())
                .collect();
            track.contradictions.push((message, calls));
        }
    }
    let mut open: Vec<usize> = track
        .requests
        .iter()
        .copied()
        .filter(|at| requests[*at].fate == RequestOutcome::Unknown)
        .collect();
    let last = track
        .makers
        .keys()
        .chain(track.views.keys())
        .max()
        .copied()
        .unwrap_or(0);
    let mut before = Some(Account::Absent);
    for revision in 1..=last {
        let view = track.views.get(&revision);
        let mut now = view.map(|(view, _)| Present::of(view).map_or(Account::Purged, Account::Present));
        match (track.makers.get(&revision), &before) {
            (Some(at), Some(before)) if now.is_none() => {
                now = match model::evaluate(before, requests[*at].input) {
                    model::Evaluation::Becomes(next) => Some(next),
                    model::Evaluation::Stays | model::Evaluation::No(_) => None,
                };
            }
            // The service may have created this revision by itself (a purge or an expiry), so do
            // not attribute it to a request with an unknown outcome.
            (None, Some(before)) if may_have_changed_without_request(before, now.as_ref()) => {}
            (None, Some(before)) => {
                // Find the unanswered requests that would turn the previous state into the observed
                // one.
                let leads_to =
                    |at: usize| model::state_after(before, requests[at].input, &RequestOutcome::Unknown);
                let fits = |at: &usize| {
                    leads_to(*at).is_some_and(|next| now.as_ref().is_none_or(|now| next == *now))
                };
                let mut fitting = open.iter().copied().filter(fits);
                let only = fitting.next().filter(|_| fitting.next().is_none());
                if let Some(at) = only {
                    now = leads_to(at);
                    track.makers.insert(revision, at);
                    open.retain(|other| *other != at);
                }
            }
            _ => {}
        }
        if let Some(Account::Present(present)) = &now {
            track.states.insert(revision, present.clone());
        }
        before = now;
    }
}

/// Whether the service may have created the next revision by itself, because a restriction ended or
/// a purge was due. `now` is the account's state at that revision, if a response shows it.
fn may_have_changed_without_request(before: &Account, now: Option<&Account>) -> bool {
    let ended = model::state_after_restriction_end(before);
    let may_be_restriction_end = ended.is_some_and(|ended| now.is_none_or(|now| ended == *now));
    // Only an observed revision can be a purge. An unobserved revision is always followed by later
    // ones here, and a purge creates an account's last revision.
    let may_be_purge = now.is_some_and(|now| model::state_after_purge(before).as_ref() == Some(now));
    may_be_restriction_end || may_be_purge
}

fn derive_revision_time_bounds(track: &mut AccountHistory<'_>, requests: &[Request<'_>]) {
    let mut since = |revision: u64, time: u64, by: u64| {
        if revision > 0 && time < NEVER {
            let known = track.since.entry(revision).or_insert((time, by));
            *known = (*known).min((time, by));
        }
    };
    let mut until = |revision: u64, time: u64| {
        let known = track.until.entry(revision).or_insert(time);
        *known = time.max(*known);
    };
    for observed in &track.observations {
        since(
            observed.seen.min_revision(),
            observed.return_time(),
            observed.by.id,
        );
        match observed.seen {
            ObservedState::View(view) if observed.is_linearizable() => {
                until(view.revision, observed.by.invoked)
            }
            ObservedState::NotFound if observed.is_linearizable() => until(0, observed.by.invoked),
            _ => {}
        }
    }
    for at in &track.requests {
        let request = &requests[*at];
        if let RequestOutcome::Done { revision, .. } = request.fate {
            since(revision, request.answered, request.calls[0].id);
        }
    }
    for (revision, at) in &track.makers {
        until(revision - 1, requests[*at].invoked);
    }
}
