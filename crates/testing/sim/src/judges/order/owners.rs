//! Checks at which positions an account certainly had an identifier, and that no two accounts had
//! it at once.
//!
//! The exact position of a change is unknown, but it has bounds. It is at most the position of each
//! answer that shows the change, and at most that of the account's next change. It is above the
//! position of each read that does not show the change yet, and of each answer that came before the
//! change was requested. If two accounts had an identifier, one must have given it up before the
//! other got it. If the bounds allow neither order, both had it at once.

use super::super::Verdict;
use super::super::evidence::{AccountHistory, Evidence, NEVER, ObservedState, RequestOutcome};
use super::{JUDGE, log_position};
use crate::history::{ImportMode, Input};

/// Consecutive revisions at which an account certainly had an identifier.
struct Ownership<'h> {
    account: &'h str,
    /// The account got the identifier at or before this log position.
    begun_by: u64,
    end: OwnershipEnd,
    calls: Vec<u64>,
}

/// How an account's ownership of an identifier ended.
enum OwnershipEnd {
    /// The ownership ended after this log position.
    After(u64),
    /// The ownership ended at an unknown log position, or never.
    Open,
    /// No request can have ended the ownership.
    Never,
}

impl Ownership<'_> {
    /// Whether this ownership can have ended before `other` began.
    fn may_precede(&self, other: &Ownership<'_>) -> bool {
        match self.end {
            // This ownership ended at `position + 1` at the earliest. The other one may have begun
            // at exactly that position: a move changes both accounts at once, and one log entry may
            // hold several changes.
            OwnershipEnd::After(position) => position < other.begun_by,
            OwnershipEnd::Open => true,
            OwnershipEnd::Never => false,
        }
    }
}

pub(super) fn check_identifier_owners(evidence: &Evidence<'_>, verdict: &mut Verdict) {
    let mut answered: Vec<(u64, u64)> = evidence
        .history
        .operations
        .iter()
        .filter_map(|operation| Some((operation.returned?, log_position(operation)?)))
        .collect();
    answered.sort_unstable();
    let mut highest = 0;
    for (_, position) in &mut answered {
        highest = highest.max(*position);
        *position = highest;
    }
    for (identifier, accounts) in evidence.accounts_by_identifier() {
        verdict.checked += 1;
        let ownerships: Vec<Ownership<'_>> = accounts
            .into_iter()
            .flat_map(|account| {
                find_ownerships(
                    account,
                    &evidence.tracks[account],
                    identifier,
                    evidence,
                    &answered,
                )
            })
            .collect();
        for (at, one) in ownerships.iter().enumerate() {
            for other in ownerships[at + 1..]
                .iter()
                .filter(|other| other.account != one.account)
            {
                if !one.may_precede(other) && !other.may_precede(one) {
                    let message = format!(
                        "accounts {} (from position {} at the latest) and {} (from position {} at the latest) had identifier \
                         {identifier} at the same time: neither can have given it up before the other got it",
                        one.account, one.begun_by, other.account, other.begun_by
                    );
                    verdict.report_violation(JUDGE, message, one.calls.iter().chain(&other.calls).copied());
                }
            }
        }
    }
}

fn find_ownerships<'h>(
    account: &'h str,
    track: &AccountHistory<'h>,
    identifier: &str,
    evidence: &Evidence<'h>,
    answered: &[(u64, u64)],
) -> Vec<Ownership<'h>> {
    let holds = |revision: u64| Some(track.states.get(&revision)?.identifiers.contains(identifier));
    let mut found = Vec::new();
    let mut first = None;
    for revision in track.states.keys().copied() {
        if holds(revision) != Some(true) {
            continue;
        }
        let from = *first.get_or_insert(revision);
        let end = match holds(revision + 1) {
            Some(true) => continue,
            Some(false) => OwnershipEnd::After(last_position_before_revision(
                track,
                revision + 1,
                evidence,
                answered,
            )),
            None if may_have_lost_identifier(track, revision, identifier, evidence) => OwnershipEnd::Open,
            None => OwnershipEnd::Never,
        };
        first = None;
        let makers = [from, revision + 1]
            .into_iter()
            .filter_map(|revision| track.makers.get(&revision));
        found.push(Ownership {
            account,
            begun_by: first_position_known_at_revision(track, from, evidence),
            end,
            calls: makers.map(|at| evidence.requests[*at].calls[0].id).collect(),
        });
    }
    found
}

/// Whether the account may have given up the identifier after `revision`, the last revision known
/// to contain it.
fn may_have_lost_identifier(
    track: &AccountHistory<'_>,
    revision: u64,
    identifier: &str,
    evidence: &Evidence<'_>,
) -> bool {
    let later = track
        .states
        .keys()
        .chain(track.makers.keys())
        .any(|other| *other > revision);
    later
        || track
            .requests
            .iter()
            .map(|at| &evidence.requests[*at])
            .any(|request| match request.input {
                input if input.may_lead_to_purge() => {
                    !matches!(request.fate, RequestOutcome::Refused(_) | RequestOutcome::Nothing)
                }
                Input::ChangeIdentifiers { remove, .. } => {
                    request.fate == RequestOutcome::Unknown && remove.iter().any(|one| one == identifier)
                }
                Input::Lose { identifier: lost, .. } => {
                    request.fate == RequestOutcome::Unknown && lost == identifier
                }
                Input::ImportItem {
                    mode, identifiers, ..
                } => {
                    request.fate == RequestOutcome::Unknown
                        && *mode != ImportMode::Patch
                        && !identifiers.iter().any(|one| one == identifier)
                }
                _ => false,
            })
}

/// The lowest log position at which the account is known to have reached this revision.
fn first_position_known_at_revision(
    track: &AccountHistory<'_>,
    revision: u64,
    evidence: &Evidence<'_>,
) -> u64 {
    let shown = track
        .observations
        .iter()
        .filter_map(|observed| match observed.seen {
            ObservedState::View(view) if view.revision >= revision => log_position(observed.by),
            _ => None,
        });
    let told = track
        .makers
        .range(revision..)
        .filter_map(|(_, at)| match evidence.requests[*at].fate {
            RequestOutcome::Done { position, .. } => position,
            _ => None,
        });
    shown.chain(told).min().unwrap_or(NEVER)
}

/// The last log position at which the account had certainly not reached this revision.
fn last_position_before_revision(
    track: &AccountHistory<'_>,
    revision: u64,
    evidence: &Evidence<'_>,
    answered: &[(u64, u64)],
) -> u64 {
    let shown = track
        .observations
        .iter()
        .filter_map(|observed| match observed.seen {
            // A later write in the same log entry may have produced the revision. So a write's
            // response proves only that the revision was absent one position earlier.
            ObservedState::View(view) if view.revision < revision => {
                let is_read = observed.by.input.consistency().is_some();
                Some(log_position(observed.by)?.saturating_sub(u64::from(!is_read)))
            }
            _ => None,
        });
    let asked = track.makers.get(&revision).and_then(|at| {
        let before = answered.partition_point(|(returned, _)| *returned < evidence.requests[*at].invoked);
        Some(answered[before.checked_sub(1)?].1)
    });
    shown.chain(asked).max().unwrap_or(0)
}
