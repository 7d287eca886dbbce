//! The input and the result of an evaluation.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    Account, ClockUncertainty, Erasure, ExpectedRowState, Item, Millis, Realm, Rejection, Stamp, Usage,
    UsageOwner,
};

use crate::{ChangeEvent, ItemKey, Outcome, RequestRecord, Row, RowKey};

/// The rules and the time for evaluating a request.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The realm with its rules and keys.
    pub realm: &'a Realm,
    /// The later of wall clock and log clock. Used as the time of everything that is written.
    pub now: Millis,
    /// The log clock: the time that the log has reached. All replicas agree on it, so it decides
    /// what has expired and is hidden.
    pub log_clock: Millis,
    /// How far the log clock may be wrong.
    pub doubt: ClockUncertainty,
}

impl Context<'_> {
    /// The time that has certainly been reached, even if the log clock is ahead. Irreversible
    /// actions, such as a purge or the end of a quarantine, use this time.
    pub fn safe_time(&self) -> Millis {
        self.log_clock.minus(self.doubt.unconfirmed_ms)
    }

    /// The stamp to store with an item lifetime that starts now, so that its expiry can be
    /// corrected if the log clock is set back. `None` if the log clock is confirmed.
    pub(crate) fn unconfirmed_clock_stamp(&self) -> Option<Stamp> {
        (self.doubt.unconfirmed_ms > 0).then(|| self.doubt.era.at(self.now))
    }
}

/// The guards, writes and events to propose for one request. It is applied as a whole if every
/// guard still holds, and otherwise not at all.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The rows that the plan depends on, each with the state that it must still have. Absent rows
    /// are included. Each row occurs once.
    pub guards: Vec<(RowKey, ExpectedRowState)>,
    /// Rows to write (`None`: delete). Each row occurs once.
    pub writes: Vec<(RowKey, Option<Row>)>,
    /// The entries for the change log.
    pub events: Vec<ChangeEvent>,
    /// The response once the plan is applied.
    pub outcome: Outcome,
    /// The account after the plan is applied. `None` if the request was refused. If the plan
    /// changes only items, the account's personal data is not loaded.
    pub account_after: Option<Account>,
    /// The creation time of the request id. The request is refused if, when the plan is applied,
    /// this time is before the *request floor*: the cutoff before which request records are
    /// deleted.
    pub request_birth: Option<Millis>,
    /// The rights that the caller needs for this plan, whichever method it has called.
    pub rights: BTreeSet<RequiredRight>,
    /// The plan's change in storage usage. All plans add to the same few counter rows, so these
    /// rows are in neither its guards nor its writes.
    pub growth: BTreeMap<UsageOwner, Usage>,
    /// The bytes that the plan adds for restrictions and identifier verifications. This data
    /// protects accounts, so it is exempt from the realm's storage quota.
    pub protective_bytes: i64,
    /// The plan's entries for the erasure ledger. They get their sequence numbers later, on the
    /// write path.
    pub erasures: Vec<Erasure>,
    /// The plan is invalid once the log clock reaches this time, because an item expires then.
    pub valid_until: Option<Millis>,
    /// The items that the request takes (reads and deletes), in request order.
    pub taken: Vec<(ItemKey, Item)>,
    /// How many of an imported account's credentials are ignored, because the stored account has
    /// newer ones.
    pub credentials_ignored: u32,
}

/// A right that a plan requires of its caller.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequiredRight {
    /// The right to give an account a secret, a code or a session with which a person can log in to
    /// it.
    LetIn,
    /// The right to change the legal holds of an account.
    Hold,
    /// The right to move or delete the items of this collection in a merge.
    MergeItems(String),
    /// The right to delete an account's items in this collection.
    EmptyItems(String),
    /// The right to restore an item that exceeds a limit of its collection. An export can have such
    /// items after a merge, or if the limit was lowered.
    Exceed {
        /// The name of the limit.
        what: &'static str,
        /// The limit.
        limit: u64,
        /// The number or size after the plan.
        actual: u64,
    },
}

/// The result of evaluating a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Evaluation {
    /// Propose this plan. A refusal is proposed too: its plan writes only the request record. A
    /// plan without writes, which is possible only without a request id, need not be proposed.
    Propose(Box<Plan>),
    /// The request id was used before with the same content, and this is the recorded result. There
    /// is nothing to propose.
    Replay(RequestRecord),
}

/// Why a request could not be evaluated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvaluateError<E> {
    /// The request is invalid. Nothing was written.
    #[error("the request was rejected")]
    Rejected(Rejection),
    /// Reading the view failed.
    #[error("reading state failed: {0}")]
    View(E),
    /// Rows contradict each other: an account lists an identifier whose claim belongs to another
    /// account. The data is damaged, or Holdfast has a bug. Nothing was written. The text contains
    /// no personal data.
    #[error("stored rows contradict each other: {0}")]
    Inconsistent(String),
}

impl<E> From<Rejection> for EvaluateError<E> {
    fn from(rejection: Rejection) -> Self {
        EvaluateError::Rejected(rejection)
    }
}
