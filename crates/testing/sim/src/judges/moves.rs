//! Tests how the judges see the move of an identifier and a merge, which are one change of two
//! accounts.

use super::all;
use super::miniature::RULES;
use super::testing::*;
use crate::history::{AccountView, History, Input, Output};

/// Account `a` has an identifier, and loses it to account `b` because of this change. Then `a` is
/// read.
fn changed(lose: Input, seen: Output) -> History {
    let mut history = History::default();
    let before = dated(view("a", 1, "f1", &["x"]), 1_000);
    history.ok_at((0, 10), 5, create("a", "f1", &["x"]), made(before));
    history.ok_at((0, 10), 6, create("b", "f2", &[]), made(view("b", 1, "f2", &[])));
    let request_id = history.unknown((20, 30), lose).request_id.clone();
    let after = dated(view("b", 2, "f2", &["x"]), 2_000);
    let gain = history.ok_at((20, 30), 7, change("b", &["x"], &[]), made(after));
    gain.request_id = request_id;
    history.ok_at((40, 50), 7, get("a"), seen);
    history
}

fn moved(seen: AccountView) -> History {
    let lose = Input::Lose {
        account: "a".into(),
        identifier: "x".into(),
    };
    changed(lose, Output::Account(seen))
}

fn merged(seen: Output) -> History {
    let vanish = Input::Vanish { account: "a".into() };
    changed(vanish, seen)
}

fn dated(view: AccountView, update_time_ms: u64) -> AccountView {
    AccountView {
        update_time_ms,
        ..view
    }
}

#[test]
fn both_accounts_change_at_once_and_without_a_quarantine() {
    let lost = dated(view("a", 2, "f1", &[]), 2_000);
    let verdict = all(&moved(lost), &[], &RULES);
    assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
}

#[test]
fn an_account_that_keeps_a_moved_identifier_is_rejected() {
    let kept = dated(view("a", 1, "f1", &["x"]), 1_000);
    assert!(!all(&moved(kept), &[], &RULES).violations.is_empty());
}

#[test]
fn an_account_vanishes_when_it_is_merged() {
    let verdict = all(&merged(Output::Purged), &[], &RULES);
    assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
    let kept = dated(view("a", 1, "f1", &["x"]), 1_000);
    assert!(
        !all(&merged(Output::Account(kept)), &[], &RULES)
            .violations
            .is_empty()
    );
}
