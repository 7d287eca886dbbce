//! Reads of all accounts, page by page during writes, and as a stream.

use super::call::{Freshness, ListOrder};
use super::worker::{Worker, is_found};
use crate::history::Outcome;

/// A scan is abandoned after this many pages.
const PAGES_MAX: u32 = 30;

impl Worker {
    /// Lists the accounts page by page, or finds all of them by their creation time. Each page may
    /// come from another node.
    pub(super) async fn list(&mut self) -> bool {
        let order = match self.rules.search && self.dice.percent_chance(50) {
            true => ListOrder::CreateTime,
            false => ListOrder::Any,
        };
        let fresh = self.draw_scan_freshness();
        let scan = self.caller.recorder.next_scan_id();
        let accounts = u64::from(self.workload.hot_accounts + self.workload.tail_accounts);
        // Choose a page size that gives between one page and several small pages.
        let size = self.dice.between(1 + accounts / 12, 10 + accounts) as i32;
        let mut token = String::new();
        for page in 0..PAGES_MAX {
            let via = self.choose_route();
            let (outcome, next) = self
                .caller
                .list_page((scan, page), order, (size, token), &fresh, &via)
                .await;
            match outcome {
                Outcome::Ok { .. } if next.is_empty() => return true,
                Outcome::Ok { .. } => token = next,
                Outcome::DefinitelyNot(_) | Outcome::Unknown => return false,
            }
        }
        true
    }

    /// Reads all accounts as a stream.
    pub(super) async fn export(&mut self) -> bool {
        let fresh = self.draw_scan_freshness();
        is_found(&self.caller.export(&fresh).await)
    }

    fn draw_scan_freshness(&mut self) -> Freshness {
        match (self.dice.below(10), self.random_token()) {
            (0, _) => Freshness::stale(None),
            (1, _) => Freshness::stale(Some(self.dice.between(100, 3_000))),
            (2, Some(token)) => Freshness::at_least(&token),
            _ => Freshness::linearizable(),
        }
    }
}
