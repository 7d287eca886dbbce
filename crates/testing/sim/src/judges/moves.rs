//! Tests how the judges see the move of an identifier and a merge, which are one change of two
//! accounts.

use super::all;
use super::mock_service::RULES;
use super::testing::*;
use crate::history::{AccountView, History, Input, Output};

/// Account `a` has an identifier, and loses it to account `b` because of this change. Then `a` is
/// read.
fn history_with_lost_identifier(lose: Input, seen: Output) -> History {
    let mut history = History::default();
    let before = with_update_time(view("a", 1, "f1", &["x"]), 1_000);
    history.ok_with_position((0, 10), 5, create("a", "f1", &["x"]), changed(before));
    history.ok_with_position(
        (0, 10),
        6,
        create("b", "f2", &[]),
        changed(view("b", 1, "f2", &[])),
    );
    let request_id = history.unknown((20, 30), lose).request_id.clone();
    let after = with_update_time(view("b", 2, "f2", &["x"]), 2_000);
    let gain = history.ok_with_position((20, 30), 7, change("b", &["x"], &[]), changed(after));
    gain.request_id = request_id;
    history.ok_with_position((40, 50), 7, get("a"), seen);
    history
}

fn history_with_move(seen: AccountView) -> History {
    let lose = Input::Lose {
        account: "a".into(),
        identifier: "x".into(),
    };
    history_with_lost_identifier(lose, Output::Account(seen))
}

fn history_with_merge(seen: Output) -> History {
    let vanish = Input::Vanish { account: "a".into() };
    history_with_lost_identifier(vanish, seen)
}

fn with_update_time(view: AccountView, update_time_ms: u64) -> AccountView {
    AccountView {
        update_time_ms,
        ..view
    }
}

#[test]
fn both_accounts_change_at_once_and_without_a_quarantine() {
    let lost = with_update_time(view("a", 2, "f1", &[]), 2_000);
    let verdict = all(&history_with_move(lost), &[], &RULES);
    assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
}

#[test]
fn an_account_that_keeps_a_moved_identifier_is_rejected() {
    let kept = with_update_time(view("a", 1, "f1", &["x"]), 1_000);
    assert!(!all(&history_with_move(kept), &[], &RULES).violations.is_empty());
}

#[test]
fn an_account_vanishes_when_it_is_merged() {
    let verdict = all(&history_with_merge(Output::Purged), &[], &RULES);
    assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
    let kept = with_update_time(view("a", 1, "f1", &["x"]), 1_000);
    assert!(
        !all(&history_with_merge(Output::Account(kept)), &[], &RULES)
            .violations
            .is_empty()
    );
}
