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
//! So nothing is missing between the snapshot and the changes after it, and nothing comes twice. No
//! view stays open while the caller reads. Every message carries the position as a cursor, with
//! which any node can continue.
//!
//! A stream begins with a read barrier. This node's view then includes everything that other nodes
//! have delivered, because they deliver only committed changes. So a consumer never gets an older
//! state of an account than before, and a cursor beyond the view cannot be from this cluster.

mod feed;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use holdfast_api::methods;
use holdfast_markers::planted;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_types::{Delivered, FieldViolation, Millis, Realm, Rejection, Stamp, StreamPosition};
use holdfast_wire::convert::changes::{CURSOR_FIELD, Start, TOKEN_FIELD, WatchAccounts};
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use tokio::time::Instant;
use tonic::Status;
use tracing::Instrument;

use self::feed::{Feed, Step};
use super::outbox::Outbox;
use super::pace::Pace;
use crate::base::admission::Permit;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::calls::access;
use crate::calls::call::Call;
use crate::shard::reads::{FreshView, fresh_view};
use crate::shard::{SHARD, Shard, realms};
use crate::streams::Streams;
use crate::streams::bulk_reads::Priority;

/// The stream of messages.
pub(crate) type Answers = Pin<Box<dyn Stream<Item = Result<v1::WatchAccountsResponse, Status>> + Send>>;

/// Maximum number of unread messages.
const UNREAD_MAX: usize = 2;
/// How long a caller may take to read one message.
const READER: Duration = Duration::from_secs(120);
/// How long the first view may take to become fresh.
const BEGIN: Duration = Duration::from_secs(15);
/// An idle stream sends a message this often.
const IDLE: Duration = Duration::from_secs(5);
/// Changes that happen within this time are sent together.
const GATHER: Duration = Duration::from_millis(50);
/// A stream ends if its node has not heard from a quorum for this long. Another node may be up to
/// date.
const STALE: Duration = Duration::from_secs(30);

/// Begins a stream.
pub(crate) async fn start(
    streams: &Arc<Streams>,
    watch: WatchAccounts,
    call: &Call,
    permit: Option<Permit>,
) -> Result<Answers, Failure> {
    let fresh = fresh_view(
        &streams.shard,
        &Freshness::default(),
        call.deadline.at_most(BEGIN),
    )
    .await?;
    let realm = realms::by_name(&streams.shard, &fresh.view, &watch.realm)?;
    let feed = Feed {
        position: first_position(&streams.shard, &fresh, &realm.value, watch.start)?,
        realm,
        caller: call.caller.clone(),
        filter: watch.filter,
        include_accounts: watch.include_accounts,
        changes: Vec::new(),
        bytes: 0,
        complete: Millis(0),
    };
    drop(fresh);
    let outbox = Outbox::new(UNREAD_MAX, READER);
    let answers = outbox.answers(streams.shard.clone());
    let work = {
        let (streams, deadline, consumer) = (streams.clone(), call.deadline, watch.consumer);
        let call = call.clone();
        async move {
            let feeding = send_all(&streams, feed, &consumer, deadline, &outbox);
            let feeding =
                access::while_allowed(&streams.shard, methods::WATCH_ACCOUNTS.callers, &call, feeding);
            let ended = outbox.filled(&streams.shard, feeding).await;
            outbox.end(ended);
            drop(permit);
        }
    };
    streams.node.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

/// The position at which a stream begins, if all changes after it are still kept.
fn first_position(
    shard: &Shard,
    fresh: &FreshView,
    realm: &Realm,
    start: Start,
) -> Result<StreamPosition, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let log = ChangeLog::open(&*fresh.view, SHARD, fresh.index).map_err(unreadable)?;
    let with = |index: u64, accounts| StreamPosition {
        index,
        sequence: 0,
        accounts,
    };
    let next = fresh.index + 1;
    let position = match start {
        Start::Now => with(next, Delivered::All),
        Start::Snapshot => with(next, Delivered::Through(None)),
        Start::Time(time) => {
            if time < complete_from(&log).map_err(unreadable)? {
                return Err(expired(shard, &log));
            }
            match log.first_at(Stamp::first_of(time)).map_err(unreadable)? {
                Some(place) => StreamPosition {
                    sequence: place.sequence,
                    ..with(place.index, Delivered::All)
                },
                // The time may be in the future, if only because the caller's clock is ahead.
                None => with(next, Delivered::Since(time)),
            }
        }
        Start::Token(token) => {
            let belongs = token.cluster == shard.node.token_cluster()
                && token.shard == SHARD
                && token.realm == realm.number;
            check_origin(TOKEN_FIELD, belongs, token.index < next)?;
            with(token.index + 1, Delivered::All)
        }
        Start::Cursor(cursor) => {
            let belongs = cursor.cluster == shard.node.token_cluster()
                && cursor.shard == SHARD
                && cursor.realm == realm.number;
            check_origin(CURSOR_FIELD, belongs, cursor.position.index <= next)?;
            cursor.position
        }
    };
    if position.index < log.kept().start {
        return Err(expired(shard, &log));
    }
    Ok(position)
}

/// Fails if a cursor or token was not issued by this cluster for this realm, or if it is ahead of
/// the cluster's log.
fn check_origin(field: &str, belongs: bool, reached: bool) -> Result<(), Rejection> {
    let wrong = if !belongs {
        "belongs to another cluster or realm"
    } else if !reached {
        "is ahead of this cluster, which was restored from an older copy; begin with a snapshot"
    } else {
        return Ok(());
    };
    Err(Rejection::Invalid(vec![FieldViolation::new(field, wrong)]))
}

/// The earliest time from which on all changes are kept.
fn complete_from(log: &ChangeLog<'_>) -> Result<Millis, EngineError> {
    if log.kept().start == 0 {
        return Ok(Millis(0));
    }
    // A change of the same millisecond may have been deleted.
    let oldest = log.first_from(log.kept().start)?;
    let oldest = oldest.map_or(log.state.stamp, |place| place.stamp);
    Ok(oldest.millis().plus(1))
}

/// The failure of a stream whose next changes may have been deleted.
fn expired(shard: &Shard, log: &ChangeLog<'_>) -> Failure {
    let oldest = match complete_from(log) {
        Ok(oldest) => oldest,
        Err(error) => return shard.stop_on_unreadable_row(&error),
    };
    let why = "the next changes of this stream are no longer kept; begin a new one with a snapshot";
    Problem::new(Reason::CursorExpired, why)
        .fact("oldest_time_ms", oldest.0)
        .into()
}

async fn send_all(
    streams: &Streams,
    mut feed: Feed,
    consumer: &str,
    deadline: Deadline,
    outbox: &Outbox<v1::WatchAccountsResponse>,
) -> Result<(), Failure> {
    let watcher = streams
        .watchers
        .begin(consumer, streams.shard.group.state().stamp.millis());
    let mut pace = Pace::new();
    // The first message is sent at once.
    let mut due = Instant::now();
    loop {
        let (returned, caught_up) = read_more(streams, feed, &mut pace).await?;
        feed = returned;
        let has_all = caught_up && !feed.changes.is_empty();
        if has_all || feed.is_full() || due <= Instant::now() {
            let applied = streams.shard.group.applied_index();
            // A damaged node must not move the cursor past entries that only it has skipped.
            crate::shard::reads::confirmed(&streams.shard, deadline).await?;
            outbox.send(feed.message(&streams.shard)).await?;
            pace.waited_for_consumer(streams.shard.group.changes_after(applied));
            due = Instant::now() + IDLE;
        }
        if let Some(watcher) = &watcher
            && feed.changes.is_empty()
        {
            watcher.complete(feed.complete);
        }
        if deadline.passed() {
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        if caught_up {
            let term = streams.shard.leadership().term;
            wait_for_more(&streams.shard, feed.position.index, due).await?;
            if planted!("changes-skipped-after-election") && streams.shard.leadership().term > term {
                feed.position.index = streams.shard.group.applied_index() + 1;
            }
        } else {
            tokio::task::yield_now().await;
        }
    }
}

/// Reads a little more. Returns the feed, and whether it has everything that there is now.
async fn read_more(streams: &Streams, feed: Feed, pace: &mut Pace) -> Result<(Feed, bool), Failure> {
    let unreadable = |error: EngineError| streams.shard.stop_on_unreadable_row(&error);
    let (view, applied) = streams.shard.group.view_at().map_err(unreadable)?;
    let priority = match pace.priority(streams.shard.group.changes_after(feed.position.index)) {
        // The accounts of a snapshot can wait, like those of an export.
        Priority::Low if !feed.position.accounts.is_complete() => Priority::Lowest,
        priority => priority,
    };
    let step = {
        let view = view.clone();
        move |feed: &mut Feed| feed.step(&view, applied)
    };
    let (feed, step) = streams.bulk_reads.run(priority, feed, step).await;
    match step.map_err(unreadable)? {
        Step::Behind => Ok((feed, false)),
        Step::CaughtUp => Ok((feed, true)),
        Step::Expired => {
            let log = ChangeLog::open(&*view, SHARD, applied).map_err(unreadable)?;
            Err(expired(&streams.shard, &log))
        }
    }
}

/// Waits until this node has applied the entry at `index`, or until `due`.
async fn wait_for_more(shard: &Shard, index: u64, due: Instant) -> Result<(), Failure> {
    if shard.group.wait_applied(index, due).await.is_ok() {
        tokio::time::sleep(GATHER).await;
    } else if shard.group.staleness().is_none_or(|age| age > STALE) {
        let why = "this node has lost contact with the others; continue on another node";
        return Err(Failure::new(Reason::TooStale, why));
    }
    Ok(())
}
