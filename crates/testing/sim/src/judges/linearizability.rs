//! Linearizability of every account and every identifier, based only on answers and times.
//!
//! *Property.* For each account, there is an order of all its calls in which the account rules give
//! every answer, and each call takes effect at one moment between its invocation and its return.
//! The same holds for each identifier and its changing owners. Linearizability is local (Herlihy &
//! Wing 1990), so each object can be checked separately.
//!
//! *Algorithm.* [`super::search`]: Wing & Gong, Lowe. For the search, an account is a register with
//! a revision that each change increases by one. An identifier is *free*, *held by* an account, or
//! *left by* one. Revisions determine almost the whole order, so several hundred calls on one
//! account are no problem. A call with an unknown outcome can only have created a revision that no
//! answer attributes to another call. If several such calls would have had the same effect, it does
//! not matter which of them did, so the search tries only one.
//!
//! *What it cannot detect.* Wrong orders across objects (see `order` and `serializability`), wrong
//! quarantines and grace periods (`uniqueness`), and wrong stale reads (`freshness`). If a request
//! is refused because of an identifier, this is checked for the identifier only if the answer or
//! the request shows which one it was.

mod account;
mod identifier;

use std::collections::HashMap;

use self::account::AccountModel;
use self::identifier::IdentifierModel;
use super::Verdict;
use super::evidence::{AccountHistory, Evidence, NEVER, Observation, Request, RequestOutcome};
use super::search::{SearchResult, TimedCall, search};
use crate::history::History;

const JUDGE: &str = "linearizability";

/// The maximum number of steps in the linearizability search for one account or identifier. A
/// correct history needs about one step per call.
pub const SEARCH_STEPS_MAX: u64 = 100_000;

/// Checks every account and every identifier, with at most `steps` steps each.
pub fn check_linearizability(history: &History, steps: u64) -> Verdict {
    let evidence = Evidence::of(history);
    let mut verdict = Verdict::default();
    for (account, track) in &evidence.tracks {
        for (message, calls) in &track.contradictions {
            verdict.report_violation(JUDGE, message, calls.iter().copied());
        }
        let calls = account::account_calls(&evidence, track);
        let model = AccountModel::new(&evidence, track);
        record_result(
            &mut verdict,
            &format!("account {account}"),
            search(&model, &calls, steps),
        );
    }
    let holders = evidence.accounts_by_identifier();
    for (identifier, accounts) in &holders {
        let calls = identifier::identifier_calls(&evidence, identifier, accounts);
        let answer = search(&IdentifierModel, &calls, steps);
        record_result(&mut verdict, &format!("identifier {identifier}"), answer);
    }
    verdict
}

fn record_result(verdict: &mut Verdict, what: &str, answer: SearchResult) {
    verdict.checked += 1;
    match answer {
        SearchResult::Linearizable => {}
        SearchResult::Undecided => verdict.undecided += 1,
        SearchResult::Not { state, stuck, last } => {
            let message = format!(
                "{what} is not linearizable: no order of the calls gives every answer. The longest attempt ends in state \
                 {state} after the calls {last:?}, and none of the calls {stuck:?} can come next"
            );
            verdict.report_violation(JUDGE, message, last.into_iter().chain(stuck));
        }
    }
}

/// Gives calls with equal descriptions the same number, which tells the search that they are
/// interchangeable.
#[derive(Default)]
struct CallEquivalenceClasses(HashMap<String, u32>);

impl CallEquivalenceClasses {
    fn class_of(&mut self, description: String) -> u32 {
        let next = self.0.len() as u32;
        *self.0.entry(description).or_insert(next)
    }
}

fn timed_call_for_request<C>(request: &Request<'_>, class: Option<u32>, call: C) -> TimedCall<C> {
    TimedCall {
        id: request.calls[0].id,
        invoked: request.invoked,
        returned: (request.fate != RequestOutcome::Unknown).then_some(request.answered),
        class,
        call,
    }
}

fn timed_call_for_read<C>(observed: &Observation<'_>, call: C) -> TimedCall<C> {
    TimedCall {
        id: observed.by.id,
        invoked: observed.by.invoked,
        returned: Some(observed.return_time()),
        class: None,
        call,
    }
}

/// Represents the account's purge as a call in the linearizability search. The purge took effect
/// after a deletion was requested and after the account was last seen, but before any response
/// showed it as purged. The argument of `call` says whether the purge certainly happened.
fn timed_call_for_purge<C>(
    evidence: &Evidence<'_>,
    track: &AccountHistory<'_>,
    call: impl Fn(bool) -> C,
) -> Option<TimedCall<C>> {
    let requests = track.requests.iter().map(|at| &evidence.requests[*at]);
    let deletes = requests.filter(|request| request.input.may_lead_to_purge() && request.may_have_effect());
    let first = deletes.min_by_key(|request| request.invoked)?;
    let certain = track.purged_since < NEVER;
    Some(TimedCall {
        id: first.calls[0].id,
        invoked: first.invoked.max(track.latest_time_at_or_below_revision(NEVER)),
        returned: certain.then_some(track.purged_since),
        class: None,
        call: call(certain),
    })
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::{
        AccountView, ImportAction, ImportMode, Input, LifecycleChange, Outcome, Output, Reason, State,
    };
    use crate::judges::mock_service::random_run;
    use crate::judges::testing::*;

    fn rejects(history: &History) -> bool {
        let verdict = check_linearizability(history, SEARCH_STEPS_MAX);
        assert_eq!(verdict.undecided, 0);
        !verdict.violations.is_empty()
    }

    #[test]
    fn a_stale_read_is_rejected_and_one_that_overlaps_the_write_is_not() {
        let history = |read: (u64, u64), revision, fingerprint| {
            let mut history = History::default();
            history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
            history.ok((20, 30), update("a", "f2"), changed(view("a", 2, "f2", &[])));
            history.ok(
                read,
                get("a"),
                Output::Account(view("a", revision, fingerprint, &[])),
            );
            history
        };
        assert!(rejects(&history((31, 40), 1, "f1")));
        assert!(!rejects(&history((29, 40), 1, "f1")));
        assert!(!rejects(&history((31, 40), 2, "f2")));
        // A state from the future, and one that never existed.
        assert!(rejects(&history((12, 15), 2, "f2")));
        assert!(rejects(&history((31, 40), 2, "f3")));
    }

    #[test]
    fn a_lost_update_is_rejected() {
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        history.ok((20, 40), update("a", "f2"), changed(view("a", 2, "f2", &[])));
        let mut concurrent = history.clone();
        concurrent.ok((20, 40), update("a", "f3"), changed(view("a", 3, "f3", &[])));
        assert!(!rejects(&concurrent));
        // Both answers say that their request created revision 2.
        history.ok((20, 40), update("a", "f3"), changed(view("a", 2, "f3", &[])));
        assert!(rejects(&history));
    }

    #[test]
    fn a_call_with_an_unknown_outcome_may_take_effect_late_or_never_but_not_twice() {
        let history = |revisions: &[(u64, &str)]| {
            let mut history = History::default();
            history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
            history.unknown((20, 30), update("a", "f2"));
            for (at, (revision, fingerprint)) in revisions.iter().enumerate() {
                let times = (40 + 10 * at as u64, 45 + 10 * at as u64);
                history.ok(
                    times,
                    get("a"),
                    Output::Account(view("a", *revision, fingerprint, &[])),
                );
            }
            history
        };
        assert!(!rejects(&history(&[(1, "f1"), (1, "f1")])));
        assert!(!rejects(&history(&[(1, "f1"), (2, "f2")])));
        assert!(rejects(&history(&[(2, "f2"), (1, "f1")])));
        assert!(rejects(&history(&[(2, "f2"), (3, "f2")])));
    }

    #[test]
    fn an_effect_after_a_refusal_is_rejected() {
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        let etag = Reason::EtagMismatch { current: Some(1) };
        let stale = Input::Update {
            account: "a".into(),
            if_etag: Some(7),
            fingerprint: "f2".into(),
        };
        history.refused((20, 30), stale, etag);
        assert!(!rejects(&history));
        history.ok((40, 50), get("a"), Output::Account(view("a", 2, "f2", &[])));
        assert!(rejects(&history));
    }

    #[test]
    fn an_identifier_has_one_owner_and_is_refused_only_while_it_is_not_free() {
        let mut history = History::default();
        history.ok(
            (0, 10),
            create("a", "f1", &["x"]),
            changed(view("a", 1, "f1", &["x"])),
        );
        let taken = Reason::IdentifierUnavailable {
            identifier: Some("x".into()),
        };
        let mut early = history.clone();
        history.refused((20, 30), create("b", "f2", &["x"]), taken.clone());
        history.ok(
            (40, 50),
            change("a", &[], &["x"]),
            changed(view("a", 2, "f1", &[])),
        );
        history.ok((60, 70), lookup("x"), Output::NotFound);
        history.ok(
            (80, 90),
            create("c", "f3", &["x"]),
            changed(view("c", 1, "f3", &["x"])),
        );
        assert!(!rejects(&history));
        let mut missed = history.clone();
        missed.ok((100, 110), lookup("x"), Output::NotFound);
        assert!(rejects(&missed));
        // A second account gets the identifier while the first account still has it.
        early.ok(
            (20, 30),
            create("b", "f2", &["x"]),
            changed(view("b", 1, "f2", &["x"])),
        );
        assert!(rejects(&early));
        // Refused because of an identifier that no account ever had.
        let mut never = History::default();
        never.refused((0, 10), create("b", "f2", &["x"]), taken);
        assert!(rejects(&never));
    }

    #[test]
    fn a_patch_adds_identifiers_and_nothing_else() {
        let patched = |fingerprint: &str, identifiers: &[&str]| {
            let mut history = History::default();
            history.ok(
                (0, 10),
                create("a", "f1", &["x"]),
                changed(view("a", 1, "f1", &["x"])),
            );
            let patch = Input::ImportItem {
                import: "i".into(),
                index: 1,
                mode: ImportMode::Patch,
                account: "a".into(),
                fingerprint: "f2".into(),
                identifiers: strings(&["y"]),
                pending: false,
            };
            let updated = Output::Imported {
                action: ImportAction::Updated,
                revision: 2,
            };
            history.ok((20, 30), patch, updated);
            let after = view("a", 2, fingerprint, identifiers);
            history.ok((40, 50), get("a"), Output::Account(after));
            rejects(&history)
        };
        assert!(!patched("f1", &["x", "y"]));
        assert!(patched("f2", &["x", "y"]));
        assert!(patched("f1", &["y"]));
    }

    #[test]
    fn a_restriction_ends_by_itself_and_only_once() {
        let restricted = AccountView {
            state: State::Suspended,
            restricted: true,
            ..view("a", 2, "f1", &[])
        };
        let restrict = lifecycle_input("a", LifecycleChange::Restrict);
        let seen_later = |revision| {
            let mut history = History::default();
            history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
            history.ok((20, 30), restrict.clone(), changed(restricted.clone()));
            let now = view("a", revision, "f1", &[]);
            history.ok((40, 50), get("a"), Output::Account(now));
            history
        };
        assert!(!rejects(&seen_later(3)));
        assert!(rejects(&seen_later(2)), "the end is a change");
        assert!(rejects(&seen_later(4)), "no request made another change");
    }

    #[test]
    fn a_held_account_is_not_purged() {
        let pending = |revision, held| AccountView {
            state: State::PendingDeletion,
            held,
            ..view("a", revision, "f1", &[])
        };
        let held = AccountView {
            held: true,
            ..view("a", 2, "f1", &[])
        };
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        history.ok(
            (20, 30),
            lifecycle_input("a", LifecycleChange::Hold),
            changed(held),
        );
        history.ok((40, 50), delete("a"), changed(pending(3, true)));
        let mut kept = history.clone();
        kept.ok((80, 90), get("a"), Output::Purged);
        assert!(rejects(&kept));
        let lift = lifecycle_input("a", LifecycleChange::Lift);
        history.ok((60, 70), lift, changed(pending(4, false)));
        history.ok((80, 90), get("a"), Output::Purged);
        assert!(!rejects(&history));
    }

    #[test]
    fn a_hot_account_with_many_unknown_calls_is_decided() {
        let mut history = History::default();
        history.ok((0, 10), create("a", "f", &[]), changed(view("a", 1, "f", &[])));
        let mut revision = 1;
        for round in 1..=200_u64 {
            let at = round * 100;
            // In each round, two requests get no answer. Only the second one takes effect.
            history.unknown((at, at + 10), update("a", &format!("lost{round}")));
            history.unknown((at, at + 10), change("a", &[&format!("i{round}")], &[]));
            revision += 2;
            let identifiers: Vec<String> = (1..=round).map(|round| format!("i{round}")).collect();
            let mut identifiers: Vec<&str> = identifiers.iter().map(String::as_str).collect();
            identifiers.sort_unstable();
            let now = view("a", revision, &format!("f{round}"), &identifiers);
            history.ok(
                (at + 20, at + 30),
                update("a", &format!("f{round}")),
                changed(now.clone()),
            );
            history.ok((at + 40, at + 50), get("a"), Output::Account(now));
        }
        assert!(!rejects(&history));
        // One more revision, with an old display name. None of the requests without an answer
        // writes that name.
        let mut last = history.operations.last().expect("there are many").clone();
        last.id += 1;
        (last.invoked, last.returned) = (900_000, Some(900_010));
        if let Outcome::Ok {
            output: Output::Account(view),
            ..
        } = &mut last.outcome
        {
            view.fingerprint = "f17".into();
            view.revision += 1;
        }
        history.operations.push(last);
        assert!(rejects(&history));
    }

    #[test]
    fn a_search_that_runs_out_of_steps_is_undecided() {
        let mut history = History::default();
        history.ok((0, 10), create("a", "f1", &[]), changed(view("a", 1, "f1", &[])));
        history.ok((20, 30), get("a"), Output::Account(view("a", 1, "f1", &[])));
        let verdict = check_linearizability(&history, 2);
        assert_eq!((verdict.undecided, verdict.violations.len()), (1, 0));
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]

        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_linearizability(&run.history, SEARCH_STEPS_MAX);
            prop_assert_eq!(verdict.undecided, 0);
            prop_assert!(verdict.violations.is_empty(), "{:#?}\n{}", verdict.violations, run.history.to_lines()?);
        }
    }
}
