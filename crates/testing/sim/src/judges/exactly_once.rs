//! Exactly once: each request has at most one effect, all its answers agree, and after a definite
//! refusal it never has an effect.
//!
//! *Algorithm.* The first part uses only answers. Each display name is unique to its request. So if
//! it appears at two revisions with another name in between, it was written twice. If its request
//! was refused, it must never appear. A refused request must not have added an identifier, created
//! the account or deleted it either. This is checked if no other request can have done it. The
//! second part uses the change log of each replica, which names the request for each change.
//!
//! *What it cannot detect.* A second effect that no answer shows, if the change log has been
//! trimmed. Items of an import are checked only by answers, not in the change log, because the
//! history does not contain their request ids.

use std::collections::BTreeMap;

use super::Verdict;
use super::evidence::{AccountHistory, Evidence, Request, RequestOutcome};
use crate::history::{
    Change, ChangeKind, EndState, History, ImportAction, ImportMode, Input, LifecycleChange, Operation,
    Outcome, Output, Reason, State,
};

const JUDGE: &str = "exactly_once";

/// Checks every request in the answers, and in the replicas' change logs at the end.
pub fn check_exactly_once(history: &History, ends: &[EndState]) -> Verdict {
    let evidence = Evidence::of(history);
    let mut verdict = Verdict::default();
    for request in &evidence.requests {
        verdict.checked += 1;
        check_answers_agree(request, &mut verdict);
        if matches!(request.fate, RequestOutcome::Refused(_) | RequestOutcome::Nothing) {
            check_refused_without_effect(request, &evidence, &mut verdict);
        }
    }
    for track in evidence.tracks.values() {
        check_fingerprints_written_once(track, &mut verdict);
    }
    for end in ends {
        check_requests_logged_once(&evidence, end, &mut verdict);
    }
    verdict
}

/// The final outcome of a request, as the response to one of its calls reports it.
#[derive(Debug, PartialEq, Eq)]
enum RequestAnswer<'h> {
    Made(u64, Option<ImportAction>),
    Refused(&'h Reason),
    EtagMismatch,
}

/// The request's final outcome according to this call's response. `None` if the response applies
/// only to this attempt.
fn request_answer(call: &Operation) -> Option<RequestAnswer<'_>> {
    match &call.outcome {
        Outcome::Ok {
            output: Output::Changed { revision, .. } | Output::Touched { revision },
            ..
        } => Some(RequestAnswer::Made(*revision, None)),
        Outcome::Ok {
            output: Output::Imported { revision, action },
            ..
        } => Some(RequestAnswer::Made(*revision, Some(*action))),
        Outcome::DefinitelyNot(Reason::EtagMismatch { .. }) => Some(RequestAnswer::EtagMismatch),
        Outcome::DefinitelyNot(reason) if reason.is_recorded_for_retries() => {
            Some(RequestAnswer::Refused(reason))
        }
        _ => None,
    }
}

/// A retry must get the same answer as the first call, if the service stored that answer.
fn check_answers_agree(request: &Request<'_>, verdict: &mut Verdict) {
    let mut first: Option<(RequestAnswer<'_>, &Operation)> = None;
    for call in &request.calls {
        let Some(answer) = request_answer(call).filter(|answer| *answer != RequestAnswer::EtagMismatch)
        else {
            continue;
        };
        match &first {
            None => first = Some((answer, call)),
            Some((before, other)) if !answers_match(before, &answer) => {
                report_mismatch(request, [(before, other), (&answer, call)], verdict)
            }
            Some(_) => {}
        }
    }
    // The service does not store an etag mismatch under the request ID. But if it stored another
    // outcome earlier, the retry must return that outcome instead of a mismatch.
    for call in request
        .calls
        .iter()
        .filter(|call| request_answer(call) == Some(RequestAnswer::EtagMismatch))
    {
        if request.answered < call.invoked
            && let Some((before, other)) = &first
        {
            report_mismatch(
                request,
                [(before, other), (&RequestAnswer::EtagMismatch, call)],
                verdict,
            );
        }
    }
}

fn report_mismatch(
    request: &Request<'_>,
    answers: [(&RequestAnswer<'_>, &Operation); 2],
    verdict: &mut Verdict,
) {
    let [(one, one_call), (other, other_call)] = answers;
    let message = format!(
        "two answers to one request to change account {} differ: {one:?} and {other:?}",
        request.account
    );
    verdict.report_violation(JUDGE, message, [one_call.id, other_call.id]);
}

/// Answers count as equal if they differ only in facts that one of them omits.
fn answers_match(one: &RequestAnswer<'_>, other: &RequestAnswer<'_>) -> bool {
    match (one, other) {
        (RequestAnswer::Refused(one), RequestAnswer::Refused(other)) => {
            std::mem::discriminant(*one) == std::mem::discriminant(*other)
        }
        _ => one == other,
    }
}

/// A refused request must leave no trace.
fn check_refused_without_effect(request: &Request<'_>, evidence: &Evidence<'_>, verdict: &mut Verdict) {
    let Some(track) = evidence.tracks.get(request.account) else {
        return;
    };
    let others = || {
        let others = track.requests.iter().map(|at| &evidence.requests[*at]);
        others.filter(|other| other.may_have_effect())
    };
    let adds = request.input.added_identifiers();
    let alone_adds: Vec<&String> = adds
        .iter()
        .filter(|one| !others().any(|other| other.input.added_identifiers().contains(one)))
        .collect();
    let creates = |input: &Input| match input {
        Input::Create { .. } => true,
        Input::ImportItem { mode, .. } => *mode != ImportMode::Patch,
        _ => false,
    };
    let alone_creates = creates(request.input) && !others().any(|other| creates(other.input));
    let alone_deletes =
        request.input.may_lead_to_purge() && !others().any(|other| other.input.may_lead_to_purge());
    for (view, seen_by) in track.views.values() {
        let trace = if request.input.fingerprint() == Some(view.fingerprint.as_str()) {
            "its display name"
        } else if alone_adds.iter().any(|one| view.identifiers.contains(*one)) {
            "an identifier that no other request adds"
        } else if alone_creates {
            "the account, which no other request creates,"
        } else if alone_deletes && view.state == State::PendingDeletion {
            "a deletion that no other request asks for"
        } else {
            continue;
        };
        let message = format!(
            "a request to change account {} was refused, but {trace} appears at revision {}",
            request.account, view.revision
        );
        verdict.report_violation(JUDGE, message, request.call_ids().chain([*seen_by]));
        return;
    }
}

/// Checks that each display name appears only at consecutive revisions. Only one request writes
/// each name, so a reappearance means that the request took effect twice.
fn check_fingerprints_written_once(track: &AccountHistory<'_>, verdict: &mut Verdict) {
    let mut ended: BTreeMap<&str, u64> = BTreeMap::new();
    let mut now: Option<(&str, u64)> = None;
    for (view, seen_by) in track.views.values() {
        let fingerprint = view.fingerprint.as_str();
        match now {
            Some((before, _)) if before == fingerprint => {}
            Some((before, by)) => drop(ended.insert(before, by)),
            None => {}
        }
        now = Some((fingerprint, *seen_by));
        if let Some(by) = ended.get(fingerprint) {
            let message = format!(
                "the display name {fingerprint} of account {} appears again at revision {} after another name had \
                 replaced it, so it was written twice",
                view.account, view.revision
            );
            verdict.report_violation(JUDGE, message, [*by, *seen_by]);
            return;
        }
    }
}

/// The change log must contain each request at most once, and refused requests not at all. The
/// revision of a successful request must be the one in its answer.
fn check_requests_logged_once(evidence: &Evidence<'_>, end: &EndState, verdict: &mut Verdict) {
    let mut named: BTreeMap<(&str, &str), Vec<&Change>> = BTreeMap::new();
    for change in &end.changes {
        if let Some(id) = &change.request_id {
            named.entry((&change.account, id)).or_default().push(change);
        }
    }
    for request in &evidence.requests {
        let Some(id) = &request.calls[0].request_id else {
            continue;
        };
        verdict.checked += 1;
        let changes = named
            .get(&(request.account, id.as_str()))
            .map_or(&[][..], Vec::as_slice);
        let wrong = match (&request.fate, changes) {
            (_, [_, _, ..]) => "has two effects",
            (RequestOutcome::Refused(_) | RequestOutcome::Nothing, [_]) => "was refused but has an effect",
            (RequestOutcome::Done { .. }, []) if end.changes_from == 0 => "succeeded but has no effect",
            (RequestOutcome::Done { revision, .. }, [change]) if change.revision != *revision => {
                "created another revision than its answer says"
            }
            (_, [change]) if !change_kind_matches_input(request.input, change.kind) => {
                "has an effect of another kind"
            }
            _ => continue,
        };
        let message = format!(
            "in the change log of node {}, request {id} to change account {} {wrong}: {changes:?}",
            end.node, request.account
        );
        verdict.report_violation(JUDGE, message, request.call_ids());
    }
}

fn change_kind_matches_input(input: &Input, kind: ChangeKind) -> bool {
    match input {
        Input::Create { .. } => kind == ChangeKind::Created,
        Input::Update { .. } => kind == ChangeKind::Updated,
        // A merge is recorded as a change of the surviving account's identifiers.
        Input::ChangeIdentifiers { .. } => {
            matches!(kind, ChangeKind::IdentifiersChanged | ChangeKind::Merged)
        }
        Input::Lose { .. } => kind == ChangeKind::IdentifiersChanged,
        Input::Vanish { .. } => kind == ChangeKind::Merged,
        Input::Touch { kind: meant, .. } => kind == *meant,
        Input::Delete { .. } => kind == ChangeKind::DeletionRequested,
        Input::Undelete { .. } => kind == ChangeKind::Undeleted,
        Input::Lifecycle { change, .. } => {
            let purges = *change == LifecycleChange::Purge;
            kind == if purges {
                ChangeKind::Purged
            } else {
                ChangeKind::Updated
            }
        }
        Input::ImportItem { .. } => matches!(kind, ChangeKind::Created | ChangeKind::Updated),
        _ => false,
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::AccountView;
    use crate::judges::mock_service::random_run;
    use crate::judges::testing::*;

    fn rejects(history: &History) -> bool {
        !check_exactly_once(history, &[]).violations.is_empty()
    }

    fn base_history() -> History {
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        history
    }

    #[test]
    fn a_double_effect_is_rejected() {
        let mut history = base_history();
        history.unknown((20, 30), update("a", "f2"));
        history.ok((40, 50), get("a"), Output::Account(view("a", 2, "f2", &[])));
        history.ok((60, 70), update("a", "f3"), changed(view("a", 3, "f3", &[])));
        assert!(!rejects(&history));
        history.ok((80, 90), get("a"), Output::Account(view("a", 4, "f2", &[])));
        assert!(rejects(&history));
    }

    #[test]
    fn an_effect_after_a_refusal_is_rejected() {
        let no = Reason::Other("OVERLOADED".into());
        let mut history = base_history();
        history.refused((20, 30), update("a", "f2"), no.clone());
        assert!(!rejects(&history));
        history.ok((40, 50), get("a"), Output::Account(view("a", 2, "f2", &[])));
        assert!(rejects(&history));
        for (input, seen) in [
            (change("a", &["x"], &[]), view("a", 2, "f1", &["x"])),
            (
                delete("a"),
                AccountView {
                    state: State::PendingDeletion,
                    ..view("a", 2, "f1", &[])
                },
            ),
            (create("b", "f9", &[]), view("b", 7, "f1", &[])),
        ] {
            let mut history = base_history();
            history.refused((20, 30), input.clone(), no.clone());
            assert!(!rejects(&history));
            history.ok((40, 50), get("a"), Output::Account(seen));
            assert!(rejects(&history), "{input:?}");
            // The same history is accepted if another request may be the cause.
            history.unknown((20, 30), input);
            if history.operations[1].input.fingerprint().is_none() {
                assert!(!rejects(&history));
            }
        }
    }

    #[test]
    fn repetitions_get_the_same_answer() {
        let repeated = |first: Outcome, second: Outcome| {
            let mut history = base_history();
            history.call((20, 30), update("a", "f2"), first);
            let mut again = history.operations[1].clone();
            again.id = 3;
            (again.invoked, again.returned) = (40, Some(50));
            again.outcome = second;
            history.operations.push(again);
            history
        };
        let done = |revision| Outcome::Ok {
            output: Output::Changed {
                revision,
                account: view("a", 9, "f9", &[]),
            },
            position: None,
        };
        let no = || Outcome::DefinitelyNot(Reason::StateForbids { state: None });
        let expired = || Outcome::DefinitelyNot(Reason::RequestIdExpired);
        let etag = || Outcome::DefinitelyNot(Reason::EtagMismatch { current: None });
        assert!(!rejects(&repeated(done(2), done(2))));
        assert!(!rejects(&repeated(Outcome::Unknown, done(2))));
        assert!(!rejects(&repeated(done(2), expired())));
        assert!(!rejects(&repeated(no(), no())));
        assert!(rejects(&repeated(done(2), done(3))));
        assert!(rejects(&repeated(done(2), no())));
        assert!(rejects(&repeated(no(), done(2))));
        assert!(rejects(&repeated(done(2), etag())));
    }

    #[test]
    fn the_change_log_is_compared() {
        let mut history = base_history();
        history.refused((20, 30), update("a", "f2"), Reason::Other("OVERLOADED".into()));
        let change = |request_id: &str, revision, kind| Change {
            position: revision,
            time_ms: revision,
            account: "a".into(),
            revision,
            kind,
            request_id: Some(request_id.into()),
        };
        let judged = |changes: &[Change]| {
            let end = EndState {
                changes: changes.to_vec(),
                ..EndState::default()
            };
            check_exactly_once(&history, &[end]).violations.len()
        };
        let created = change("r1", 1, ChangeKind::Created);
        assert_eq!(judged(std::slice::from_ref(&created)), 0);
        assert_eq!(judged(&[]), 1);
        assert_eq!(judged(&[created.clone(), created.clone()]), 1);
        assert_eq!(judged(&[change("r1", 2, ChangeKind::Created)]), 1);
        assert_eq!(judged(&[change("r1", 1, ChangeKind::Updated)]), 1);
        assert_eq!(judged(&[created, change("r2", 2, ChangeKind::Updated)]), 1);
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]

        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_exactly_once(&run.history, std::slice::from_ref(&run.end));
            prop_assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        }

        #[test]
        fn a_change_reported_as_refused_is_found(seed: u64) {
            let mut run = random_run(seed, 80);
            let done = |operation: &&mut Operation| {
                operation.request_id.is_some() && matches!(operation.outcome, Outcome::Ok { .. })
            };
            if let Some(operation) = run.history.operations.iter_mut().find(done) {
                let id = operation.request_id.clone();
                // All calls of that request are now refused.
                for operation in run.history.operations.iter_mut().filter(|operation| operation.request_id == id) {
                    operation.outcome = Outcome::DefinitelyNot(Reason::Other("OVERLOADED".into()));
                }
                prop_assert!(!check_exactly_once(&run.history, &[run.end]).violations.is_empty());
            }
        }
    }
}
