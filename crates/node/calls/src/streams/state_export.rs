//! ExportState: a snapshot of everything that this node stores of the shard, as of one log index.
//! Backups are made from it.
//!
//! The node sends chunks as fast as the caller reads them. Until the last chunk, the view keeps
//! compaction from removing old rows. So the node ends the stream if the caller pauses too long.
//!
//! On request, the engine keeps the view after the call. A later call can then resume after the
//! last row that the caller has stored. Only the caller knows when it has stored everything, so it
//! releases the view.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::access;
use crate::call::Call;
use futures::Stream;
use holdfast_api::methods;
use holdfast_backup::RetryPolicy;
use holdfast_consensus::StateExport;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::{Priority, yield_cpu};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::reads::fresh_view;
use holdfast_node_shard::{SHARD, Shard, size_of};
use holdfast_storage::engine::{EngineError, View};
use holdfast_types::{Family, FieldViolation, Millis, Rejection};
use holdfast_wire::convert::reads::ExportState;
use holdfast_wire::convert::time;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use holdfast_wire::v1::export_state_response::Payload;
use parking_lot::Mutex;
use tonic::Status;
use tracing::Instrument;
use uuid::Uuid;

use super::outbox::Outbox;
use crate::streams::Streams;

/// The response stream of a state export.
pub type StateStream = Pin<Box<dyn Stream<Item = Result<v1::ExportStateResponse, Status>> + Send>>;

/// Maximum number of unread chunks.
const UNREAD_CHUNKS_MAX: usize = 2;
/// How long a caller may take to read one chunk. This is long, because a caller that stores chunks
/// in a bucket may have to wait out an outage of that bucket.
const CALLER_READ_TIMEOUT: Duration = RetryPolicy::DURATION_MAX.saturating_add(Duration::from_secs(60));
/// How long an export waits for a storage snapshot that is fresh enough.
const FRESH_VIEW_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts an ExportState stream.
pub async fn start(
    streams: &Arc<Streams>,
    request: ExportState,
    call: &Call,
    permit: Option<Permit>,
) -> Result<StateStream, Failure> {
    let fresh = fresh_view(
        &streams.shard,
        &request.freshness,
        call.deadline.at_most(FRESH_VIEW_TIMEOUT),
    )
    .await?;
    let (export, kept) = match resumable_export(&streams.shard, &request).await? {
        Some((export, name)) => (export, Some(name)),
        None => (start_export(&streams.shard, fresh.view)?, None),
    };
    let header = state_header(&streams.shard, &export, kept);
    tracing::info!(
        caller = call.caller.as_str(),
        actor = request.actor.actor,
        reason = request.actor.reason,
        index = export.position().index,
        kept_state = header.kept_state,
        "the whole state is being exported"
    );
    let outbox = Outbox::new(UNREAD_CHUNKS_MAX, CALLER_READ_TIMEOUT);
    let answers = outbox.response_stream(streams.shard.clone());
    let work = {
        let (streams, call) = (streams.clone(), call.clone());
        async move {
            let _running = streams.running_backups.begin(&export);
            // `send_chunks` owns the storage snapshot, so it is released without waiting for the
            // caller to read the last chunks.
            let export = send_chunks(&streams, header, Box::new(export), &outbox);
            let export =
                access::run_while_authorized(&streams.shard, methods::EXPORT_STATE.callers, &call, export);
            let ended = Box::pin(outbox.produce_and_wait_until_read(&streams.shard, export)).await;
            outbox.end(ended);
            drop(permit);
        }
    };
    streams.node.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

/// The name under which the engine keeps a view for a resumable export.
fn kept_view_name(name: Uuid) -> String {
    format!("export-{name}")
}

/// Starts or resumes an export from a snapshot that the engine keeps between calls. Also returns
/// the snapshot's name. `None`: the caller does not want a resumable export, or the engine cannot
/// keep snapshots.
async fn resumable_export(
    shard: &Shard,
    request: &ExportState,
) -> Result<Option<(StateExport, Uuid)>, Failure> {
    let views = shard.engine.kept_views();
    if let Some((name, last_row)) = &request.continued
        && let Ok(Some(view)) = views.open(&kept_view_name(*name)).await
    {
        let invalid =
            || Rejection::Invalid(vec![FieldViolation::new("after_row", "is not a row of a state")]);
        let export = start_export(shard, view.into())?
            .after(last_row)
            .ok_or_else(invalid)?;
        return Ok(Some((export, *name)));
    }
    if !request.keep {
        return Ok(None);
    }
    let name = Uuid::now_v7();
    match views.keep(&kept_view_name(name)).await {
        Ok(view) => Ok(Some((start_export(shard, view.into())?, name))),
        Err(error) => {
            tracing::warn!(%error, "this backup cannot be continued if it is interrupted");
            Ok(None)
        }
    }
}

fn start_export(shard: &Shard, view: Arc<dyn View>) -> Result<StateExport, Failure> {
    let export = shard.group.export_state(view).map_err(|error| {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        cause.map_or_else(
            || shard.stop_on_unreadable_row(&error),
            |cause| read_error(shard, cause),
        )
    })?;
    export.ok_or_else(|| Failure::new(Reason::NodeNotServing, "this node has no state yet"))
}

/// The failure for a read error. If the snapshot was released, only this export fails. Other errors
/// stop the node.
fn read_error(shard: &Shard, error: &EngineError) -> Failure {
    match error {
        EngineError::NotKept { .. } => Failure::new(Reason::NodeNotServing, error.to_string()),
        _ => shard.stop_on_unreadable_row(error),
    }
}

/// Releases the snapshot that the engine kept so that a caller could resume its export.
pub async fn release_kept_snapshot(shard: &Shard, name: Uuid) -> Result<(), Failure> {
    let released = shard.engine.kept_views().release(&kept_view_name(name)).await;
    released.map_err(|error| read_error(shard, &error))
}

async fn send_chunks(
    streams: &Streams,
    header: v1::StateHeader,
    mut export: Box<StateExport>,
    outbox: &Outbox<v1::ExportStateResponse>,
) -> Result<(), Failure> {
    outbox
        .send(response_with_payload(Payload::Header(header)))
        .await?;
    loop {
        let reading = streams.node.budget.run(Priority::Lowest, export, |export| {
            export.next_chunk_with(&yield_cpu)
        });
        let (returned, chunk) = reading.await;
        export = returned;
        let chunk = chunk.map_err(|error| read_error(&streams.shard, &error))?;
        let Some(chunk) = chunk else { return Ok(()) };
        outbox.send(response_with_payload(Payload::Chunk(chunk))).await?;
        tokio::task::yield_now().await;
    }
}

fn state_header(shard: &Shard, export: &StateExport, kept: Option<Uuid>) -> v1::StateHeader {
    let usage = shard.engine.usage().unwrap_or_default();
    let (position, state) = (export.position(), export.state());
    v1::StateHeader {
        cluster_id: shard.node.cluster_id().to_string(),
        node_id: shard.node.id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        shard: SHARD.0,
        log_index: position.index,
        log_term: position.term,
        log_time: Some(time::timestamp(state.stamp.millis())),
        feature_level: state.feature_level,
        state_digest: bytes::Bytes::copy_from_slice(&state.digest),
        state_bytes: size_of(&usage, &Family::STATE),
        root_key: Some(export.root_key().to_owned()),
        kept_state: kept.map(|name| name.to_string()).unwrap_or_default(),
    }
}

fn response_with_payload(payload: Payload) -> v1::ExportStateResponse {
    v1::ExportStateResponse {
        payload: Some(payload),
    }
}

/// The timestamps of the snapshots that this node is sending to backups. A resumed backup has the
/// time of its first attempt.
#[derive(Debug, Default)]
pub struct RunningBackups(Mutex<Vec<Weak<Millis>>>);

impl RunningBackups {
    /// Counts a backup as running until the result is dropped.
    pub fn begin(&self, export: &StateExport) -> Arc<Millis> {
        let begun = Arc::new(export.state().stamp.millis());
        self.0.lock().push(Arc::downgrade(&begun));
        begun
    }

    /// How long the oldest running backup has run.
    pub fn oldest_age(&self, now: Millis) -> Duration {
        let mut running = self.0.lock();
        running.retain(|begun| begun.strong_count() > 0);
        let oldest = running.iter().filter_map(Weak::upgrade).min();
        Duration::from_millis(oldest.map_or(0, |begun| now.0.saturating_sub(begun.0)))
    }
}
