//! ImportAccounts: receives a stream of items and answers with a stream of results, in order.
//!
//! Any node can receive the stream. It sends the items to the leader, so an import continues after
//! a change of leader. An item's request ID is derived from the import's ID, the item's index and a
//! *birth time* (see [`progress`]). So a retried item finds its own request record and has no
//! second effect. If an attempt has no final result (no leader, overload, an unknown outcome), the
//! node retries it with the same request ID ([`attempts`]). After a minute without a result the
//! stream ends, and the caller resumes the import with another stream.
//!
//! Items take effect in the order of the stream. The node sends the queued items as one *job*. A
//! job's turn comes once the previous job has all its results. If this node leads and the budget
//! for bulk work allows it, waiting jobs are converted and evaluated in advance, each in its own
//! task. So an import uses several cores, and overlaps many disk reads. Otherwise the leader
//! divides a job into small steps, with room for requests between them.
//!
//! The import's position is stored every second. Each answer carries the last stored position.
//!
//! The leader decides for each item whether its disk has space for it. The disk of the node that
//! receives the stream does not matter.

mod attempts;
mod items;
mod progress;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::call::Call;
use crate::{Calls, access, audit, router, telemetry};
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};
use holdfast_api::methods;
use holdfast_markers::sizes::IMPORT_JOB_ITEMS_MAX;
use holdfast_markers::{crash_point, reached};
use holdfast_node_base::admission::{Permit, WorkKind};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::IMPORT_ITEMS_TOTAL;
use holdfast_node_base::trace::TraceContext;
use holdfast_types::{FieldViolation, Millis, Rejection};
use holdfast_wire::convert::import;
use holdfast_wire::internal::{ImportCheckpoint, ImportState, ImportSteps};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::import_accounts_request::Payload as Asked;
use holdfast_wire::v1::import_accounts_response::Payload as Answer;
use prost::Message;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;

use self::attempts::{ITEM_RETRY_WINDOW, ItemResults, ItemSender, JobTurn};
use super::outbox::Outbox;

/// The response stream of an import.
pub type ImportStream = Pin<Box<dyn Stream<Item = Result<v1::ImportAccountsResponse, Status>> + Send>>;

/// How long a caller may take to send the next item, or to read a result.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The import's position is stored after this many results, or after [`CHECKPOINT_INTERVAL`].
const CHECKPOINT_ITEMS: u64 = 1_000;
/// The import's position is stored after this long, if it has changed.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// How many item indexes a checkpoint reserves beyond the newest item. An item starts only once its
/// index is reserved, which fixes its request ID (see [`progress`]).
const INDEXES_RESERVED_AHEAD: u64 = 20_000;
/// Maximum number of items in one message.
const BATCH_ITEMS_MAX: usize = 1_000;
/// The total size limit of the items in one job (one request to the leader). A larger item is sent
/// alone.
const JOB_BYTES_MAX: usize = 512 * 1024;
/// Minimum number of items in a job (one request to the leader) that starts while others are in
/// progress, unless it is full. Each job waits for its own commit, so small jobs would make an
/// import slow.
const JOB_ITEMS_MIN: usize = IMPORT_JOB_ITEMS_MAX / 2;
/// A response takes no more results once it has this many bytes. It stays well below 4 MiB, even if
/// the last item was rejected for many reasons.
const RESPONSE_BYTES: usize = 1024 * 1024;
/// A response is sent as soon as it has this many results.
const RESULTS_PER_RESPONSE: usize = 100;
/// Maximum number of unread responses.
const UNREAD_RESPONSES_MAX: usize = 64;
/// The largest index of an item.
const ITEM_INDEX_MAX: u64 = 1 << 53;

/// Begins an import. A task of its own handles the items, and reports errors on the stream of
/// answers.
pub async fn start(
    calls: &Arc<Calls>,
    request: Request<Streaming<v1::ImportAccountsRequest>>,
) -> Result<Response<ImportStream>, Status> {
    let method = &methods::IMPORT_ACCOUNTS;
    calls.cluster.check(method, request.metadata())?;
    let trace = TraceContext::of_call(request.metadata(), calls.sampling_ratio());
    let calls = calls.clone();
    let begin = async {
        let call = Call::of(&calls, request.metadata(), request.extensions(), method, &trace)?;
        let begun = audit::PendingRecord::new(method, &call, Vec::new);
        if let Err(refusal) = access::admit_in_any_realm(&calls.shard, method.callers, &call).await {
            begun
                .record_outcome(&calls, Some(refusal.reason()), call.deadline)
                .await;
            return Err(refusal);
        }
        if !calls.shard.has_reached_floor() {
            calls.shard.require_floor(call.deadline).await?;
        }
        let asked = request.into_inner();
        let permit = calls.shard.admit(WorkKind::Stream, 0)?;
        let outbox = Outbox::new(UNREAD_RESPONSES_MAX, IDLE_TIMEOUT);
        let answers = outbox.response_stream(calls.shard.clone());
        let deadline = call.deadline;
        let work = {
            let calls = calls.clone();
            async move {
                let has_begun = AtomicBool::new(false);
                let import = Box::pin(Import::new(calls.clone(), call, &outbox, &has_begun).run(asked));
                let ended = outbox.produce_and_wait_until_read(&calls.shard, import).await;
                // The import is audited when it ends, because it can be refused midway: items with
                // credentials need an additional role.
                let error = ended.as_ref().err().map(Failure::reason);
                begun.record_outcome(&calls, error, deadline).await;
                outbox.end(ended.map_err(|failure| {
                    if has_begun.load(Ordering::Relaxed) {
                        failure.after("items of this stream may have been imported")
                    } else {
                        failure
                    }
                }));
                drop(permit);
            }
        };
        calls.node.tasks.spawn(work.in_current_span());
        Ok(Box::pin(answers) as ImportStream)
    };
    telemetry::observe(&calls, method, &trace, begin).await
}

type PendingItems = BoxFuture<'static, ItemResults>;
type Checkpoint = BoxFuture<'static, Result<ImportState, Failure>>;

/// The items that can start next: their number and size.
#[derive(Debug, Clone, Copy, Default)]
struct StartableItems {
    items: usize,
    bytes: usize,
}

/// One import stream.
struct Import<'o> {
    calls: Arc<Calls>,
    call: Call,
    outbox: &'o Outbox<v1::ImportAccountsResponse>,
    /// Set once the first item has started. After that, a failed import may have had an effect.
    has_begun: &'o AtomicBool,
    options: v1::ImportOptions,
    state: ImportState,
    /// Items that have arrived but not started, and their size.
    waiting: VecDeque<v1::ImportItem>,
    waiting_bytes: usize,
    /// Items in progress, in order.
    steps: FuturesOrdered<PendingItems>,
    /// The number of items in progress.
    in_progress: usize,
    /// Signals when the next job (a group of items) may take effect. `None` before the first job.
    next_turn: Option<JobTurn>,
    /// The index of the newest item that has arrived.
    newest: u64,
    /// Every item up to this index has its final result.
    position: u64,
    checkpoint: Option<Checkpoint>,
    last_checkpoint: Instant,
    /// No batch is read before this time, because the last one has exhausted a rate limit.
    paused_until: Option<Instant>,
    /// The items of the last batch that are not yet charged to the rate limits.
    uncharged: usize,
}

impl<'o> Import<'o> {
    fn new(
        calls: Arc<Calls>,
        call: Call,
        outbox: &'o Outbox<v1::ImportAccountsResponse>,
        has_begun: &'o AtomicBool,
    ) -> Self {
        Import {
            calls,
            call,
            outbox,
            has_begun,
            options: v1::ImportOptions::default(),
            state: ImportState::default(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            steps: FuturesOrdered::new(),
            in_progress: 0,
            next_turn: None,
            newest: 0,
            position: 0,
            checkpoint: None,
            last_checkpoint: Instant::now(),
            paused_until: None,
            uncharged: 0,
        }
    }

    /// Runs the import. It takes `self`, so the memory of items in progress is free when this
    /// returns.
    async fn run(mut self, mut asked: Streaming<v1::ImportAccountsRequest>) -> Result<(), Failure> {
        self.options = match next_request(&mut asked).await? {
            Some(Asked::Options(options)) => options,
            _ => return Err(invalid("options", "must be the first message of the stream")),
        };
        self.call.realm = Some(import::options(self.options.clone())?.realm);
        access::admit(&self.calls.shard, methods::IMPORT_ACCOUNTS.callers, &self.call).await?;
        let limits = self.calls.rates.limits(&self.calls.shard, &self.call);
        self.calls.rates.admit(&limits, 1)?;
        self.state = self.store_position(0, INDEXES_RESERVED_AHEAD).await?;
        self.position = self.state.resume_after_index;
        if self.position > 0 {
            reached!("import.resumed");
        }
        let header = v1::ImportHeader {
            resume_after_index: self.position,
            restore: self.options.restore,
            credentials: true,
            secrets: true,
            edits: true,
        };
        self.send_response(Answer::Header(header)).await?;

        let calls = self.calls.clone();
        let mut ended = false;
        loop {
            self.start_items_within_memory();
            let unreserved = self.waiting.front().map(|item| item.index);
            self.checkpoint_if_due(unreserved.filter(|index| *index > self.state.reserved_through_index));
            let working = !self.steps.is_empty();
            // Wait for memory only if this stream has no items in progress. Otherwise wait for
            // those items, which free memory when they finish.
            let starved = self.startable_items().filter(|_| !working);
            let room = !ended && self.paused_until.is_none() && self.can_accept_more_items();
            // Stores the position even if nothing else happens for a while.
            let unstored = self.checkpoint.is_none() && self.position > self.state.resume_after_index;
            if ended && !working && self.waiting.is_empty() {
                return self.store_final_position().await;
            }
            tokio::select! {
                biased;
                stored = wait_for_checkpoint(&mut self.checkpoint), if self.checkpoint.is_some() => {
                    self.checkpoint = None;
                    self.state = stored?;
                }
                Some(finished) = self.steps.next(), if working => self.report_results(finished, ended).await?,
                permit = calls.node.admission.reserve_for_import(starved.map_or(0, |next| next.bytes)), if starved.is_some() => {
                    self.start_items(starved.unwrap_or_default(), permit);
                }
                message = next_request(&mut asked), if room => match message? {
                    None => ended = true,
                    Some(Asked::Batch(batch)) => self.enqueue_batch(batch)?,
                    Some(Asked::Options(_)) => return Err(invalid("options", "must be sent once")),
                },
                () = tokio::time::sleep_until(self.paused_until.unwrap_or(self.last_checkpoint)), if self.paused_until.is_some() => {
                    self.charge_rate_limits();
                }
                () = tokio::time::sleep(CHECKPOINT_INTERVAL), if unstored => {}
            }
        }
    }

    fn enqueue_batch(&mut self, batch: v1::ImportBatch) -> Result<(), Failure> {
        if !(1..=BATCH_ITEMS_MAX).contains(&batch.items.len()) {
            let otherwise = format!("must be 1 to {BATCH_ITEMS_MAX}, are {}", batch.items.len());
            return Err(invalid("batch.items", &otherwise));
        }
        for (at, item) in batch.items.iter().enumerate() {
            let otherwise = if item.index <= self.newest {
                "must count from 1 and rise within the stream"
            } else if item.index > ITEM_INDEX_MAX {
                "must be at most 2^53, so that JSON can carry it"
            } else {
                self.newest = item.index;
                continue;
            };
            return Err(invalid(&format!("batch.items[{at}].index"), otherwise));
        }
        self.uncharged = batch.items.len();
        self.charge_rate_limits();
        self.waiting_bytes += batch.items.iter().map(Message::encoded_len).sum::<usize>();
        self.waiting.extend(batch.items);
        Ok(())
    }

    /// Charges items to the rate limits until the stream has to pause. Charging a whole batch at
    /// once would block the other calls under these limits for a long time.
    fn charge_rate_limits(&mut self) {
        self.paused_until = None;
        while self.uncharged > 0 && self.paused_until.is_none() {
            let items = self.uncharged.min(holdfast_api::BATCH_ITEMS_MAX);
            self.uncharged -= items;
            self.paused_until = self.calls.rates.charge(&self.calls.shard, &self.call, items);
        }
    }

    /// Whether the import has room for the items of another request message.
    fn can_accept_more_items(&self) -> bool {
        // Queue at most one job (one request to the leader) of items.
        self.waiting.len() < IMPORT_JOB_ITEMS_MAX && self.waiting_bytes < JOB_BYTES_MAX
    }

    /// How many more items may be in progress.
    fn free_window_slots(&self) -> usize {
        let window = self.calls.node.config.limits.import_window;
        window.saturating_sub(self.in_progress)
    }

    /// The items that can start next, as soon as there is memory for them.
    fn startable_items(&self) -> Option<StartableItems> {
        let is_reserved = |item: &&v1::ImportItem| item.index <= self.state.reserved_through_index;
        let first = self.waiting.front().filter(is_reserved)?;
        let birth = request_id_timestamp(&self.state, first.index);
        let items_max = IMPORT_JOB_ITEMS_MAX.min(self.free_window_slots());
        let mut next = StartableItems::default();
        for item in self.waiting.iter().take(items_max).take_while(is_reserved) {
            let bytes = next.bytes + item.encoded_len();
            let fits = next.items == 0 || bytes <= JOB_BYTES_MAX;
            if !fits || request_id_timestamp(&self.state, item.index) != birth {
                return Some(next);
            }
            next = StartableItems {
                items: next.items + 1,
                bytes,
            };
        }
        (self.steps.is_empty() || next.items >= JOB_ITEMS_MIN).then_some(next)
    }

    /// Starts items while there is memory for them.
    fn start_items_within_memory(&mut self) {
        while let Some(next) = self.startable_items()
            && let Some(permit) = self.calls.node.admission.try_reserve_for_import(next.bytes)
        {
            self.start_items(next, permit);
        }
    }

    /// Starts the next items.
    fn start_items(&mut self, next: StartableItems, permit: Permit) {
        let items: Vec<_> = self.waiting.drain(..next.items).collect();
        self.waiting_bytes -= next.bytes;
        self.in_progress += next.items;
        let Some(index) = items.first().map(|item| item.index) else {
            return;
        };
        self.has_begun.store(true, Ordering::Relaxed);
        let birth_ms = request_id_timestamp(&self.state, index).0;
        let attempts = ItemSender {
            calls: self.calls.clone(),
            call: self.call.clone(),
            permit: Arc::new(permit),
            finished_through: self.state.resume_after_index,
        };
        let steps = ImportSteps {
            options: Some(self.options.clone()),
            birth_ms,
            items,
        };
        let (turn_sender, next_turn) = JobTurn::new();
        let turn = self.next_turn.replace(next_turn);
        // The task ends when its handle is dropped.
        let (job, handle) = attempts.run_job(steps, turn, turn_sender).remote_handle();
        self.calls.node.tasks.spawn(job.in_current_span());
        self.steps.push_back(handle.boxed());
    }

    /// Reports the next results in order, and the results after them that are ready.
    async fn report_results(&mut self, finished: ItemResults, ended: bool) -> Result<(), Failure> {
        // Group commit has probably completed other items too. Yielding lets their tasks finish, so
        // that one response carries all the results.
        tokio::task::yield_now().await;
        let ItemResults {
            mut results,
            failure: mut failed,
        } = finished;
        while failed.is_none()
            && results.len() < RESULTS_PER_RESPONSE
            && let Some(next) = self.steps.next().now_or_never().flatten()
        {
            results.extend(next.results);
            failed = next.failure;
        }
        self.in_progress -= results.len();
        for result in &results {
            metrics::counter!(IMPORT_ITEMS_TOTAL, "action" => result.action().as_str_name()).increment(1);
            // The client may resend an item that is already finished. That must not move the
            // import's position back.
            self.position = self.position.max(result.index);
        }
        if ended && self.steps.is_empty() && self.waiting.is_empty() && failed.is_none() {
            // Store the final position before sending the last result. The caller takes that result
            // as proof that the position is stored.
            self.store_final_position().await?;
        }
        crash_point!("import.settled-not-reported").await;
        // Send the results of the earlier items before reporting a failure.
        while !results.is_empty() {
            let rest = results.split_off(count_fitting_results(&results));
            let batch = v1::ImportResultBatch { results };
            self.send_response(Answer::Batch(batch)).await?;
            results = rest;
        }
        failed.map_or(Ok(()), Err)
    }

    async fn store_final_position(&mut self) -> Result<(), Failure> {
        if let Some(checkpoint) = self.checkpoint.take() {
            self.state = checkpoint.await?;
        }
        if self.position > self.state.resume_after_index {
            self.state = self.store_position(self.position, 0).await?;
        }
        Ok(())
    }

    /// Stores the import's position periodically, and at once if the next item is beyond the
    /// reserved range of indexes.
    fn checkpoint_if_due(&mut self, waiting: Option<u64>) {
        if self.checkpoint.is_some() {
            return;
        }
        let moved = self.position - self.state.resume_after_index.min(self.position);
        let due =
            moved >= CHECKPOINT_ITEMS || (moved > 0 && self.last_checkpoint.elapsed() >= CHECKPOINT_INTERVAL);
        if due || waiting.is_some() {
            self.last_checkpoint = Instant::now();
            let through = waiting.unwrap_or(self.newest) + INDEXES_RESERVED_AHEAD;
            self.checkpoint = Some(self.store_position(self.position, through).boxed());
        }
    }

    fn store_position(
        &self,
        position: u64,
        through: u64,
    ) -> impl Future<Output = Result<ImportState, Failure>> + Send + 'static {
        let checkpoint = ImportCheckpoint {
            parent: self.options.parent.clone(),
            import_id: self.options.import_id.clone(),
            resume_after_index: position,
            reserve_through_index: through,
            mode: self.options.mode,
            restore: Some(self.options.restore),
        };
        let (calls, call) = (self.calls.clone(), self.call.at_most(ITEM_RETRY_WINDOW));
        async move { router::route(&calls, &checkpoint, &call, None).await }
    }

    async fn send_response(&mut self, payload: Answer) -> Result<(), Failure> {
        let answer = v1::ImportAccountsResponse {
            payload: Some(payload),
            resume_after_index: self.state.resume_after_index,
        };
        self.outbox.send(answer).await
    }
}

/// How many of these results fit into one response.
fn count_fitting_results(results: &[v1::ImportItemResult]) -> usize {
    let mut bytes = 0;
    let fit = results.iter().take_while(|result| {
        let fits = bytes < RESPONSE_BYTES;
        bytes += result.encoded_len();
        fits
    });
    fit.count()
}

/// The stored state, once the checkpoint in progress is done.
async fn wait_for_checkpoint(checkpoint: &mut Option<Checkpoint>) -> Result<ImportState, Failure> {
    match checkpoint {
        Some(checkpoint) => checkpoint.await,
        None => std::future::pending().await,
    }
}

/// The timestamp to put into an item's request ID. All items in a segment (a range of indexes)
/// share it. If the segment is no longer stored, the timestamp is 0, so the request ID is refused
/// as expired.
fn request_id_timestamp(state: &ImportState, index: u64) -> Millis {
    let segment = state
        .segments
        .iter()
        .rev()
        .find(|segment| segment.from_index <= index);
    Millis(segment.map_or(0, |segment| segment.birth_ms))
}

async fn next_request(asked: &mut Streaming<v1::ImportAccountsRequest>) -> Result<Option<Asked>, Failure> {
    match tokio::time::timeout(IDLE_TIMEOUT, asked.message()).await {
        Ok(Ok(Some(message))) => match message.payload {
            Some(payload) => Ok(Some(payload)),
            None => Err(invalid("payload", "must be set")),
        },
        Ok(Ok(None)) => Ok(None),
        // Only the transport can fail here: it could not read the message, or had no room for it.
        Ok(Err(status)) => Err(Problem::from_grpc_status(&status)
            .unwrap_or_else(|| Problem::from_transport(&status))
            .into()),
        Err(_) => Err(Failure::new(
            Reason::DeadlineExceeded,
            format!(
                "no item came for {} s, so the stream was ended; resume the import with the same import_id",
                IDLE_TIMEOUT.as_secs()
            ),
        )),
    }
}

fn invalid(field: &str, description: &str) -> Failure {
    Rejection::Invalid(vec![FieldViolation::new(field, description)]).into()
}

#[cfg(test)]
mod tests {
    use holdfast_wire::internal::ImportSegment;

    use super::*;

    #[test]
    fn an_item_keeps_the_birth_of_its_segment() {
        let segment = |from_index, birth_ms| ImportSegment { from_index, birth_ms };
        let state = ImportState {
            segments: vec![segment(10, 100), segment(20, 200)],
            ..ImportState::default()
        };
        let births = [1, 9, 10, 19, 20, 99].map(|index| request_id_timestamp(&state, index).0);
        assert_eq!(births, [0, 0, 100, 100, 200, 200]);
    }
}
