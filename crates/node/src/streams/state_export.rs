//! ExportState: everything that this node stores of the shard, as of one log index. Backups are
//! made of it.
//!
//! The node sends chunks as fast as the caller reads them. Until the last chunk, the view keeps
//! compaction from removing old rows. So the node ends the stream if the caller pauses too long.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use holdfast_backup::Patience;
use holdfast_consensus::StateExport;
use holdfast_types::Family;
use holdfast_wire::convert::reads::ExportState;
use holdfast_wire::convert::time;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use holdfast_wire::v1::export_state_response::Payload;
use tonic::Status;
use tracing::Instrument;

use super::outbox::Outbox;
use crate::base::admission::Permit;
use crate::base::failure::Failure;
use crate::base::methods;
use crate::calls::access;
use crate::calls::call::Call;
use crate::core::{Core, SHARD};
use crate::observe::status::size_of;
use crate::shard::reads::fresh_view;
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
    core: &Arc<Core>,
    request: ExportState,
    call: &Call,
    permit: Option<Permit>,
) -> Result<Answers, Failure> {
    let fresh = fresh_view(core, &request.freshness, call.deadline.at_most(BEGIN)).await?;
    let export = core.group.export_state(fresh.view);
    let export = export.map_err(|error| core.stop_on_unreadable_row(&error))?;
    let export = export.ok_or_else(|| Failure::new(Reason::NodeNotServing, "this node has no state yet"))?;
    tracing::info!(
        caller = call.caller.as_str(),
        actor = request.actor.actor,
        reason = request.actor.reason,
        index = export.position().index,
        "the whole state is being exported"
    );
    let outbox = Outbox::new(UNREAD_MAX, READER);
    let answers = outbox.answers(core.clone());
    let work = {
        let (core, call) = (core.clone(), call.clone());
        async move {
            let _running = core.backups.running();
            // This takes the export and its view, so the view is closed before the last chunks are
            // read.
            let export = send_all(&core, Box::new(export), &outbox);
            let export = access::while_allowed(&core, methods::EXPORT_STATE.name, &call, export);
            let ended = Box::pin(outbox.filled(&core, export)).await;
            outbox.end(ended);
            drop(permit);
        }
    };
    core.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

async fn send_all(
    core: &Core,
    mut export: Box<StateExport>,
    outbox: &Outbox<v1::ExportStateResponse>,
) -> Result<(), Failure> {
    outbox
        .send(answer(Payload::Header(header(core, &export))))
        .await?;
    loop {
        let reading = core
            .bulk_reads
            .run(Priority::Lowest, export, |export| export.next_chunk());
        let (returned, chunk) = reading.await;
        export = returned;
        let chunk = chunk.map_err(|error| core.stop_on_unreadable_row(&error))?;
        let Some(chunk) = chunk else { return Ok(()) };
        outbox.send(answer(Payload::Chunk(chunk))).await?;
        tokio::task::yield_now().await;
    }
}

fn header(core: &Core, export: &StateExport) -> v1::StateHeader {
    let usage = core.engine.usage().unwrap_or_default();
    let (position, state) = (export.position(), export.state());
    v1::StateHeader {
        cluster_id: core.cluster_id().to_string(),
        node_id: core.node_id(),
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
