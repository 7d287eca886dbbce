//! Durability: everything that was acknowledged, or that any read has seen, is still there later
//! and at the end.
//!
//! *Algorithm.* An account's revision never decreases. So it is enough to know the highest revision
//! that was certainly reached. Each linearizable read must show at least the highest revision that
//! was known before the read began. Each replica's rows at the end must have the highest revision
//! of the whole run. Two records of an account with the same revision must be equal. Nothing may
//! exist without a request: an account's revision must not exceed the number of requests that may
//! have had an effect.
//!
//! *What it cannot detect.* A wrong record at a revision that a later revision has replaced.
//! `order` and `linearizability` check that.

use std::collections::BTreeMap;

use super::Verdict;
use super::evidence::{AccountHistory, Evidence, NEVER, ObservedState, RequestOutcome};
use crate::history::{AccountView, EndState, History, State};

const JUDGE: &str = "durability";

/// Checks every account in the reads, and in each replica's rows at the end.
pub fn check_durability(history: &History, ends: &[EndState]) -> Verdict {
    let evidence = Evidence::of(history);
    let mut verdict = Verdict::default();
    for (account, track) in &evidence.tracks {
        check_no_rollback(account, track, &evidence, &mut verdict);
    }
    for end in ends {
        check_final_rows(&evidence, end, &mut verdict);
        check_change_log(end, &mut verdict);
    }
    for pair in ends.windows(2) {
        let [one, other] = pair else { continue };
        if one.applied != other.applied {
            continue;
        }
        verdict.checked += 1;
        for (family, rows) in &one.rows {
            if other.rows.get(family) != Some(rows) {
                let message = format!(
                    "nodes {} and {} have both applied log index {}, but their rows of {family} differ",
                    one.node, other.node, one.applied
                );
                verdict.report_violation(JUDGE, message, []);
            }
        }
    }
    verdict
}

/// Each linearizable read must show at least what had been seen or acknowledged before it began.
fn check_no_rollback(
    account: &str,
    track: &AccountHistory<'_>,
    evidence: &Evidence<'_>,
    verdict: &mut Verdict,
) {
    // One tuple for each revision that a response has shown: the response's time, the revision, and
    // the call's ID.
    let mut known: Vec<(u64, u64, u64)> = Vec::new();
    for observed in &track.observations {
        known.push((
            observed.return_time(),
            observed.seen.min_revision(),
            observed.by.id,
        ));
    }
    for request in track.requests.iter().map(|at| &evidence.requests[*at]) {
        if let RequestOutcome::Done { revision, .. } = request.fate {
            known.push((request.answered, revision, request.calls[0].id));
        }
    }
    known.sort_unstable();
    let mut reads: Vec<_> = track
        .observations
        .iter()
        .filter(|observed| observed.is_linearizable())
        .collect();
    reads.sort_by_key(|observed| observed.by.invoked);
    let purgeable = track.may_have_been_deleted(&evidence.requests);
    let mut known = known.into_iter().peekable();
    let mut highest = (0, 0);
    for read in reads {
        while let Some((_, revision, by)) = known.next_if(|(time, ..)| *time < read.by.invoked) {
            highest = highest.max((revision, by));
        }
        verdict.checked += 1;
        let wrong = match read.seen {
            ObservedState::View(view) if view.revision < highest.0 => "is at an earlier revision again",
            ObservedState::View(_) if track.purged_since < read.by.invoked => "exists again after its purge",
            ObservedState::NotFound if highest.0 > 0 => "is missing",
            ObservedState::Gone if highest.0 > 0 && !purgeable => "is missing",
            ObservedState::Purged if !purgeable => "was purged although no request deleted it",
            _ => continue,
        };
        let message = format!(
            "account {account} {wrong}: {:?}, although revision {} had been seen or acknowledged before",
            read.seen, highest.0
        );
        verdict.report_violation(
            JUDGE,
            message,
            [highest.1, read.by.id].into_iter().filter(|id| *id > 0),
        );
    }
}

/// A replica's rows at the end must contain everything that was acknowledged or seen, and nothing
/// that was never requested.
fn check_final_rows(evidence: &Evidence<'_>, end: &EndState, verdict: &mut Verdict) {
    let rows: BTreeMap<&str, &AccountView> = end
        .accounts
        .iter()
        .map(|view| (view.account.as_str(), view))
        .collect();
    for (account, track) in &evidence.tracks {
        verdict.checked += 1;
        let mut violation = |what: String, by: Vec<u64>| {
            verdict.report_violation(
                JUDGE,
                format!("at the end on node {}, account {account} {what}", end.node),
                by,
            );
        };
        let known = highest_proven_revision(track);
        let Some(row) = rows.get(account) else {
            if known.0 > 0 {
                violation(
                    format!("is missing, but had reached revision {}", known.0),
                    vec![known.1],
                );
            }
            continue;
        };
        if row.revision < known.0 {
            violation(
                format!("is at revision {}, but had reached {}", row.revision, known.0),
                vec![known.1],
            );
        }
        let purged = row.state == State::Deleted;
        if purged && !track.may_have_been_deleted(&evidence.requests) {
            violation("was purged although no request deleted it".into(), vec![]);
        }
        if !purged && track.purged_since < NEVER {
            violation("exists, but had been purged".into(), vec![]);
        }
        if let Some((view, by)) = track.views.get(&row.revision)
            && *view != *row
        {
            violation(format!("is {row:?}, but had been seen as {view:?}"), vec![*by]);
        }
        let possible = track
            .requests
            .iter()
            .map(|at| &evidence.requests[*at])
            .filter(|request| request.may_have_effect());
        // A temporary restriction makes two revisions: one when it is added, and one when it
        // expires.
        let changes = possible.map(|request| 1 + u64::from(request.input.adds_temporary_restriction()));
        let most = changes.sum::<u64>() + u64::from(purged);
        if row.revision > most {
            violation(
                format!(
                    "is at revision {}, but at most {most} changes were requested",
                    row.revision
                ),
                vec![],
            );
        }
    }
    for account in rows
        .keys()
        .filter(|account| !evidence.tracks.contains_key(*account))
    {
        let message = format!(
            "at the end on node {}, account {account} exists, although no request created it",
            end.node
        );
        verdict.report_violation(JUDGE, message, []);
    }
}

/// The highest revision that the account has certainly reached, and a call that shows it.
fn highest_proven_revision(track: &AccountHistory<'_>) -> (u64, u64) {
    let mut highest = (0, 0);
    let mut revision = 1;
    while let Some((_, by)) = track.earliest_proof_of_revision(revision) {
        highest = (revision, by);
        revision += 1;
    }
    highest
}

/// The change log must contain each revision of each account exactly once, in order.
fn check_change_log(end: &EndState, verdict: &mut Verdict) {
    let mut last: BTreeMap<&str, u64> = BTreeMap::new();
    let mut position = 0;
    for change in &end.changes {
        let before = last.insert(&change.account, change.revision);
        let follows = match before {
            Some(before) => change.revision == before + 1,
            None => change.revision == 1 || end.changes_from > 0,
        };
        if !follows || change.position < position {
            let message = format!(
                "in the change log of node {}, {change:?} comes after revision {} of its account and after position {position}",
                end.node,
                before.unwrap_or(0)
            );
            verdict.report_violation(JUDGE, message, []);
        }
        position = change.position;
    }
    for row in &end.accounts {
        verdict.checked += 1;
        let logged = last.get(row.account.as_str()).copied();
        let whole = logged == Some(row.revision) || (logged.is_none() && end.changes_from > 0);
        if !whole {
            let message = format!(
                "on node {}, account {} is at revision {}, but its last revision in the change log is {logged:?}",
                end.node, row.account, row.revision
            );
            verdict.report_violation(JUDGE, message, []);
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::{Consistency, Outcome, Output};
    use crate::judges::mock_service::random_run;
    use crate::judges::testing::*;

    fn rejects(history: &History, accounts: &[AccountView]) -> bool {
        let end = EndState {
            accounts: accounts.to_vec(),
            changes_from: 1,
            ..EndState::default()
        };
        !check_durability(history, &[end]).violations.is_empty()
    }

    #[test]
    fn replicas_with_different_rows_are_rejected() {
        let end = |node, applied, checksum| EndState {
            node,
            applied,
            rows: BTreeMap::from([("request".to_owned(), (3, checksum))]),
            ..EndState::default()
        };
        let judged = |ends: &[EndState]| check_durability(&History::default(), ends).violations.len();
        assert_eq!(judged(&[end(1, 7, 11), end(2, 7, 11)]), 0);
        assert_eq!(judged(&[end(1, 7, 11), end(2, 7, 12)]), 1);
        assert_eq!(
            judged(&[end(1, 7, 11), end(2, 8, 12)]),
            0,
            "replicas at different log indexes may differ"
        );
    }

    #[test]
    fn a_vanished_write_is_rejected() {
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        history.ok((20, 30), update("a", "f2"), changed(view("a", 2, "f2", &[])));
        assert!(!rejects(&history, &[view("a", 2, "f2", &[])]));
        assert!(rejects(&history, &[view("a", 1, "f1", &[])]));
        assert!(rejects(&history, &[view("a", 2, "f1", &[])]));
        assert!(rejects(&history, &[]));
        // More revisions than requests.
        assert!(rejects(&history, &[view("a", 3, "f2", &[])]));
        assert!(rejects(
            &history,
            &[view("a", 2, "f2", &[]), view("b", 1, "f3", &[])]
        ));
        history.ok((40, 50), get("a"), Output::NotFound);
        assert!(rejects(&history, &[view("a", 2, "f2", &[])]));
    }

    #[test]
    fn a_write_seen_by_a_stale_read_may_not_vanish() {
        let mut history = History::default();
        history.unknown((0, 10), create("a", "f1", &[]));
        assert!(!rejects(&history, &[]));
        assert!(!rejects(&history, &[view("a", 1, "f1", &[])]));
        let any = Consistency::Stale { max_ms: None };
        history.ok(
            (20, 30),
            get_with("a", any),
            Output::Account(view("a", 1, "f1", &[])),
        );
        assert!(rejects(&history, &[]));
        let mut back = history.clone();
        back.ok((40, 50), get_with("a", any), Output::NotFound);
        assert!(!rejects(&back, &[view("a", 1, "f1", &[])]));
        history.ok((40, 50), get("a"), Output::NotFound);
        assert!(rejects(&history, &[view("a", 1, "f1", &[])]));
    }

    #[test]
    fn a_tombstone_needs_a_deletion_and_stays() {
        let tombstone = AccountView {
            state: State::Deleted,
            ..view("a", 3, "", &[])
        };
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        assert!(rejects(&history, std::slice::from_ref(&tombstone)));
        let pending = AccountView {
            state: State::PendingDeletion,
            ..view("a", 2, "f1", &[])
        };
        history.ok((20, 30), delete("a"), changed(pending.clone()));
        assert!(!rejects(&history, std::slice::from_ref(&tombstone)));
        history.ok((40, 50), get("a"), Output::Purged);
        assert!(!rejects(&history, &[tombstone]));
        assert!(rejects(&history, std::slice::from_ref(&pending)));
        history.ok((60, 70), get("a"), Output::Account(pending));
        assert!(rejects(&history, &[]));
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]

        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_durability(&run.history, &[run.end.clone(), run.end]);
            prop_assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        }

        #[test]
        fn a_lost_row_and_a_lost_change_are_found(seed: u64) {
            let run = random_run(seed, 60);
            let seen = run.history.operations.iter().any(|operation| {
                matches!(operation.outcome, Outcome::Ok { output: Output::Changed { .. }, .. })
            });
            if seen {
                let mut older = run.end.clone();
                older.accounts.retain(|row| row.revision == 0);
                prop_assert!(!check_durability(&run.history, &[older]).violations.is_empty());
                let mut trimmed = run.end.clone();
                trimmed.changes.pop();
                prop_assert!(!check_durability(&run.history, &[run.end, trimmed]).violations.is_empty());
            }
        }
    }
}
