//! What the clients of a run saw: one [`Operation`] for each call, with simulated times.
//!
//! The workload records this history, the judges check it, and reports print it as lines of JSON.
//! Nothing here needs the simulator, so the judges are tested in a normal build.
//!
//! How calls are recorded:
//!
//! - One call of the client is one operation, however often the client retried internally. If the
//!   workload itself retries a request (a retry storm, a late duplicate), that is another operation
//!   with the same `request_id` and the same input. The judges match them.
//! - The move of an identifier changes two accounts, and so does a merge. It is recorded as one
//!   operation for each of them, with the same `request_id`.
//! - An outcome is *ok* if the call succeeded, *definitely not* if the answer says that the call
//!   had no effect and never will have, and otherwise *unknown*, permanently. A lookup or get that
//!   finds nothing is *ok*, with [`Output::NotFound`] or [`Output::Purged`]. A read that failed is
//!   *definitely not*, whatever the reason.
//! - The workload chooses the accounts' ids (the service never generates them). Each display name
//!   that is written is unique to its request, and serves as its *fingerprint*.

mod end_state;
mod feed;
mod input;
mod items;
mod lifecycle;
mod logins;
mod outcome;
mod sessions;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::end_state::{Change, ChangeKind, ClaimView, EndState, Rules};
pub use self::feed::{FeedChange, FeedMessage, FeedStart};
pub use self::input::{Consistency, ImportMode, Input};
pub use self::items::{
    AccountIndex, CREDIT_BALANCE_MIN, Collection, ConditionalWrites, ITEM_ACCOUNT_PREFIX, ItemAddress,
    ItemAnswer, ItemCall, ItemEvent, ItemView, Precondition, REALM_PSEUDO_ACCOUNT,
};
pub use self::lifecycle::{LifecycleChange, SUPPORT_RESTRICTION_CODE};
pub use self::logins::{LOGIN_ACCOUNT_PREFIX, LoginEvent, LoginFact, RestrictionEndTimes};
pub use self::outcome::{
    AccountView, ImportAction, Outcome, Output, RESTRICTION_FINGERPRINT_SUFFIX, Reason, State,
    fingerprint_implies_restriction,
};
pub use self::sessions::{DeviceFact, EndScope, SessionEvent, SessionFact, SessionOrStamp};

/// All operations of a run, in any order, and the changes that consumers received.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The operations. Their ids are unique.
    pub operations: Vec<Operation>,
    /// The change-feed messages that consumers received, in the order of arrival.
    pub feed: Vec<FeedMessage>,
    /// The facts that responses established about credentials, verification codes and restrictions,
    /// in the order of arrival.
    pub logins: Vec<LoginEvent>,
    /// The calls about items, in the order in which they ended.
    pub items: Vec<ItemEvent>,
    /// The events about sessions and their stamps, in the order of arrival.
    pub sessions: Vec<SessionEvent>,
}

/// The ID prefix of the privacy workload's accounts, whose erasure is checked.
pub const PERSON_ID_PREFIX: &str = "person.";

/// Whether an account belongs to the login, item or privacy workload. Such an account is checked
/// only by that workload's own checker. The ID `-` stands for the realm, or for an account that the
/// request does not name.
pub fn has_workload_specific_checker(account: &str) -> bool {
    [LOGIN_ACCOUNT_PREFIX, ITEM_ACCOUNT_PREFIX, PERSON_ID_PREFIX, "-"]
        .iter()
        .any(|start| account.starts_with(start))
}

impl History {
    /// Formats the operations as JSON, one per line.
    pub fn to_lines(&self) -> Result<String, serde_json::Error> {
        let mut lines = String::new();
        for operation in &self.operations {
            lines.push_str(&serde_json::to_string(operation)?);
            lines.push('\n');
        }
        Ok(lines)
    }

    /// Adjusts the history for a network that may deliver a request twice. If the server refused
    /// one delivery, the other may still have been executed. So each refusal of a write becomes an
    /// unknown outcome, unless the service stored it for retries or it is an etag mismatch.
    pub fn adjust_for_duplicate_delivery(mut self) -> Self {
        for operation in &mut self.operations {
            if let Outcome::DefinitelyNot(reason) = &operation.outcome
                && operation.input.changed_account().is_some()
                && !reason.is_recorded_for_retries()
                && !matches!(reason, Reason::EtagMismatch { .. })
            {
                operation.outcome = Outcome::Unknown;
            }
        }
        self
    }

    /// The number of operations by outcome: `ok`, `not`, `unknown`.
    pub fn outcome_counts(&self) -> BTreeMap<String, u64> {
        let mut outcomes = BTreeMap::new();
        for operation in &self.operations {
            let outcome = match operation.outcome {
                Outcome::Ok { .. } => "ok",
                Outcome::DefinitelyNot(_) => "not",
                Outcome::Unknown => "unknown",
            };
            *outcomes.entry(outcome.to_owned()).or_default() += 1;
        }
        outcomes
    }

    /// Reads what [`History::to_lines`] wrote.
    pub fn from_lines(lines: &str) -> Result<Self, serde_json::Error> {
        let operations = lines
            .lines()
            .map(serde_json::from_str)
            .collect::<Result<_, _>>()?;
        Ok(History {
            operations,
            ..History::default()
        })
    }
}

/// One call and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The operation's id. It is unique within the run, and starts at 1.
    pub id: u64,
    /// The number of the client that made the call. A client's calls may overlap. The number is
    /// only for people who read a history, and no check uses it.
    pub client: u32,
    /// When the call began, in simulated nanoseconds since the run began.
    pub invoked: u64,
    /// When the answer came. `None` if the run ended before that.
    pub returned: Option<u64>,
    /// The request id of a mutation. `None` for reads and for items of imports.
    pub request_id: Option<String>,
    /// The request that the client sent.
    pub input: Input,
    /// The outcome of the call.
    pub outcome: Outcome,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_was_not_recorded_is_unknown_if_the_request_may_have_a_twin() {
        let outcome = |reason| {
            let operation = Operation {
                id: 1,
                client: 1,
                invoked: 5,
                returned: Some(9),
                request_id: Some("r".into()),
                input: Input::Delete {
                    account: "a".into(),
                    if_etag: Some(1),
                },
                outcome: Outcome::DefinitelyNot(reason),
            };
            let history = History {
                operations: vec![operation],
                ..History::default()
            };
            history
                .adjust_for_duplicate_delivery()
                .operations
                .remove(0)
                .outcome
        };
        assert_eq!(outcome(Reason::Other("NO_LEADER".into())), Outcome::Unknown);
        assert_eq!(outcome(Reason::RequestIdExpired), Outcome::Unknown);
        let recorded = Reason::AccountNotFound;
        assert_eq!(outcome(recorded.clone()), Outcome::DefinitelyNot(recorded));
        let stale = Reason::EtagMismatch { current: Some(2) };
        assert_eq!(outcome(stale.clone()), Outcome::DefinitelyNot(stale));
    }

    #[test]
    fn a_history_is_the_same_after_writing_and_reading_lines() {
        let operation = |id, input, outcome| Operation {
            id,
            client: 1,
            invoked: 5,
            returned: (id == 1).then_some(9),
            request_id: Some("r".into()),
            input,
            outcome,
        };
        let create = Input::Create {
            account: "a".into(),
            fingerprint: "line\nbreak".into(),
            identifiers: vec!["x".into()],
        };
        let get = Input::Get {
            account: "a".into(),
            consistency: Consistency::AtLeast {
                operation: 1,
                position: 7,
            },
        };
        let reason = Reason::IdentifierUnavailable {
            identifier: Some("x".into()),
        };
        let history = History {
            operations: vec![
                operation(1, create, Outcome::DefinitelyNot(reason)),
                operation(2, get, Outcome::Unknown),
            ],
            ..History::default()
        };
        let lines = history.to_lines().unwrap();
        assert_eq!(lines.lines().count(), 2);
        assert_eq!(History::from_lines(&lines).unwrap(), history);
    }
}
