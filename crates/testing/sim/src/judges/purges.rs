//! Tests how the judges find the cause of a purge. The service purges a deleted account by itself
//! when the grace period is over, and any account at once if a client requests it.

use super::all;
use super::mock_service::RULES;
use super::testing::*;
use crate::history::{AccountView, History, LifecycleChange, Output, State};

/// The answer to the retry of a request that created this revision of account `a`. The account has
/// been purged since.
fn retry_answer_after_purge(revision: u64) -> Output {
    Output::Changed {
        revision,
        account: AccountView {
            state: State::Deleted,
            ..view("a", revision + 1, "", &[])
        },
    }
}

#[test]
fn a_due_purge_is_not_attributed_to_a_later_request() {
    let mut history = History::default();
    let (a, b) = (view("a", 1, "f1", &["x"]), view("b", 1, "f2", &["x"]));
    history.ok((0, 10), create("a", "f1", &["x"]), changed(a));
    let pending = AccountView {
        state: State::PendingDeletion,
        ..view("a", 2, "f1", &["x"])
    };
    let deletion = history.ok((20, 30), delete("a"), changed(pending));
    let request_id = deletion.request_id.clone();
    history
        .ok((40, 50), delete("a"), retry_answer_after_purge(2))
        .request_id = request_id;
    history.ok((40, 50), get("a"), Output::Purged);
    history.ok((60, 70), create("b", "f2", &["x"]), changed(b.clone()));
    // The account is already purged, but the answer that says so is lost.
    history.unknown((80, 90), lifecycle_input("a", LifecycleChange::Purge));
    history.ok((100, 110), get("b"), Output::Account(b));
    let verdict = all(&history, &[], &RULES);
    assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
}

#[test]
fn a_purge_that_was_not_due_is_attributed_to_the_only_request_for_one() {
    let mut history = History::default();
    let (a, b) = (view("a", 1, "f1", &["x"]), view("b", 1, "f2", &["x"]));
    let creation = history.ok((0, 10), create("a", "f1", &["x"]), changed(a));
    let request_id = creation.request_id.clone();
    // Account `a` still has the identifier, because its purge has not been requested yet.
    history.ok((20, 30), create("b", "f2", &["x"]), changed(b.clone()));
    history.unknown((40, 50), lifecycle_input("a", LifecycleChange::Purge));
    history.ok((60, 70), get("b"), Output::Account(b));
    history
        .ok((80, 90), create("a", "f1", &["x"]), retry_answer_after_purge(1))
        .request_id = request_id;
    let violations = all(&history, &[], &RULES).violations;
    let is_found = violations.iter().any(|found| found.judge == "uniqueness");
    assert!(is_found, "{violations:#?}");
}
