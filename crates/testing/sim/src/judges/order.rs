//! The order of the log. Positions are the log indexes in the servers' answers. They must give a
//! single order of all operations, and a sequential model that executes the operations in that
//! order must give every answer.
//!
//! *Property.* If changes and reads are replayed by position, each one gets the answer that it got
//! in the run. No identifier gets a new owner before the old one has given it up. Positions agree
//! with real time: an operation that began after an answer with position *p* has at least position
//! *p*, and a higher one if it changed something. The items of an import change an account in the
//! order of their indexes.
//!
//! *Algorithm.* Changes and reads are sorted by position. The answer to a change contains the
//! position of its log entry, but the answer to a retry may contain a later one. So a change is
//! replayed at the position in its answer, or earlier if another answer already shows it. Purges
//! and changes with an unknown outcome have no position. They are replayed when an answer first
//! shows them. Every answer must include all changes that were replayed before it. `owners` checks
//! who has an identifier at which positions, using the bounds for each change.
//!
//! *What it relies on.* A node must read its position and its rows in one step. This is true in the
//! simulation, where no other task runs in between. *What it cannot detect.* Wrong refusals, and
//! wrong reads that found nothing, because these have no position. `linearizability` checks them.
//! If it is unknown which request created a revision, the revision is accepted as seen.

mod owners;

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use super::evidence::{Evidence, NEVER, Observation, ObservedState, RequestOutcome};
use super::model::{self, Account, Present};
use crate::history::{Consistency, History, Input, Operation, Outcome};

const JUDGE: &str = "order";

/// Checks the log positions in all answers.
pub fn check_log_order(history: &History) -> Verdict {
    let evidence = Evidence::of(history);
    let mut verdict = Verdict::default();
    check_real_time_order(&evidence, &mut verdict);
    replay_in_log_order(&evidence, &mut verdict);
    owners::check_identifier_owners(&evidence, &mut verdict);
    check_import_order(&evidence, &mut verdict);
    verdict
}

fn log_position(operation: &Operation) -> Option<u64> {
    match operation.outcome {
        Outcome::Ok { position, .. } => position,
        Outcome::DefinitelyNot(_) | Outcome::Unknown => None,
    }
}

/// Checks that the items of an import change an account in order: a later item must create a later
/// revision.
fn check_import_order(evidence: &Evidence<'_>, verdict: &mut Verdict) {
    let items = evidence
        .requests
        .iter()
        .filter_map(|request| match request.input {
            Input::ImportItem { import, index, .. } => Some((
                (import, request.account),
                *index,
                request.created_revision()?,
                request.calls[0].id,
            )),
            _ => None,
        });
    let mut items: Vec<_> = items.collect();
    items.sort_unstable();
    for ((one, earlier, made, call), (other, later, made_later, other_call)) in
        items.iter().zip(items.iter().skip(1))
    {
        verdict.checked += 1;
        if one == other && made_later <= made {
            let (import, account) = one;
            let message =
                format!("item {later} of import {import} changed account {account} before item {earlier}");
            verdict.report_violation(JUDGE, message, [*call, *other_call]);
        }
    }
}

/// The log positions in answers must agree with the real-time order of the operations.
fn check_real_time_order(evidence: &Evidence<'_>, verdict: &mut Verdict) {
    let operations = &evidence.history.operations;
    let mut answers: Vec<(u64, u64, u64)> = operations
        .iter()
        .filter_map(|operation| Some((operation.returned?, log_position(operation)?, operation.id)))
        .collect();
    answers.sort_unstable();
    // Each tuple has the invocation time, the log position, the operation's id, and whether the
    // operation changed something.
    let reads = operations.iter().filter_map(|operation| {
        let linearizable = operation.input.consistency() == Some(Consistency::Linearizable);
        linearizable.then_some((operation.invoked, log_position(operation)?, operation.id, false))
    });
    let changes = evidence.requests.iter().filter_map(|request| match request.fate {
        // Use the time of the request's first call. A retry may return the original call's log
        // position, which is lower than that of responses in between.
        RequestOutcome::Done { position, .. } => Some((
            request.invoked,
            position?,
            request.calls[0].id,
            request.created_revision().is_some(),
        )),
        _ => None,
    });
    let mut begun: Vec<_> = reads.chain(changes).collect();
    begun.sort_unstable();
    let mut answers = answers.into_iter().peekable();
    let mut highest = (0, 0);
    for (invoked, position, id, changed) in begun {
        while let Some((_, position, by)) = answers.next_if(|(returned, ..)| *returned < invoked) {
            highest = highest.max((position, by));
        }
        verdict.checked += 1;
        if position < highest.0 || (changed && position == highest.0) {
            let message = format!(
                "operation {id} has position {position}, but began after operation {} had returned position {}",
                highest.1, highest.0
            );
            verdict.report_violation(JUDGE, message, [highest.1, id]);
        }
    }
}

/// One step of the replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReplayStep<'h> {
    /// The account reaches this revision at the position of this step, or earlier.
    Change(&'h str, u64),
    /// The answer of the operation with this index.
    Answer(usize),
}

fn replay_in_log_order(evidence: &Evidence<'_>, verdict: &mut Verdict) {
    let mut steps: Vec<(u64, u64, ReplayStep<'_>)> = Vec::new();
    for (account, track) in &evidence.tracks {
        // The log position of a change is at most that of the account's next change. The two may be
        // equal, because one log entry can contain both.
        let mut latest = NEVER;
        for (revision, at) in track.makers.iter().rev() {
            let told = match evidence.requests[*at].fate {
                RequestOutcome::Done { position, .. } => position,
                _ => None,
            };
            latest = told.unwrap_or(NEVER).min(latest);
            if latest < NEVER {
                steps.push((latest, *revision, ReplayStep::Change(account, *revision)));
            }
        }
    }
    for (at, operation) in evidence.history.operations.iter().enumerate() {
        if let Some(position) = log_position(operation)
            && operation.input.consistency().is_some()
        {
            // Use `NEVER` as the second sort key, so that a response sorts after all changes at the
            // same log position.
            steps.push((position, NEVER, ReplayStep::Answer(at)));
        }
    }
    steps.sort_unstable();
    let mut observations: BTreeMap<u64, Vec<Observation<'_>>> = BTreeMap::new();
    for observed in evidence.tracks.values().flat_map(|track| &track.observations) {
        observations.entry(observed.by.id).or_default().push(*observed);
    }
    let mut world = ReplayState {
        evidence,
        accounts: BTreeMap::new(),
        uncertain: BTreeSet::new(),
        observations,
        broken: BTreeSet::new(),
        verdict,
    };
    for (position, _, step) in steps {
        world.verdict.checked += 1;
        match step {
            ReplayStep::Change(account, revision) => world.replay_to_revision(account, revision, position),
            ReplayStep::Answer(at) => world.check_answer(&evidence.history.operations[at], position),
        }
    }
}

/// The state of all accounts at one log position of the replay.
struct ReplayState<'e, 'h> {
    evidence: &'e Evidence<'h>,
    accounts: BTreeMap<&'h str, Account>,
    /// Accounts whose content is unknown: no answer shows their revision, and it is unknown which
    /// request created it.
    uncertain: BTreeSet<&'h str>,
    /// What each operation saw.
    observations: BTreeMap<u64, Vec<Observation<'h>>>,
    /// Accounts that already have a reported violation. Their further violations are not reported,
    /// because those may only be consequences of the first.
    broken: BTreeSet<&'h str>,
    verdict: &'e mut Verdict,
}

impl<'h> ReplayState<'_, 'h> {
    fn account(&self, account: &str) -> Account {
        self.accounts.get(account).cloned().unwrap_or(Account::Absent)
    }

    fn report_violation(&mut self, account: &'h str, message: String, by: impl IntoIterator<Item = u64>) {
        if self.broken.insert(account) {
            self.verdict.report_violation(JUDGE, message, by);
        }
    }

    /// Replays an account's changes up to a revision, unless this has already happened.
    fn replay_to_revision(&mut self, account: &'h str, revision: u64, position: u64) {
        // An account without a revision is already purged, so there is nothing to replay. This is
        // not a violation: `position` is only an upper bound, and the change came before the purge.
        let Some(now) = self.account(account).revision() else {
            return;
        };
        for next in now + 1..=revision {
            self.replay_change(account, next, position);
        }
    }

    fn calls_that_created_revision(&self, account: &str, revision: u64) -> Vec<u64> {
        let at = self
            .evidence
            .tracks
            .get(account)
            .and_then(|track| track.makers.get(&revision));
        at.map(|at| self.evidence.requests[*at].call_ids().collect())
            .unwrap_or_default()
    }

    /// Replays the change that created the next revision.
    fn replay_change(&mut self, account: &'h str, revision: u64, position: u64) {
        let Some(track) = self.evidence.tracks.get(account) else {
            return;
        };
        let before = self.account(account);
        let known = track.states.get(&revision).cloned().map(Account::Present);
        let uncertain = self.uncertain.remove(account);
        let after = match track.makers.get(&revision) {
            Some(at) if !uncertain => {
                let request = &self.evidence.requests[*at];
                let after = model::state_after(&before, request.input, &request.fate);
                if after.is_none() {
                    let message = format!(
                        "at position {position}, account {account} is {before:?}, where the request {:?} cannot have the outcome {:?}",
                        request.input, request.fate
                    );
                    self.report_violation(account, message, request.call_ids());
                }
                after
            }
            _ => None,
        };
        let after = after.or(known).unwrap_or_else(|| {
            self.uncertain.insert(account);
            match before {
                Account::Present(mut present) => {
                    present.revision = revision;
                    Account::Present(present)
                }
                other => other,
            }
        });
        self.accounts.insert(account, after);
    }

    /// Compares an answer with the replayed state at the answer's log position.
    fn check_answer(&mut self, operation: &'h Operation, position: u64) {
        for observed in self.observations.get(&operation.id).cloned().unwrap_or_default() {
            self.check_observation(&observed, position);
        }
    }

    fn check_observation(&mut self, observed: &Observation<'h>, position: u64) {
        let account = observed.account;
        if let ObservedState::View(view) = observed.seen {
            let behind = self
                .account(account)
                .revision()
                .is_some_and(|now| now < view.revision);
            if behind {
                self.replay_to_revision(account, view.revision, position);
            }
        }
        if let ObservedState::View(view) = observed.seen
            && self.account(account).revision() == Some(view.revision)
            && self.uncertain.remove(account)
            && let Some(present) = Present::of(view)
        {
            self.accounts.insert(account, Account::Present(present));
        }
        let now = self.account(account);
        let pending = matches!(&now, Account::Present(present) if present.pending);
        if matches!(observed.seen, ObservedState::Gone | ObservedState::Purged)
            && !now.allows_read_result(&observed.seen)
        {
            let deletes = |at: &usize| {
                let request = &self.evidence.requests[*at];
                request.input.may_lead_to_purge()
                    && request.may_have_effect()
                    && request.invoked < observed.return_time()
            };
            let requests = self.evidence.tracks.get(account).map(|track| &track.requests);
            if pending || requests.is_some_and(|requests| requests.iter().any(deletes)) {
                self.accounts.insert(account, Account::Purged);
                return;
            }
        }
        if !now.allows_read_result(&observed.seen) {
            let by = now
                .revision()
                .map(|revision| self.calls_that_created_revision(account, revision))
                .unwrap_or_default();
            let message = format!(
                "at position {position}, account {account} is {now:?}, but an answer from that position shows {:?}",
                observed.seen
            );
            self.report_violation(account, message, by.into_iter().chain([observed.by.id]));
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::{Consistency, Input, Output};
    use crate::judges::mock_service::random_run;
    use crate::judges::testing::*;

    fn rejects(history: &History) -> bool {
        !check_log_order(history).violations.is_empty()
    }

    fn base_history() -> History {
        let mut history = History::default();
        history.ok_with_position(
            (0, 10),
            5,
            create("a", "f1", &["x"]),
            changed(view("a", 1, "f1", &["x"])),
        );
        history.ok_with_position(
            (20, 30),
            7,
            update("a", "f2"),
            changed(view("a", 2, "f2", &["x"])),
        );
        history
    }

    #[test]
    fn an_answer_must_fit_its_position() {
        let any = Consistency::Stale { max_ms: None };
        let read = |position, revision, fingerprint| {
            let mut history = base_history();
            let output = Output::Account(view("a", revision, fingerprint, &["x"]));
            history.ok_with_position((40, 50), position, get_with("a", any), output);
            rejects(&history)
        };
        assert!(!read(5, 1, "f1"));
        assert!(!read(6, 1, "f1"));
        assert!(!read(7, 2, "f2"));
        assert!(!read(9, 2, "f2"));
        assert!(read(7, 1, "f1"));
        assert!(read(9, 1, "f1"));
        assert!(read(9, 2, "f1"));
    }

    #[test]
    fn an_entry_may_have_several_changes_of_an_account() {
        let any = Consistency::Stale { max_ms: None };
        let read = |position, revision, fingerprint| {
            let mut history = base_history();
            for (revision, fingerprint) in [(3, "f3"), (4, "f4")] {
                let output = changed(view("a", revision, fingerprint, &["x"]));
                history.ok_with_position((40, 90), 9, update("a", fingerprint), output);
            }
            let output = Output::Account(view("a", revision, fingerprint, &["x"]));
            history.ok_with_position((100, 110), position, get_with("a", any), output);
            rejects(&history)
        };
        assert!(!read(8, 2, "f2"));
        assert!(!read(9, 4, "f4"));
        assert!(read(9, 3, "f3"));
    }

    #[test]
    fn an_identifier_may_change_hands_within_an_entry() {
        let mut history = base_history();
        let answers = [
            (update("a", "f3"), changed(view("a", 3, "f3", &["x"]))),
            (change("a", &[], &["x"]), changed(view("a", 4, "f3", &[]))),
            (create("b", "f4", &["x"]), changed(view("b", 1, "f4", &["x"]))),
        ];
        for (input, output) in answers {
            history.ok_with_position((40, 90), 9, input, output);
        }
        assert!(!rejects(&history));
    }

    #[test]
    fn positions_follow_real_time() {
        let read = |position| {
            let mut history = base_history();
            let output = Output::Account(view("a", 2, "f2", &["x"]));
            history.ok_with_position((40, 50), position, get("a"), output);
            rejects(&history)
        };
        assert!(!read(7));
        assert!(read(6));
        let write = |position| {
            let mut history = base_history();
            history.ok_with_position(
                (40, 50),
                position,
                create("b", "f3", &[]),
                changed(view("b", 1, "f3", &[])),
            );
            rejects(&history)
        };
        assert!(!write(8));
        assert!(write(7));
    }

    #[test]
    fn the_answer_to_a_repetition_may_come_from_a_later_position() {
        let mut history = base_history();
        // The update's log entry is at position 8, and the answer to its first call was lost.
        history.unknown((40, 50), update("a", "f3"));
        history.ok_with_position((40, 50), 8, get("a"), Output::Account(view("a", 3, "f3", &["x"])));
        let mut again = history.operations[2].clone();
        again.id = 9;
        (again.invoked, again.returned) = (60, Some(70));
        again.outcome = Outcome::Ok {
            output: changed(view("a", 3, "f3", &["x"])),
            position: Some(12),
        };
        history.operations.push(again);
        assert!(!rejects(&history));
        // Seen at position 8, but missing at position 9.
        let any = Consistency::Stale { max_ms: None };
        history.ok_with_position(
            (60, 70),
            9,
            get_with("a", any),
            Output::Account(view("a", 2, "f2", &["x"])),
        );
        assert!(rejects(&history));
    }

    #[test]
    fn two_owners_in_the_order_of_the_log_are_rejected() {
        let mut history = base_history();
        let mut moved = history.clone();
        history.ok_with_position(
            (40, 90),
            9,
            create("b", "f3", &["x"]),
            changed(view("b", 1, "f3", &["x"])),
        );
        assert!(rejects(&history));
        moved.ok_with_position(
            (40, 90),
            8,
            change("a", &[], &["x"]),
            changed(view("a", 3, "f2", &[])),
        );
        moved.ok_with_position(
            (40, 90),
            9,
            create("b", "f3", &["x"]),
            changed(view("b", 1, "f3", &["x"])),
        );
        assert!(!rejects(&moved));
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]
        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_log_order(&run.history);
            prop_assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        }

        #[test]
        fn an_old_state_at_a_new_position_is_found(seed: u64) {
            let mut run = random_run(seed, 80);
            // Replaces the last read of a changed account by the account as it was created.
            let evidence = Evidence::of(&run.history);
            let changed = evidence.tracks.iter().find_map(|(account, track)| {
                let first = track.views.get(&1).map(|(view, _)| (*view).clone())?;
                let last = track.observations.iter().rev().find(|observed| observed.is_linearizable())?;
                let (since, by) = track.earliest_proof_of_revision(2)?;
                let proof = run.history.operations.iter().find(|operation| operation.id == by)?;
                // The answer to a retry may show later changes, which the judge does not use.
                let is_own = |output: &Output| match output {
                    Output::Changed { revision, account } => account.revision == *revision,
                    _ => true,
                };
                let own = matches!(&proof.outcome, Outcome::Ok { output, .. } if is_own(output));
                let known = since < last.by.invoked && log_position(proof).is_some() && own;
                let shown = known && matches!(last.seen, ObservedState::View(_));
                let get = matches!(last.by.input, Input::Get { .. });
                (shown && get).then_some((account.to_string(), last.by.id, first))
            });
            if let Some((_, id, first)) = changed {
                let operation = run.history.operations.iter_mut().find(|operation| operation.id == id);
                if let Some(Operation { outcome: Outcome::Ok { output, .. }, .. }) = operation {
                    *output = Output::Account(first);
                }
                prop_assert!(rejects(&run.history));
            }
        }
    }
}
