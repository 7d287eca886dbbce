//! WatchAccounts: the changes of accounts, as they happen.
//!
//! A stream has a position ([`StreamPosition`]) and advances in small steps, each on the current
//! view of this node:
//!
//! 1. It reads the changes after its position, without those of accounts that are still to be
//!    delivered by its snapshot. Each change is joined with the account as it is in this view.
//! 2. Once it has read all changes and if its snapshot is incomplete, it reads the next accounts of
//!    the same view.
//!
//! So nothing is missing between the snapshot and the changes after it, and nothing is delivered
//! twice. No view stays open while the caller reads. Every message carries the position as a
//! cursor, with which any node can continue.
//!
//! A stream begins with a read barrier. This node's view then includes everything that other nodes
//! have delivered, because they deliver only committed changes. So a consumer never gets an older
//! state of an account than before, and a cursor beyond the view cannot be from this cluster.
//!
//! `subscription` decides where a stream begins. `purged_realm` takes over once its realm is
//! purged.

mod feed;
mod logs;
mod purged_realm;
mod subscription;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::access;
use crate::call::Call;
use futures::Stream;
use holdfast_markers::planted;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::reads::fresh_view;
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::engine::EngineError;
use holdfast_types::{SnapshotDelivery, StreamPosition};
use holdfast_wire::convert::changes::WatchAccounts;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use tokio::time::Instant;
use tonic::Status;
use tracing::Instrument;

use self::feed::{Feed, FeedState};
use self::logs::StreamLogs;
use self::purged_realm::send_purges;
use self::subscription::{StreamStart, Subscription};
use super::outbox::Outbox;
use super::priority::LagTracker;
use crate::streams::Streams;

/// The response stream of WatchAccounts.
pub type ChangeStream = Pin<Box<dyn Stream<Item = Result<v1::WatchAccountsResponse, Status>> + Send>>;

/// Maximum number of unread messages.
const UNREAD_MESSAGES_MAX: usize = 2;
/// How long a caller may take to read one message.
const CALLER_READ_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a new stream waits for a storage snapshot that is fresh enough.
const FRESH_VIEW_TIMEOUT: Duration = Duration::from_secs(15);
/// An idle stream sends a message this often.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Changes that happen within this time are sent together.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// A stream ends if its node has not heard from a quorum for this long. Another node may be up to
/// date.
const STALENESS_MAX: Duration = Duration::from_secs(30);

/// Starts a WatchAccounts stream.
pub async fn start(
    streams: &Arc<Streams>,
    watch: WatchAccounts,
    call: &Call,
    permit: Option<Permit>,
) -> Result<ChangeStream, Failure> {
    let fresh = fresh_view(
        &streams.shard,
        &Freshness::default(),
        call.deadline.at_most(FRESH_VIEW_TIMEOUT),
    )
    .await?;
    let (first, subscription) = Subscription::open(&streams.shard, &fresh, watch, call)?;
    drop(fresh);
    let outbox = Outbox::new(UNREAD_MESSAGES_MAX, CALLER_READ_TIMEOUT);
    let answers = outbox.response_stream(streams.shard.clone());
    let work = {
        let (streams, call) = (streams.clone(), call.clone());
        async move {
            let feeding = async {
                let position = match first {
                    StreamStart::Changes(feed) => {
                        send_changes(&streams, *feed, &subscription.consumer, call.deadline, &outbox).await?
                    }
                    StreamStart::Ending(position) => position,
                };
                Box::pin(send_purges(&streams, &subscription, position, &call, &outbox)).await
            };
            let allowed = || {
                access::check_caller_certificate_and_token(&streams.shard, &call)?;
                subscription.realm(&streams.shard, &call).map(drop)
            };
            let feeding = access::run_while_check_passes(allowed, feeding);
            let ended = outbox.produce_and_wait_until_read(&streams.shard, feeding).await;
            outbox.end(ended);
            drop(permit);
        }
    };
    streams.node.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

/// Sends changes until the realm is purged. Returns the position from which the purges of its
/// accounts are sent.
async fn send_changes(
    streams: &Streams,
    mut feed: Feed,
    consumer: &str,
    deadline: Deadline,
    outbox: &Outbox<v1::WatchAccountsResponse>,
) -> Result<StreamPosition, Failure> {
    let watcher = streams
        .watchers
        .add_stream(consumer, streams.shard.group.state().stamp.millis());
    let mut pace = LagTracker::new();
    // The first message is sent at once.
    let mut due = Instant::now();
    // Tell the caller as soon as it has caught up, even if its filter matched none of the last
    // changes.
    let mut was_behind = true;
    loop {
        let index = feed.position.index;
        let Some((returned, caught_up)) = read_next_changes(streams, feed, &mut pace).await? else {
            return Ok(StreamPosition::ending(index, SnapshotDelivery::Through(None)));
        };
        feed = returned;
        let has_all = caught_up && (std::mem::take(&mut was_behind) || !feed.changes.is_empty());
        if has_all || feed.is_full() || due <= Instant::now() {
            let applied = streams.shard.group.applied_index();
            // Wait until another member has confirmed this replica's state. A replica that has
            // diverged may lack changes, and must not move the cursor past them.
            holdfast_node_shard::reads::wait_confirmed(&streams.shard, deadline).await?;
            feed.secrets
                .iter()
                .try_for_each(|secrets| secrets.require_role(&streams.shard))?;
            outbox.send(feed.take_message(&streams.shard)).await?;
            pace.ignore_lag_caused_by_consumer(streams.shard.group.change_count_after(applied));
            due = Instant::now() + HEARTBEAT_INTERVAL;
        }
        if let Some(watcher) = &watcher
            && feed.changes.is_empty()
        {
            watcher.record_sent(feed.complete);
        }
        if deadline.has_passed() {
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        if caught_up {
            let term = streams.shard.leadership().term;
            wait_for_entry(&streams.shard, feed.position.index, due).await?;
            if planted!("changes-skipped-after-election") && streams.shard.leadership().term > term {
                feed.position.index = streams.shard.group.applied_index() + 1;
            }
        } else {
            tokio::task::yield_now().await;
        }
    }
}

/// Reads the next batch of changes. Returns the feed, and whether it has caught up. `None`: the
/// realm is purged.
async fn read_next_changes(
    streams: &Streams,
    feed: Feed,
    pace: &mut LagTracker,
) -> Result<Option<(Feed, bool)>, Failure> {
    let unreadable = |error: EngineError| streams.shard.stop_on_unreadable_row(&error);
    let (view, applied) = streams.shard.group.view_at().map_err(unreadable)?;
    let realm = streams.shard.realms.read(&view, feed.realm.value.number);
    if realm
        .map_err(unreadable)?
        .is_none_or(|realm| realms::is_purged(&realm.value))
    {
        return Ok(None);
    }
    let priority = match pace.priority(streams.shard.group.change_count_after(feed.position.index)) {
        // The initial snapshot of accounts is not urgent, so it has the priority of an export.
        Priority::Low if !feed.position.accounts.is_complete() => Priority::Lowest,
        priority => priority,
    };
    let step = {
        let view = view.clone();
        move |feed: &mut Feed| feed.read_step(&view, applied)
    };
    let (feed, step) = streams.node.budget.run(priority, feed, step).await;
    match step.map_err(unreadable)? {
        FeedState::Behind => Ok(Some((feed, false))),
        FeedState::CaughtUp => Ok(Some((feed, true))),
        FeedState::Expired => {
            let logs = StreamLogs::open(&*view, applied, &feed.filter).map_err(unreadable)?;
            Err(logs.expired(&streams.shard, Some(feed.position.index)))
        }
    }
}

/// Waits until this node has applied the entry at `index`, or until `due`.
async fn wait_for_entry(shard: &Shard, index: u64, due: Instant) -> Result<(), Failure> {
    if shard.group.wait_applied(index, due).await.is_ok() {
        tokio::time::sleep(BATCH_WINDOW).await;
        return Ok(());
    }
    require_recent_quorum(shard)
}

fn require_recent_quorum(shard: &Shard) -> Result<(), Failure> {
    if shard.group.staleness().is_none_or(|age| age > STALENESS_MAX) {
        let why = "this node has lost contact with the others; continue on another node";
        return Err(Failure::new(Reason::TooStale, why));
    }
    Ok(())
}
