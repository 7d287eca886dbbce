//! Read consistency: waits until the local state is fresh enough for a read. Any node serves reads.
//!
//! - *Linearizable*: one ReadIndex round confirms the leader and its index for all readers waiting
//!   at the time. Then this node applies the log up to that index. The reads of a batch pass that
//!   barrier [together](with_barrier_result).
//! - *Stale within a bound*: served immediately if this node has heard from a quorum recently
//!   enough. Otherwise it asks for a ReadIndex round, and refuses the read only if that fails.
//! - *At least a token*: waits until this node has applied the log up to the token's index.
//!
//! A diverged replica skips entries, and so lacks writes although it has applied the log. So while
//! its state is unconfirmed, reads also wait until another member has confirmed it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::BarrierError;
use holdfast_markers::{planted, reached};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::{self, Stage};
use holdfast_storage::engine::View;
use holdfast_types::{ConsistencyToken, FieldViolation, Rejection};
use holdfast_wire::convert::reads::{AT_LEAST_TOKEN_FIELD, Freshness, ReadMode};
use holdfast_wire::status::Reason;

use crate::{SHARD, Shard};

/// How long a barrier is retried while there is no leader. Longer than two elections.
const BARRIER_RETRY_WINDOW: Duration = Duration::from_secs(8);
/// The pause between two attempts of a read barrier. A change of leadership ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a read waits for another member to confirm this replica's state digest.
const STATE_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The error message of a read whose barrier timed out.
pub const BARRIER_TIMED_OUT: &str = "no leader confirmed the read in time";

/// How many records a scan reads before it yields to other tasks.
pub const ROWS_PER_YIELD: usize = 256;

/// The result of a read barrier.
pub type BarrierResult = Result<(), Failure>;

tokio::task_local! {
    static BATCH_BARRIER_RESULT: Cell<Option<BarrierResult>>;
}

/// Runs `read` with `passed`, the result of a read barrier that began after the read arrived. The
/// read's first view reuses this result. Any later view waits for a new barrier, because it needs
/// newer rows.
pub fn with_barrier_result<F: Future>(
    passed: Option<BarrierResult>,
    read: F,
) -> impl Future<Output = F::Output> {
    BATCH_BARRIER_RESULT.scope(Cell::new(passed), read)
}

/// A view of the rows that is as fresh as the read requires.
pub struct FreshView {
    /// A snapshot of the rows.
    pub view: Arc<dyn View>,
    /// The index of the last log entry that the view reflects.
    pub index: u64,
}

/// Waits until this node's state is as fresh as required, and returns a view of it.
pub async fn fresh_view(
    shard: &Shard,
    freshness: &Freshness,
    deadline: Deadline,
) -> Result<FreshView, Failure> {
    if let Some(token) = &freshness.at_least {
        // Rare steps are boxed, because every read copies this future several times.
        Box::pin(wait_for_token(shard, token, deadline)).await?;
    }
    match freshness.mode {
        ReadMode::Linearizable => match BATCH_BARRIER_RESULT.try_with(Cell::take) {
            Ok(Some(passed)) => passed?,
            _ => Box::pin(read_barrier(shard, deadline)).await?,
        },
        ReadMode::Stale(None) => {}
        ReadMode::Stale(Some(bound)) => require_fresher_than(shard, bound, deadline).await?,
    }
    if matches!(freshness.mode, ReadMode::Stale(_)) {
        // The staleness is measured before the view is taken, so the view is at least this fresh.
        let share = if planted!("staleness-understated") { 10 } else { 1 };
        stages::note_staleness(shard.group.staleness().map(|age| age / share));
    }
    stages::enter(Stage::Read);
    let (view, index) = shard
        .group
        .view_at()
        .map_err(|error| shard.stop_on_unreadable_row(&error))?;
    // A read that accepts any staleness must also work on an isolated node.
    let accepts_any = freshness.at_least.is_none() && matches!(freshness.mode, ReadMode::Stale(None));
    if !accepts_any || (!shard.group.is_state_confirmed() && shard.group.confirmed_leader().is_some()) {
        wait_confirmed(shard, deadline).await?;
    }
    shard.require_serving()?;
    Ok(FreshView { view, index })
}

/// Waits until another member has confirmed this replica's current state. Usually one already has.
pub async fn wait_confirmed(shard: &Shard, deadline: Deadline) -> Result<(), Failure> {
    if shard.group.is_state_confirmed() {
        return shard.require_serving();
    }
    let give_up = deadline.at_most(STATE_CONFIRMATION_TIMEOUT);
    let waited = Box::pin(shard.group.wait_state_confirmed(give_up.at())).await;
    shard.require_serving()?;
    waited.map_err(|_| {
        let why = "no other node has confirmed the state of this node yet; use another node";
        Failure::new(Reason::NodeNotServing, why)
    })
}

/// Passes a read barrier, and retries during an election.
pub async fn read_barrier(shard: &Shard, deadline: Deadline) -> Result<(), Failure> {
    let give_up = deadline.at_most(BARRIER_RETRY_WINDOW);
    let mut leadership = shard.group.leadership();
    if planted!("barrier-skipped") && leadership.borrow().ready {
        return Ok(());
    }
    stages::enter(Stage::Confirm);
    loop {
        leadership.mark_unchanged();
        let why = match shard.group.read_barrier(give_up.at()).await {
            Ok(_) => return wait_confirmed(shard, deadline).await,
            Err(BarrierError::Stopped) => {
                return Err(Failure::new(
                    Reason::NodeNotServing,
                    "this node is stopping; use another node",
                ));
            }
            Err(BarrierError::Timeout) => {
                return Err(Failure::no_leader(BARRIER_TIMED_OUT));
            }
            Err(error @ BarrierError::NoLeader { .. }) => error,
        };
        shard.require_serving()?;
        if !shard.is_member() {
            reached!("reads.not-a-member");
            return Err(Failure::not_a_member());
        }
        if give_up.remaining() < RETRY_PAUSE {
            reached!("reads.no-leader-in-time");
            return Err(Failure::no_leader(why));
        }
        tokio::select! {
            biased;
            _ = leadership.changed() => {}
            () = tokio::time::sleep(RETRY_PAUSE) => {}
        }
    }
}

async fn require_fresher_than(shard: &Shard, bound: Duration, deadline: Deadline) -> Result<(), Failure> {
    let fresh = |shard: &Shard| shard.group.staleness().is_some_and(|age| age <= bound);
    if fresh(shard) || (planted!("replica-ignores-the-bound") && shard.node.config.node.read_replica) {
        return Ok(());
    }
    // A read replica can be partitioned for hours. Logins should then fail fast, not time out.
    let is_cut_off = shard.node.config.node.read_replica
        && shard.group.staleness().is_some()
        && shard.group.confirmed_leader().is_none();
    if !is_cut_off && Box::pin(read_barrier(shard, deadline)).await.is_ok() {
        reached!("reads.stale-needed-a-barrier");
        return Ok(());
    }
    reached!("reads.too-stale");
    let age = match shard.group.staleness() {
        Some(age) => format!("its state may be {} ms old", age.as_millis()),
        None => "it has not heard from a quorum since it started".to_owned(),
    };
    Err(Failure::new(
        Reason::TooStale,
        format!("this node is further behind than the read allows: {age}"),
    ))
}

async fn wait_for_token(shard: &Shard, token: &ConsistencyToken, deadline: Deadline) -> Result<(), Failure> {
    stages::enter(Stage::Token);
    if token.cluster != shard.node.cluster_id_prefix() || token.shard != SHARD {
        let violation = FieldViolation::new(AT_LEAST_TOKEN_FIELD, "is a token of another cluster");
        return Err(Rejection::Invalid(vec![violation]).into());
    }
    if planted!("replica-ignores-the-token") && shard.node.config.node.read_replica {
        return Ok(());
    }
    if shard.group.applied_index() < token.index {
        reached!("reads.token-waited-for");
    }
    shard
        .group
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
