//! ExportState: everything that this node stores of the shard, as of one log index. Backups are
//! made of it.
//!
//! The node sends chunks as fast as the caller reads them. Until the last chunk, the view keeps
//! compaction from removing old rows. So the node ends the stream if the caller pauses too long.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::Stream;
use holdfast_api::methods;
use holdfast_backup::Patience;
use holdfast_consensus::StateExport;
use holdfast_types::Family;
use holdfast_wire::convert::reads::ExportState;
use holdfast_wire::convert::time;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use holdfast_wire::v1::export_state_response::Payload;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::Status;
use tracing::Instrument;

use super::outbox::Outbox;
use crate::base::admission::Permit;
use crate::base::failure::Failure;
use crate::calls::access;
use crate::calls::call::Call;
use crate::shard::reads::fresh_view;
use crate::shard::{SHARD, Shard, size_of};
use crate::streams::Streams;
use crate::streams::bulk_reads::Priority;

/// The stream of answers.
pub(crate) type Answers = Pin<Box<dyn Stream<Item = Result<v1::ExportStateResponse, Status>> + Send>>;

/// Maximum number of unread chunks.
const UNREAD_MAX: usize = 2;
/// How long a caller may take to read one chunk. This is long, because a caller that stores chunks
/// in a bucket waits for the end of an outage.
const READER: Duration = Patience::LONGEST.saturating_add(Duration::from_secs(60));
/// How long the view may take to become fresh.
const BEGIN: Duration = Duration::from_secs(15);

/// Begins an export.
pub(crate) async fn start(
    streams: &Arc<Streams>,
    request: ExportState,
    call: &Call,
    permit: Option<Permit>,
) -> Result<Answers, Failure> {
    let fresh = fresh_view(&streams.shard, &request.freshness, call.deadline.at_most(BEGIN)).await?;
    let export = streams.shard.group.export_state(fresh.view);
    let export = export.map_err(|error| streams.shard.stop_on_unreadable_row(&error))?;
    let export = export.ok_or_else(|| Failure::new(Reason::NodeNotServing, "this node has no state yet"))?;
    tracing::info!(
        caller = call.caller.as_str(),
        actor = request.actor.actor,
        reason = request.actor.reason,
        index = export.position().index,
        "the whole state is being exported"
    );
    let outbox = Outbox::new(UNREAD_MAX, READER);
    let answers = outbox.answers(streams.shard.clone());
    let work = {
        let (streams, call) = (streams.clone(), call.clone());
        async move {
            let _running = streams.running_backups.begin();
            // This takes the export and its view, so the view is closed before the last chunks are
            // read.
            let export = send_all(&streams, Box::new(export), &outbox);
            let export = access::while_allowed(&streams.shard, methods::EXPORT_STATE.callers, &call, export);
            let ended = Box::pin(outbox.filled(&streams.shard, export)).await;
            outbox.end(ended);
            drop(permit);
        }
    };
    streams.node.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

async fn send_all(
    streams: &Streams,
    mut export: Box<StateExport>,
    outbox: &Outbox<v1::ExportStateResponse>,
) -> Result<(), Failure> {
    outbox
        .send(answer(Payload::Header(header(&streams.shard, &export))))
        .await?;
    loop {
        let reading = streams
            .bulk_reads
            .run(Priority::Lowest, export, |export| export.next_chunk());
        let (returned, chunk) = reading.await;
        export = returned;
        let chunk = chunk.map_err(|error| streams.shard.stop_on_unreadable_row(&error))?;
        let Some(chunk) = chunk else { return Ok(()) };
        outbox.send(answer(Payload::Chunk(chunk))).await?;
        tokio::task::yield_now().await;
    }
}

fn header(shard: &Shard, export: &StateExport) -> v1::StateHeader {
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
    }
}

fn answer(payload: Payload) -> v1::ExportStateResponse {
    v1::ExportStateResponse {
        payload: Some(payload),
    }
}

/// When the backups began that this node sends its state to, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RunningBackups(Mutex<Vec<Weak<Instant>>>);

impl RunningBackups {
    /// Counts a backup as running until the result is dropped.
    pub(crate) fn begin(&self) -> Arc<Instant> {
        let begun = Arc::new(Instant::now());
        self.lock().push(Arc::downgrade(&begun));
        begun
    }

    /// For how long the oldest of them has run.
    pub(crate) fn longest(&self) -> Duration {
        let mut running = self.lock();
        running.retain(|begun| begun.strong_count() > 0);
        let oldest = running.iter().find_map(Weak::upgrade);
        oldest.map_or(Duration::ZERO, |begun| begun.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Weak<Instant>>> {
        self.0.lock()
    }
}
