//! The judges. Each one checks a different property of a run's history and reports violations.
//!
//! Every judge is a pure function that returns a [`Verdict`]. The judges use independent evidence:
//! some use only what clients saw, some the log indexes that the servers returned, and some the
//! stored rows at the end.

#[cfg(all(test, not(madsim)))]
mod crosscheck;
pub mod durability;
mod evidence;
pub mod exactly_once;
pub mod feed;
pub mod freshness;
pub mod items;
pub mod linearizability;
pub mod logins;
#[cfg(all(test, not(madsim)))]
mod mock_service;
mod model;
#[cfg(all(test, not(madsim)))]
mod moves;
#[cfg(all(test, not(madsim)))]
mod mutation;
pub mod order;
pub mod person;
#[cfg(all(test, not(madsim)))]
mod purges;
pub mod scans;
mod search;
pub mod serializability;
pub mod sessions;
#[cfg(all(test, not(madsim)))]
mod testing;
pub mod uniqueness;

use serde::{Deserialize, Serialize};

use crate::history::{EndState, History, Rules};

/// Calls every judge with what clients saw and with each replica's rows at the end.
pub fn all(history: &History, ends: &[EndState], rules: &Rules) -> Verdict {
    let mut all = Verdict::default();
    for verdict in [
        linearizability::check_linearizability(history, linearizability::SEARCH_STEPS_MAX),
        order::check_log_order(history),
        serializability::check_serializability(history),
        uniqueness::check_uniqueness(history, ends, rules),
        exactly_once::check_exactly_once(history, ends),
        durability::check_durability(history, ends),
        freshness::check_freshness(history),
        scans::check_scans(history),
        feed::check_change_feed(history, ends),
        logins::check_logins(&history.logins),
        items::check_item_calls(&history.items, rules.clock_error_ms),
        sessions::check_session_events(&history.sessions),
    ] {
        all.merge(verdict);
    }
    all
}

/// The findings of a judge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The violations found.
    pub violations: Vec<Violation>,
    /// The number of checks that reached their search limit without a result. They do not count as
    /// passed.
    pub undecided: u64,
    /// The number of checks that were decided.
    pub checked: u64,
}

/// A violation of a property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The name of the judge that reports the violation.
    pub judge: String,
    /// A description of the violation.
    pub message: String,
    /// The ids of the operations that show the violation.
    pub operations: Vec<u64>,
}

impl Violation {
    /// Creates a violation that refers to no specific operation.
    pub fn new(judge: &str, message: String) -> Self {
        Violation {
            judge: judge.to_owned(),
            message,
            operations: Vec::new(),
        }
    }
}

impl Verdict {
    /// Adds the findings of another verdict.
    pub fn merge(&mut self, other: Verdict) {
        self.violations.extend(other.violations);
        self.undecided += other.undecided;
        self.checked += other.checked;
    }

    fn report_violation(
        &mut self,
        judge: &str,
        message: impl Into<String>,
        operations: impl IntoIterator<Item = u64>,
    ) {
        self.violations.push(Violation {
            judge: judge.to_owned(),
            message: message.into(),
            operations: operations.into_iter().collect(),
        });
    }
}
