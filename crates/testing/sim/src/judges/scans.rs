//! Scans: an account that exists during the whole scan is seen exactly once, whatever the number of
//! pages and the concurrent writes.
//!
//! *Property.* The pages of one scan show no account twice. If the scan was completed, it shows
//! every account that certainly existed before its first page began and was never deleted.
//!
//! *Algorithm.* Pages are grouped by the number of their scan. If a page was requested again after
//! a failure, the successful attempt counts.
//!
//! *What it cannot detect.* Mistakes about accounts that are created or deleted during the scan.
//! The scan may show them or not.

use std::collections::BTreeMap;

use super::Verdict;
use super::evidence::Evidence;
use crate::history::{Consistency, History, Input, Operation, Outcome, Output};

const JUDGE: &str = "scans";

/// Checks every scan.
pub fn check_scans(history: &History) -> Verdict {
    let evidence = Evidence::of(history);
    let mut scans: BTreeMap<u64, BTreeMap<u32, &Operation>> = BTreeMap::new();
    for operation in &history.operations {
        if let (Input::List { scan, page, .. }, Outcome::Ok { .. }) = (&operation.input, &operation.outcome) {
            scans.entry(*scan).or_default().insert(*page, operation);
        }
    }
    let mut verdict = Verdict::default();
    for pages in scans.values() {
        verdict.checked += 1;
        check_scan(pages, &evidence, &mut verdict);
    }
    verdict
}

fn check_scan(pages: &BTreeMap<u32, &Operation>, evidence: &Evidence<'_>, verdict: &mut Verdict) {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    let mut complete = false;
    for operation in pages.values() {
        let Outcome::Ok {
            output: Output::Page { accounts, last },
            ..
        } = &operation.outcome
        else {
            continue;
        };
        complete |= *last;
        for view in accounts {
            if let Some(before) = seen.insert(&view.account, operation.id) {
                let message = format!("a scan returned account {} twice", view.account);
                verdict.report_violation(JUDGE, message, [before, operation.id]);
            }
        }
    }
    let Some(first) = pages
        .get(&0)
        .filter(|_| complete && pages.len() as u64 == page_count(pages))
    else {
        return;
    };
    // A page from a stale read may lack accounts that were created within its staleness bound.
    let oldest = pages.values().map(|page| match page.input.consistency() {
        Some(Consistency::Stale { max_ms: Some(max_ms) }) => first.invoked.saturating_sub(max_ms * 1_000_000),
        Some(Consistency::Linearizable) => first.invoked,
        _ => 0,
    });
    let oldest = oldest.min().unwrap_or(0);
    for (account, track) in &evidence.tracks {
        let there = track
            .earliest_proof_of_revision(1)
            .filter(|(since, _)| *since < oldest);
        if let Some((_, by)) = there
            && !seen.contains_key(account)
            && !track.may_have_been_deleted(&evidence.requests)
        {
            let message = format!(
                "a complete scan did not return account {account}, which existed during the whole scan"
            );
            verdict.report_violation(JUDGE, message, [by, first.id]);
        }
    }
}

/// The number of pages up to the last one answered.
fn page_count(pages: &BTreeMap<u32, &Operation>) -> u64 {
    pages.keys().next_back().map_or(0, |last| u64::from(*last) + 1)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::judges::testing::*;

    #[test]
    fn an_account_returned_twice_or_not_at_all_is_rejected() {
        let judged = |pages: &[&[&str]]| {
            let mut history = History::default();
            for (at, account) in ["a", "b", "c"].into_iter().enumerate() {
                let from = 10 * at as u64;
                history.ok(
                    (from, from + 5),
                    create(account, account, &[]),
                    changed(view(account, 1, account, &[])),
                );
            }
            history.ok((100, 110), delete("c"), changed(view("c", 2, "c", &[])));
            history.ok((150, 400), create("d", "d", &[]), changed(view("d", 1, "d", &[])));
            for (page, accounts) in pages.iter().enumerate() {
                let from = 200 + 10 * page as u64;
                let list = Input::List {
                    scan: 1,
                    page: page as u32,
                    consistency: Consistency::Linearizable,
                };
                let output = Output::Page {
                    accounts: accounts
                        .iter()
                        .map(|account| view(account, 1, account, &[]))
                        .collect(),
                    last: page + 1 == pages.len(),
                };
                history.ok((from, from + 5), list, output);
            }
            check_scans(&history).violations.len()
        };
        assert_eq!(judged(&[&["a"], &["b"]]), 0);
        assert_eq!(judged(&[&["b", "c"], &["d", "a"]]), 0);
        assert_eq!(judged(&[&["a"], &["a", "b"]]), 1);
        assert_eq!(judged(&[&["a"], &[]]), 1);
    }
}
