//! Reads: how fresh a view must be, and how it gets there. Any node serves them.
//!
//! - *Linearizable*: one ReadIndex round confirms the leader and its index for all readers waiting
//!   at the time. Then this node applies the log up to that index.
//! - *Stale within a bound*: served immediately if this node has heard from a quorum recently
//!   enough. Otherwise it asks for a ReadIndex round, and refuses the read only if that fails.
//! - *At least a token*: waits until this node has applied the log up to the token's index.
//!
//! A damaged replica skips entries, and so lacks writes although it has applied the log. So reads
//! also wait while the state is in doubt, until another member has confirmed it.

use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::BarrierError;
use holdfast_markers::{planted, reached};
use holdfast_storage::engine::View;
use holdfast_types::{ConsistencyToken, FieldViolation, Rejection};
use holdfast_wire::convert::reads::{AT_LEAST_FIELD, Freshness, ReadMode};
use holdfast_wire::status::Reason;

use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::base::stages::{self, Stage};
use crate::core::{Core, SHARD};

/// How long a barrier is retried while there is no leader. Longer than two elections.
const PATIENCE: Duration = Duration::from_secs(8);
/// The pause between two attempts. A change of leadership ends it early.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a read waits until another member confirms the state. That takes one comparison.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// A view that is fresh enough.
pub(crate) struct FreshView {
    /// The rows.
    pub(crate) view: Arc<dyn View>,
    /// The index of the last log entry that the view reflects.
    pub(crate) index: u64,
}

/// Waits until this node's state is as fresh as required, and returns a view of it.
pub(crate) async fn fresh_view(
    core: &Core,
    freshness: &Freshness,
    deadline: Deadline,
) -> Result<FreshView, Failure> {
    if let Some(token) = &freshness.at_least {
        reach(core, token, deadline).await?;
    }
    match freshness.mode {
        ReadMode::Linearizable => read_barrier(core, deadline).await?,
        ReadMode::Stale(None) => {}
        ReadMode::Stale(Some(bound)) => within(core, bound, deadline).await?,
    }
    stages::enter(Stage::Read);
    let (view, index) = core
        .group
        .view_at()
        .map_err(|error| core.stop_on_unreadable_row(&error))?;
    // A read that accepts any age must also work on a node that reaches no other.
    let accepts_any = freshness.at_least.is_none() && matches!(freshness.mode, ReadMode::Stale(None));
    if !accepts_any || (!core.group.is_state_confirmed() && core.group.confirmed_leader().is_some()) {
        confirmed(core, deadline).await?;
    }
    core.serving()?;
    Ok(FreshView { view, index })
}

/// Waits until another member has confirmed the state that this node has now. Usually one has.
pub(crate) async fn confirmed(core: &Core, deadline: Deadline) -> Result<(), Failure> {
    let give_up = deadline.at_most(CONFIRMATION);
    let waited = core.group.wait_state_confirmed(give_up.at()).await;
    core.serving()?;
    waited.map_err(|_| {
        let why = "no other node has confirmed the state of this node yet; use another node";
        Failure::new(Reason::NodeNotServing, why)
    })
}

/// Passes a read barrier, and retries during an election.
pub(crate) async fn read_barrier(core: &Core, deadline: Deadline) -> Result<(), Failure> {
    let give_up = deadline.at_most(PATIENCE);
    let mut leadership = core.group.leadership();
    if planted!("barrier-skipped") && leadership.borrow().ready {
        return Ok(());
    }
    stages::enter(Stage::Confirm);
    loop {
        leadership.mark_unchanged();
        let why = match core.group.read_barrier(give_up.at()).await {
            Ok(_) => return confirmed(core, deadline).await,
            Err(BarrierError::Stopped) => {
                return Err(Failure::new(
                    Reason::NodeNotServing,
                    "this node is stopping; use another node",
                ));
            }
            Err(BarrierError::Timeout) => {
                return Err(Failure::no_leader("no leader confirmed the read in time"));
            }
            Err(error @ BarrierError::NoLeader { .. }) => error,
        };
        core.serving()?;
        if !core.is_member() {
            reached!("reads.not-a-member");
            return Err(Failure::not_a_member());
        }
        if give_up.left() < PAUSE {
            reached!("reads.no-leader-in-time");
            return Err(Failure::no_leader(why));
        }
        tokio::select! {
            biased;
            _ = leadership.changed() => {}
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
}

async fn within(core: &Core, bound: Duration, deadline: Deadline) -> Result<(), Failure> {
    let fresh = |core: &Core| core.group.staleness().is_some_and(|age| age <= bound);
    if fresh(core) {
        return Ok(());
    }
    if read_barrier(core, deadline).await.is_ok() {
        reached!("reads.stale-needed-a-barrier");
        return Ok(());
    }
    reached!("reads.too-stale");
    let age = match core.group.staleness() {
        Some(age) => format!("its state may be {} ms old", age.as_millis()),
        None => "it has not heard from a quorum since it started".to_owned(),
    };
    Err(Failure::new(
        Reason::TooStale,
        format!("this node is further behind than the read allows: {age}"),
    ))
}

async fn reach(core: &Core, token: &ConsistencyToken, deadline: Deadline) -> Result<(), Failure> {
    stages::enter(Stage::Token);
    if token.cluster != core.token_cluster() || token.shard != SHARD {
        let violation = FieldViolation::new(AT_LEAST_FIELD, "is a token of another cluster");
        return Err(Rejection::Invalid(vec![violation]).into());
    }
    if core.group.applied_index() < token.index {
        reached!("reads.token-waited-for");
    }
    core.group
        .wait_applied(token.index, deadline.at())
        .await
        .map_err(|_| {
            reached!("reads.token-not-reached");
            Failure::new(
                Reason::TokenNotReached,
                "this node has not yet applied the log as far as the consistency token requires",
            )
        })
}
