//! Stale reads are not older than allowed, and never from the future.
//!
//! *Property.* A stale read with a bound shows a state that was current at some moment after
//! *invocation minus bound*. A read with a token shows at least what the answer with that token
//! showed, and every change that was acknowledged at or below the token's position. Every read,
//! however stale, shows a state that has existed.
//!
//! *Algorithm.* The answers show since when an account had certainly left a revision
//! (`AccountHistory::earliest_proof_of_revision`). A read is too old if it shows a revision that
//! the account had left longer ago than the bound allows.
//!
//! *What it cannot detect.* Staleness that no other answer proves. Without a token, a session may
//! go back in time by reading from another node. Stale reads allow that, so it is not a violation.

use super::Verdict;
use super::evidence::{AccountHistory, Evidence, NEVER, Observation, ObservedState, RequestOutcome};
use crate::history::{Consistency, History, Outcome};

const JUDGE: &str = "freshness";

const NS_PER_MS: u64 = 1_000_000;

/// Checks every answer to a read that may be stale.
pub fn check_freshness(history: &History) -> Verdict {
    let evidence = Evidence::of(history);
    let mut verdict = Verdict::default();
    for (account, track) in &evidence.tracks {
        for observed in &track.observations {
            check_not_from_future(observed, track, &evidence, &mut verdict);
            match observed.by.input.consistency() {
                Some(Consistency::Stale { max_ms: Some(max_ms) }) => {
                    let oldest = observed
                        .by
                        .invoked
                        .saturating_sub(max_ms.saturating_mul(NS_PER_MS));
                    check_staleness(observed, track, oldest, &mut verdict);
                }
                Some(Consistency::AtLeast { operation, position }) => {
                    check_read_covers_token(
                        account,
                        observed,
                        track,
                        &evidence,
                        (operation, position),
                        &mut verdict,
                    );
                }
                _ => {}
            }
        }
    }
    check_answers_not_behind_tokens(history, &mut verdict);
    verdict
}

/// Checks that the state which a read showed existed before the read returned.
fn check_not_from_future(
    observed: &Observation<'_>,
    track: &AccountHistory<'_>,
    evidence: &Evidence<'_>,
    verdict: &mut Verdict,
) {
    let ObservedState::View(view) = observed.seen else {
        return;
    };
    verdict.checked += 1;
    if let Some(maker) = track.makers.get(&view.revision).map(|at| &evidence.requests[*at])
        && maker.invoked > observed.return_time()
    {
        let message = format!(
            "account {} was seen at revision {} before the request that created this revision was sent",
            view.account, view.revision
        );
        verdict.report_violation(JUDGE, message, [observed.by.id, maker.calls[0].id]);
    }
}

/// Reports a violation if a read showed a state that was already overwritten at time `oldest`.
fn check_staleness(
    observed: &Observation<'_>,
    track: &AccountHistory<'_>,
    oldest: u64,
    verdict: &mut Verdict,
) {
    verdict.checked += 1;
    let replaced = match observed.seen {
        ObservedState::View(view) => track.earliest_proof_of_revision(view.revision + 1),
        ObservedState::NotFound => track.earliest_proof_of_revision(1),
        // A response that shows the account as purged is never too stale, because a purge is final.
        // `Gone` may mean purged.
        ObservedState::Purged => None,
        ObservedState::Gone if track.purged_since < NEVER => None,
        ObservedState::Gone => track.earliest_proof_of_revision(1),
    };
    let purged = matches!(observed.seen, ObservedState::View(_)) && track.purged_since < oldest;
    let since = replaced.filter(|(since, _)| *since < oldest);
    if since.is_some() || purged {
        let message = format!(
            "a read returned {:?} with the consistency {:?}, but a newer state had been acknowledged {} ms before",
            observed.seen,
            observed.by.input.consistency(),
            observed
                .by
                .invoked
                .saturating_sub(since.map_or(track.purged_since, |(since, _)| since))
                / NS_PER_MS
        );
        verdict.report_violation(
            JUDGE,
            message,
            since.map(|(_, by)| by).into_iter().chain([observed.by.id]),
        );
    }
}

/// A read with a consistency token must include all changes up to the token's log position.
fn check_read_covers_token(
    account: &str,
    observed: &Observation<'_>,
    track: &AccountHistory<'_>,
    evidence: &Evidence<'_>,
    (token_of, position): (u64, u64),
    verdict: &mut Verdict,
) {
    verdict.checked += 1;
    let shown = match observed.seen {
        ObservedState::View(view) => view.revision,
        ObservedState::NotFound => 0,
        ObservedState::Purged => return,
        ObservedState::Gone if track.may_have_been_deleted(&evidence.requests) => return,
        ObservedState::Gone => 0,
    };
    let in_answer = track
        .observations
        .iter()
        .filter(|other| other.by.id == token_of)
        .map(|other| (other.seen.min_revision(), token_of));
    let acknowledged = track.requests.iter().filter_map(|at| {
        let request = &evidence.requests[*at];
        match request.fate {
            RequestOutcome::Done {
                revision,
                position: Some(at),
                ..
            } if at <= position => Some((revision, request.calls[0].id)),
            _ => None,
        }
    });
    let least = in_answer.chain(acknowledged).max();
    if let Some((least, by)) = least
        && shown < least
    {
        let message = format!(
            "a read with the token of operation {token_of} returned account {account} at revision {shown}, but the token \
             covers revision {least}"
        );
        verdict.report_violation(JUDGE, message, [by, observed.by.id]);
    }
}

/// The log position in an answer must not be below the one in the request's consistency token.
fn check_answers_not_behind_tokens(history: &History, verdict: &mut Verdict) {
    for operation in &history.operations {
        let (
            Some(Consistency::AtLeast { position: asked, .. }),
            Outcome::Ok {
                position: Some(got), ..
            },
        ) = (operation.input.consistency(), &operation.outcome)
        else {
            continue;
        };
        verdict.checked += 1;
        if *got < asked {
            let message = format!("a read that required position {asked} was answered from position {got}");
            verdict.report_violation(JUDGE, message, [operation.id]);
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::Output;
    use crate::judges::mock_service::random_run;
    use crate::judges::testing::*;

    const MS: u64 = NS_PER_MS;

    fn judge_rejects(history: &History) -> bool {
        !check_freshness(history).violations.is_empty()
    }

    fn base_history() -> History {
        let mut history = History::default();
        history.ok_with_position(
            (0, MS),
            5,
            create("a", "f1", &[]),
            changed(view("a", 1, "f1", &[])),
        );
        history.ok_with_position(
            (2 * MS, 3 * MS),
            7,
            update("a", "f2"),
            changed(view("a", 2, "f2", &[])),
        );
        history
    }

    #[test]
    fn a_read_older_than_its_bound_is_rejected() {
        let read = |max_ms, output| {
            let mut history = base_history();
            history.ok(
                (100 * MS, 101 * MS),
                get_with("a", Consistency::Stale { max_ms }),
                output,
            );
            judge_rejects(&history)
        };
        let old = || Output::Account(view("a", 1, "f1", &[]));
        assert!(read(Some(96), old()));
        assert!(!read(Some(97), old()));
        assert!(!read(None, old()));
        assert!(!read(Some(0), Output::Account(view("a", 2, "f2", &[]))));
        assert!(read(Some(50), Output::NotFound));
        assert!(!read(Some(100), Output::NotFound));
    }

    #[test]
    fn a_read_from_the_future_is_rejected() {
        let mut history = base_history();
        let any = Consistency::Stale { max_ms: None };
        history.ok(
            (MS, 2 * MS - 1),
            get_with("a", any),
            Output::Account(view("a", 2, "f2", &[])),
        );
        assert!(judge_rejects(&history));
    }

    #[test]
    fn a_read_includes_what_its_token_covers() {
        let read = |operation, position, got, revision, fingerprint| {
            let mut history = base_history();
            let consistency = Consistency::AtLeast { operation, position };
            let output = Output::Account(view("a", revision, fingerprint, &[]));
            history.ok_with_position((10 * MS, 11 * MS), got, get_with("a", consistency), output);
            judge_rejects(&history)
        };
        assert!(!read(1, 5, 5, 1, "f1"));
        assert!(!read(1, 5, 9, 2, "f2"));
        assert!(!read(2, 7, 7, 2, "f2"));
        assert!(read(2, 7, 7, 1, "f1"));
        // A change by another request, at or below the token's position.
        assert!(read(1, 8, 8, 1, "f1"));
        assert!(read(2, 7, 6, 2, "f2"));
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]

        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_freshness(&run.history);
            prop_assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        }
    }
}
