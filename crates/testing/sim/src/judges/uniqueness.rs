//! Uniqueness: at any moment, an identifier belongs to at most one account, and accounts and claims
//! agree.
//!
//! *Algorithm.* Accounts are compared at the same moment, in four ways:
//!
//! - within one answer that contains several accounts;
//! - in periods for which answers prove that an account had an identifier (from the first answer
//!   that shows it to the last call that still found it);
//! - at one log index, where the replicas' change logs show when each account changed;
//! - in each replica's rows at the end.
//!
//! Quarantines are checked by the log's clock, which the service uses too. The update time of the
//! revision that removed an identifier is compared with that of the revision that added it to
//! another account. A purge removes all identifiers of an account, and must not happen before the
//! grace period has ended.
//!
//! *What it cannot detect.* Identifiers of revisions that no answer shows. No judge detects a
//! quarantine that is too long: refusals of a removed identifier are accepted until another account
//! has it. Quarantines are not checked for identifiers that may have been moved to another account,
//! and for accounts of which an identifier may have been released, because these have none.

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use super::evidence::{AccountHistory, Evidence};
use crate::history::{AccountView, ChangeKind, EndState, History, Input, Outcome, Output, Rules, State};

const JUDGE: &str = "uniqueness";

/// Checks every identifier in the answers, and in each replica's rows at the end.
pub fn check_uniqueness(history: &History, ends: &[EndState], rules: &Rules) -> Verdict {
    let evidence = Evidence::of(history);
    let mut verdict = Verdict::default();
    check_unique_within_answers(history, &mut verdict);
    let ownerships: Vec<Ownership<'_>> = evidence
        .tracks
        .iter()
        .flat_map(|(account, track)| find_ownerships(account, track, &evidence, ends))
        .collect();
    let mut by_identifier: BTreeMap<&str, Vec<&Ownership<'_>>> = BTreeMap::new();
    for ownership in &ownerships {
        by_identifier
            .entry(ownership.identifier)
            .or_default()
            .push(ownership);
    }
    for (identifier, ownerships) in by_identifier {
        verdict.checked += 1;
        for (at, one) in ownerships.iter().enumerate() {
            for other in ownerships[at + 1..]
                .iter()
                .filter(|other| other.account != one.account)
            {
                check_no_overlap(identifier, one, other, &mut verdict);
                check_quarantine(identifier, one, other, rules, &mut verdict);
                check_quarantine(identifier, other, one, rules, &mut verdict);
            }
        }
    }
    for track in evidence.tracks.values() {
        check_grace_period(track, &evidence, rules, &mut verdict);
    }
    for end in ends {
        check_identifier_claims(end, &mut verdict);
        check_purge_times(end, &mut verdict);
        check_single_owner_in_change_log(&evidence, end, &mut verdict);
    }
    verdict
}

/// In one answer, no two accounts may have the same identifier, and the account found by a lookup
/// must have the requested one.
fn check_unique_within_answers(history: &History, verdict: &mut Verdict) {
    for operation in &history.operations {
        let Outcome::Ok { output, .. } = &operation.outcome else {
            continue;
        };
        match (output, &operation.input) {
            (Output::Batch { accounts, .. } | Output::Page { accounts, .. }, _) => {
                verdict.checked += 1;
                if let Some((identifier, one, other)) = find_shared_identifier(accounts) {
                    let message = format!(
                        "one answer shows identifier {identifier} for both accounts {one} and {other}"
                    );
                    verdict.report_violation(JUDGE, message, [operation.id]);
                }
            }
            (Output::Account(view), Input::Lookup { identifier, .. }) => {
                verdict.checked += 1;
                if !view.identifiers.contains(identifier) {
                    let message = format!(
                        "a lookup of {identifier} returned account {}, which does not have it",
                        view.account
                    );
                    verdict.report_violation(JUDGE, message, [operation.id]);
                }
            }
            _ => {}
        }
    }
}

fn find_shared_identifier(accounts: &[AccountView]) -> Option<(&str, &str, &str)> {
    let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
    for view in accounts {
        for identifier in &view.identifiers {
            if let Some(other) = owners.insert(identifier, &view.account)
                && other != view.account
            {
                return Some((identifier, other, &view.account));
            }
        }
    }
    None
}

/// Consecutive revisions at which an account certainly had an identifier.
#[derive(Debug)]
struct Ownership<'h> {
    identifier: &'h str,
    account: &'h str,
    /// The period in which the account certainly had the identifier: its start and end in simulated
    /// time, and the ID of the call that proves the start.
    certain: Option<(u64, u64, u64)>,
    /// When the account got the identifier, in milliseconds by the Raft log's timestamps. `None` if
    /// this is unknown.
    taken_ms: Option<u64>,
    /// When the account gave up the identifier, in milliseconds by the Raft log's timestamps.
    /// `None` if this is unknown, or if the identifier may have had no quarantine.
    left_ms: Option<u64>,
}

fn find_ownerships<'h>(
    account: &'h str,
    track: &AccountHistory<'h>,
    evidence: &Evidence<'h>,
    ends: &[EndState],
) -> Vec<Ownership<'h>> {
    let time_of = |revision: u64| {
        let seen = track.views.get(&revision).map(|(view, _)| view.update_time_ms);
        seen.filter(|time| *time > 0)
    };
    // A purge removes all identifiers, so the tombstone's update time is the time of their removal.
    let purged_ms = |revision: u64| {
        let rows = ends.iter().flat_map(|end| &end.accounts);
        let mut tombstones = rows
            .filter(|row| row.account == account && row.state == State::Deleted && row.revision == revision);
        tombstones.next().map(|row| row.update_time_ms)
    };
    let holds = |revision: u64, identifier: &str| {
        let state = track.states.get(&revision)?;
        Some(state.identifiers.contains(identifier))
    };
    let mut found = Vec::new();
    let identifiers: BTreeSet<&'h str> = track
        .views
        .values()
        .flat_map(|(view, _)| view.identifiers.iter().map(String::as_str))
        .collect();
    for identifier in identifiers {
        let mut first: Option<u64> = None;
        for revision in track.states.keys().copied() {
            if holds(revision, identifier) != Some(true) {
                continue;
            }
            let from = *first.get_or_insert(revision);
            if holds(revision + 1, identifier) == Some(true) {
                continue;
            }
            first = None;
            let since = track.earliest_proof_of_revision(from);
            let until = track.latest_time_at_or_below_revision(revision);
            let taken = from == 1 || holds(from - 1, identifier) == Some(false);
            let left = holds(revision + 1, identifier) == Some(false);
            found.push(Ownership {
                identifier,
                account,
                certain: since
                    .filter(|(since, _)| *since < until)
                    .map(|(since, by)| (since, until, by)),
                taken_ms: time_of(from).filter(|_| taken),
                left_ms: match left {
                    _ if may_have_skipped_quarantine(track, identifier, evidence) => None,
                    true => time_of(revision + 1),
                    false => purged_ms(revision + 1),
                },
            });
        }
    }
    found
}

/// Whether the identifier may have skipped its quarantine (the period in which other accounts
/// cannot take it). That happens if it was moved to another account, alone or in a merge, or was
/// released early.
fn may_have_skipped_quarantine(
    track: &AccountHistory<'_>,
    identifier: &str,
    evidence: &Evidence<'_>,
) -> bool {
    let requests = track.requests.iter().map(|at| &evidence.requests[*at]);
    requests
        .filter(|request| request.may_have_effect())
        .any(|request| match request.input {
            Input::Lose { identifier: lost, .. } => lost == identifier,
            Input::Vanish { .. } => true,
            Input::Touch { kind, .. } => *kind == ChangeKind::IdentifierReleased,
            _ => false,
        })
}

fn check_no_overlap(identifier: &str, one: &Ownership<'_>, other: &Ownership<'_>, verdict: &mut Verdict) {
    let (Some(a), Some(b)) = (one.certain, other.certain) else {
        return;
    };
    if a.0.max(b.0) < a.1.min(b.1) {
        let message = format!(
            "accounts {} and {} certainly had identifier {identifier} at the same time, from {} to {} ns",
            one.account,
            other.account,
            a.0.max(b.0),
            a.1.min(b.1)
        );
        verdict.report_violation(JUDGE, message, [a.2, b.2]);
    }
}

fn check_quarantine(
    identifier: &str,
    left: &Ownership<'_>,
    taken: &Ownership<'_>,
    rules: &Rules,
    verdict: &mut Verdict,
) {
    let (Some(left_ms), Some(taken_ms)) = (left.left_ms, taken.taken_ms) else {
        return;
    };
    if left_ms <= taken_ms && taken_ms < left_ms + rules.quarantine_ms {
        let message = format!(
            "account {} got identifier {identifier} at log time {taken_ms} ms, only {} ms after {} had given it up; the \
             quarantine is {} ms",
            taken.account,
            taken_ms - left_ms,
            left.account,
            rules.quarantine_ms
        );
        verdict.report_violation(
            JUDGE,
            message,
            taken.certain.iter().chain(&left.certain).map(|(_, _, by)| *by),
        );
    }
}

/// The purge must not be due before the end of the grace period.
fn check_grace_period(
    track: &AccountHistory<'_>,
    evidence: &Evidence<'_>,
    rules: &Rules,
    verdict: &mut Verdict,
) {
    for (revision, at) in &track.makers {
        let request = &evidence.requests[*at];
        let Some((view, _)) = track.views.get(revision) else {
            continue;
        };
        let due = view.update_time_ms + rules.deletion_grace_ms;
        if matches!(request.input, Input::Delete { .. }) && view.purge_time_ms.is_some_and(|told| told < due)
        {
            let message = format!("{view:?} is to be purged before its grace period ends at {due} ms");
            verdict.report_violation(JUDGE, message, request.call_ids());
        }
    }
}

/// No account may be purged before its purge is due.
fn check_purge_times(end: &EndState, verdict: &mut Verdict) {
    for view in end.accounts.iter().filter(|view| view.state == State::Deleted) {
        if view.purge_time_ms.is_some_and(|due| view.update_time_ms < due) {
            let message = format!(
                "at the end on node {}, {view:?} was purged before it was due",
                end.node
            );
            verdict.report_violation(JUDGE, message, []);
        }
    }
}

/// Each identifier of each account must have a claim (a row that records its owner) naming that
/// account. Each active claim must name an account that has the identifier.
fn check_identifier_claims(end: &EndState, verdict: &mut Verdict) {
    let mut violation = |what: String| {
        verdict.report_violation(JUDGE, format!("at the end on node {}, {what}", end.node), []);
    };
    if let Some((identifier, one, other)) = find_shared_identifier(&end.accounts) {
        violation(format!(
            "accounts {one} and {other} both have identifier {identifier}"
        ));
    }
    let mut held: BTreeMap<&str, &str> = BTreeMap::new();
    for claim in &end.claims {
        match (&claim.identifier, claim.quarantined_until_ms) {
            (None, _) => violation(format!(
                "account {} has a claim that belongs to no identifier of the run",
                claim.owner
            )),
            (Some(identifier), None) => {
                if let Some(other) = held.insert(identifier, &claim.owner) {
                    violation(format!(
                        "identifier {identifier} has claims of {other} and of {}",
                        claim.owner
                    ));
                }
            }
            (Some(_), Some(_)) => {}
        }
    }
    let mut listed: BTreeSet<(&str, &str)> = BTreeSet::new();
    for view in end.accounts.iter().filter(|view| view.state != State::Deleted) {
        for identifier in &view.identifiers {
            listed.insert((identifier, &view.account));
            match held.get(identifier.as_str()) {
                Some(owner) if *owner == view.account => {}
                claim => violation(format!(
                    "account {} has identifier {identifier}, but the claim belongs to {claim:?}",
                    view.account
                )),
            }
        }
    }
    for (identifier, owner) in held {
        if !listed.contains(&(identifier, owner)) {
            violation(format!(
                "the claim on {identifier} belongs to {owner}, which does not have the identifier"
            ));
        }
    }
    verdict.checked += end.claims.len() as u64;
}

/// Goes through the change log. When an account gets an identifier, no other account may have it.
fn check_single_owner_in_change_log(evidence: &Evidence<'_>, end: &EndState, verdict: &mut Verdict) {
    let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
    for change in &end.changes {
        let Some((account, track)) = evidence.tracks.get_key_value(change.account.as_str()) else {
            continue;
        };
        let state = track.states.get(&change.revision);
        if state.is_none() && change.kind != ChangeKind::Purged {
            // Forget which identifiers this account owns, because it may have given up any of them.
            owners.retain(|_, owner| owner != account);
            continue;
        }
        verdict.checked += 1;
        owners.retain(|identifier, owner| {
            owner != account || state.is_some_and(|state| state.identifiers.contains(*identifier))
        });
        for identifier in state.iter().flat_map(|state| &state.identifiers) {
            if let Some(other) = owners.insert(identifier, account)
                && other != *account
            {
                let message = format!(
                    "at log index {}, account {account} got identifier {identifier} while {other} still had it",
                    change.position
                );
                let maker = track.makers.get(&change.revision);
                let by = maker.into_iter().flat_map(|at| evidence.requests[*at].call_ids());
                verdict.report_violation(JUDGE, message, by);
            }
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::{Change, ClaimView};
    use crate::judges::mock_service::{RULES, random_run};
    use crate::judges::testing::*;

    fn rejects(history: &History, ends: &[EndState]) -> bool {
        !check_uniqueness(history, ends, &RULES).violations.is_empty()
    }

    #[test]
    fn two_owners_in_one_answer_are_rejected() {
        let mut history = History::default();
        let both = |x: &[&str], y: &[&str]| batch_output(vec![view("a", 1, "f1", x), view("b", 1, "f2", y)]);
        history.ok((0, 10), batch(&["a", "b"]), both(&["x"], &["y"]));
        assert!(!rejects(&history, &[]));
        history.ok((0, 10), batch(&["a", "b"]), both(&["x"], &["x", "y"]));
        assert!(rejects(&history, &[]));
        let mut lookups = History::default();
        lookups.ok((0, 10), lookup("x"), Output::Account(view("a", 1, "f1", &["x"])));
        assert!(!rejects(&lookups, &[]));
        lookups.ok((0, 10), lookup("z"), Output::Account(view("a", 1, "f1", &["x"])));
        assert!(rejects(&lookups, &[]));
    }

    #[test]
    fn two_owners_at_one_time_are_rejected() {
        let history = |last_read| {
            let mut history = History::default();
            history.ok(
                (0, 10),
                create("a", "f1", &["x"]),
                changed(view("a", 1, "f1", &["x"])),
            );
            history.ok(
                (20, 30),
                create("b", "f2", &["x"]),
                changed(view("b", 1, "f2", &["x"])),
            );
            history.ok((50, 60), get("b"), Output::Account(view("b", 1, "f2", &["x"])));
            history.ok(last_read, get("a"), Output::Account(view("a", 1, "f1", &["x"])));
            history
        };
        assert!(rejects(&history((40, 45)), &[]));
        // The first account may have given up the identifier before the other account got it.
        assert!(!rejects(&history((12, 15)), &[]));
    }

    #[test]
    fn a_quarantine_cut_short_is_rejected() {
        let at = |view: AccountView, update_time_ms| AccountView {
            update_time_ms,
            ..view
        };
        let history = |taken_ms| {
            let mut history = History::default();
            history.ok(
                (0, 10),
                create("a", "f1", &["x"]),
                changed(at(view("a", 1, "f1", &["x"]), 1_000)),
            );
            history.ok(
                (20, 30),
                change("a", &[], &["x"]),
                changed(at(view("a", 2, "f1", &[]), 2_000)),
            );
            history.ok(
                (40, 50),
                create("b", "f2", &["x"]),
                changed(at(view("b", 1, "f2", &["x"]), taken_ms)),
            );
            history
        };
        assert!(rejects(&history(2_000 + RULES.quarantine_ms - 1), &[]));
        assert!(!rejects(&history(2_000 + RULES.quarantine_ms), &[]));
    }

    #[test]
    fn a_grace_period_cut_short_is_rejected() {
        let history = |grace_ms| {
            let pending = AccountView {
                state: State::PendingDeletion,
                update_time_ms: 1_000,
                purge_time_ms: Some(1_000 + grace_ms),
                ..view("a", 2, "f1", &[])
            };
            let mut history = History::default();
            history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
            history.ok((20, 30), delete("a"), changed(pending));
            history
        };
        assert!(!rejects(&history(RULES.deletion_grace_ms), &[]));
        assert!(rejects(&history(RULES.deletion_grace_ms - 1), &[]));
        let end = |update_time_ms| EndState {
            accounts: vec![AccountView {
                state: State::Deleted,
                update_time_ms,
                purge_time_ms: Some(5_000),
                ..view("a", 3, "", &[])
            }],
            ..EndState::default()
        };
        assert!(!rejects(&History::default(), &[end(5_000)]));
        assert!(rejects(&History::default(), &[end(4_999)]));
    }

    #[test]
    fn claims_and_accounts_must_agree_at_the_end() {
        let claim = |identifier: Option<&str>, owner: &str, quarantined_until_ms| ClaimView {
            identifier: identifier.map(Into::into),
            owner: owner.into(),
            quarantined_until_ms,
        };
        let judged = |claims: &[ClaimView]| {
            let end = EndState {
                accounts: vec![view("a", 1, "f1", &["x"]), view("b", 1, "f2", &[])],
                claims: claims.to_vec(),
                ..EndState::default()
            };
            rejects(&History::default(), &[end])
        };
        let held = claim(Some("x"), "a", None);
        assert!(!judged(std::slice::from_ref(&held)));
        assert!(!judged(&[held.clone(), claim(Some("y"), "b", Some(9))]));
        // These claims are wrong. In order: missing, of another account, in quarantine, of an
        // identifier that its account does not have, of an identifier that the run does not use.
        assert!(judged(&[]));
        assert!(judged(&[claim(Some("x"), "b", None)]));
        assert!(judged(&[claim(Some("x"), "a", Some(9))]));
        assert!(judged(&[held.clone(), claim(Some("y"), "b", None)]));
        assert!(judged(&[held, claim(None, "b", Some(9))]));
    }

    #[test]
    fn two_owners_at_one_log_index_are_rejected() {
        let mut history = History::default();
        history.ok(
            (0, 90),
            create("a", "f1", &["x"]),
            changed(view("a", 1, "f1", &["x"])),
        );
        history.ok(
            (0, 90),
            change("a", &[], &["x"]),
            changed(view("a", 2, "f1", &[])),
        );
        history.ok(
            (0, 90),
            create("b", "f2", &["x"]),
            changed(view("b", 1, "f2", &["x"])),
        );
        let change = |position, account: &str, revision| Change {
            position,
            time_ms: position,
            account: account.into(),
            revision,
            kind: ChangeKind::Updated,
            request_id: None,
        };
        let judged = |changes: [Change; 3]| {
            let end = EndState {
                changes: changes.to_vec(),
                ..EndState::default()
            };
            rejects(&history, &[end])
        };
        assert!(!judged([change(1, "a", 1), change(2, "a", 2), change(3, "b", 1)]));
        assert!(judged([change(1, "a", 1), change(2, "b", 1), change(3, "a", 2)]));
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]
        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_uniqueness(&run.history, &[run.end], &RULES);
            prop_assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        }

        #[test]
        fn a_lost_claim_is_found(seed: u64) {
            let mut run = random_run(seed, 80);
            let held = |claim: &ClaimView| claim.quarantined_until_ms.is_none();
            if let Some(at) = run.end.claims.iter().position(held) {
                run.end.claims.remove(at);
                prop_assert!(rejects(&run.history, &[run.end]));
            }
        }
    }
}
