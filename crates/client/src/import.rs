//! An import: sends items and returns one result for each, despite broken streams and dead nodes.
//!
//! An item stays in a bounded window until its result arrives. When the stream breaks, the import
//! opens a new one, on another node if necessary, and sends the items in the window again. Each
//! item's request id is derived from the import's id and the item's index, so for items that were
//! already applied, the service returns the original result. So each item has exactly one result,
//! and none is applied twice.
//!
//! Items that are available at the same time are sent in one message, up to a maximum number and
//! size. With one message per item, HTTP/2 servers could mistake the many tiny frames for an
//! attack.
//!
//! If an *earlier* run of the same import has completed some items, the header of the first stream
//! says so. These items are skipped, and [`ImportEvent::Resumed`] reports that. But the earlier run
//! may have died before it received all of their results. A caller that records results can say in
//! [`Import::recorded_through`] which ones it has. The import then returns the missing ones again.

mod window;

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use holdfast_api::v1;
use holdfast_api::v1::import_accounts_request::Payload as Input;
use holdfast_api::v1::import_accounts_response::Payload as Output;
use holdfast_types::RequestId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Code, Request, Streaming};

use crate::backoff;
use crate::call::{
    DISK_FULL_REASON, LEADER_HINT_KEY, metadata_text, status_to_error, update_routing_after_failure,
};
use crate::client::Client;
use crate::endpoints::{Endpoints, canonical_address};
use crate::error::{ClientError, Outcome};
use crate::methods::account_service;
use crate::token::TokenSource;
use crate::trace::TraceContext;
use window::{BATCH_ITEMS_MAX, PendingItemWindow};

/// The options of an import.
#[derive(Debug, Clone)]
pub struct ImportOptions {
    /// The realm's resource name: `realms/{realm}`.
    pub parent: String,
    /// Id of the import. Use the same id to resume it.
    pub import_id: RequestId,
    /// What to do with accounts that already exist.
    pub mode: v1::ImportMode,
    /// Who requested the import, and why.
    pub context: Option<v1::RequestContext>,
    /// Whether items may remove and shorten the restrictions of existing accounts.
    pub lift_restrictions: bool,
    /// Maximum number of items without a result.
    pub window: usize,
    /// How long to wait for a result on one stream before another node is tried.
    pub stall_timeout: Duration,
    /// Fail after this time without any result. Time spent waiting for the source does not count.
    pub patience: Duration,
}

impl ImportOptions {
    /// Options with the default window and timeouts.
    pub fn new(parent: impl Into<String>, import_id: RequestId, mode: v1::ImportMode) -> Self {
        ImportOptions {
            parent: parent.into(),
            import_id,
            mode,
            context: None,
            lift_restrictions: false,
            window: 1024,
            stall_timeout: Duration::from_secs(5),
            patience: Duration::from_secs(60),
        }
    }
}

/// An event of an import.
#[derive(Debug, Clone, PartialEq)]
pub enum ImportEvent {
    /// Always the first event. An earlier run has completed the items up to this index, and they
    /// are skipped. 0 means none.
    Resumed {
        /// The last index that is skipped.
        after_index: u64,
    },
    /// The result of an item, in the order of the items.
    Result(v1::ImportItemResult),
}

/// A running import. It makes progress only while [`Import::next`] is awaited.
pub struct Import {
    client: Client,
    options: ImportOptions,
    source: Pin<Box<dyn Stream<Item = v1::ImportItem> + Send>>,
    source_ended: bool,
    restore: bool,
    mirror_generation: u64,
    /// The indexes up to which the caller has recorded all results, in ascending order. See
    /// [`Import::recorded_through`]. `None` if the caller keeps no record.
    recorded: Option<Vec<u64>>,
    /// Items without a result.
    window: PendingItemWindow,
    /// Results that have arrived but not been returned yet.
    results: VecDeque<v1::ImportItemResult>,
    connection: Option<Connection>,
    /// Index up to which items are skipped. Known after the first header.
    passed_over: Option<u64>,
    /// Index up to which the service has completed all items, according to the latest header.
    settled_through: u64,
    /// When the wait began for the oldest item's result, or for the first connection. `None` if the
    /// import is not waiting.
    waiting_since: Option<Instant>,
    failures: u32,
    /// Number of nodes that refused since the last result because their disk is nearly full.
    full_nodes: usize,
    /// Whether a follower has redirected the import since the last result. Further redirections are
    /// ignored, so that nodes that name each other cannot cause a loop.
    redirected: bool,
    /// Whether the import has ended, successfully or with an error.
    over: bool,
}

/// One open stream, and the address of its node.
struct Connection {
    address: String,
    items: mpsc::Sender<v1::ImportAccountsRequest>,
    results: Streaming<v1::ImportAccountsResponse>,
}

impl Connection {
    /// Queues the items from this position in the window. The queue has space for a whole window.
    /// If it is closed, the stream is broken, and reading the results returns the error.
    fn send(&self, window: &PendingItemWindow, from: usize) {
        for batch in window.batches(from) {
            let _ = self.items.try_send(v1::ImportAccountsRequest {
                payload: Some(Input::Batch(batch)),
            });
        }
    }
}

impl Client {
    /// Imports the items of `source`. Their indexes must be ascending. Dropping the import stops
    /// it. Completed items stay completed, and an import with the same id resumes it.
    pub fn import_accounts(
        &self,
        options: ImportOptions,
        source: impl Stream<Item = v1::ImportItem> + Send + 'static,
    ) -> Import {
        Import {
            client: self.clone(),
            options,
            source: Box::pin(source),
            source_ended: false,
            restore: false,
            mirror_generation: 0,
            recorded: None,
            window: PendingItemWindow::default(),
            results: VecDeque::new(),
            connection: None,
            passed_over: None,
            settled_through: 0,
            waiting_since: None,
            failures: 0,
            full_nodes: 0,
            redirected: false,
            over: false,
        }
    }
}

impl Import {
    /// Restores accounts exactly as they were exported, including creation times and deletions.
    /// Each item needs its `account_id` and the account's output-only fields. Cannot be combined
    /// with the mode UPSERT.
    #[must_use]
    pub fn restoring(mut self) -> Self {
        self.restore = true;
        self
    }

    /// Names the generation of the realm's mirror, which the mode MIRROR needs.
    #[must_use]
    pub fn mirroring(mut self, generation: u64) -> Self {
        self.mirror_generation = generation;
        self
    }

    /// Tells the import which results of an earlier run the caller has stored. Each index is a
    /// checkpoint: the caller has all results up to it. The indexes are in ascending order. The
    /// import skips the items up to the highest checkpoint that the service has completed too.
    /// Results that the earlier run never received are returned again.
    #[must_use]
    pub fn recorded_through(mut self, indexes: impl IntoIterator<Item = u64>) -> Self {
        self.recorded = Some(indexes.into_iter().collect());
        self
    }

    /// The next event, or `None` after the last result. An error ends the import, which can be
    /// resumed with the same id.
    pub async fn next(&mut self) -> Option<Result<ImportEvent, ClientError>> {
        while !self.over {
            if self.source_ended && self.window.is_empty() && self.passed_over.is_some() {
                self.close().await;
                break;
            }
            match self.advance_import().await {
                Ok(None) => {}
                Ok(Some(event)) => return Some(Ok(event)),
                Err(error) => {
                    if let Err(error) = self.back_off_or_fail(error).await {
                        self.over = true;
                        return Some(Err(error));
                    }
                }
            }
        }
        None
    }

    /// Does one unit of work: returns a result, connects, or transfers a batch of items or results.
    async fn advance_import(&mut self) -> Result<Option<ImportEvent>, ClientError> {
        if let Some(result) = self.window.pop_locally_rejected_item() {
            self.record_progress();
            return Ok(Some(ImportEvent::Result(result)));
        }
        if let Some(result) = self.results.pop_front() {
            return self.accept_result(result);
        }
        let Some(connection) = &mut self.connection else {
            return self.open_stream_and_resend().await;
        };
        let room = !self.source_ended && self.window.has_room(self.options.window);
        // Prefer receiving results to reading new items: results make space in the window, and a
        // new item would have to wait for them anyway.
        tokio::select! {
            biased;
            answer = connection.results.message() => {
                let answer = answer.map_err(|status| ClientError::from_status(&status))?;
                let Some(answer) = answer else {
                    return Err(unavailable_error("the service ended the import before the last result"));
                };
                // Ignore a second header, and kinds of messages from later releases.
                if let Some(Output::Batch(batch)) = answer.payload {
                    self.results = batch.results.into();
                }
                Ok(None)
            }
            item = self.source.next(), if room => {
                let sent = self.window.len();
                let mut next = Some(item);
                while let Some(item) = next.take() {
                    match item {
                        None => self.source_ended = true,
                        Some(item) if item.index <= self.passed_over.unwrap_or(0) => {}
                        Some(item) => self.window.push(item),
                    }
                    let more = !self.source_ended
                        && self.window.has_room(self.options.window)
                        && self.window.len() - sent < BATCH_ITEMS_MAX;
                    if more {
                        // Take only items that are available now. Never wait to fill a batch.
                        next = self.source.next().now_or_never();
                    }
                }
                if !self.window.is_empty() {
                    self.waiting_since.get_or_insert_with(Instant::now);
                }
                connection.send(&self.window, sent);
                Ok(None)
            }
            () = tokio::time::sleep(self.options.stall_timeout), if !self.window.is_empty() => {
                Err(unavailable_error("the service stopped responding during an import"))
            }
        }
    }

    /// Returns a result to the caller. Results arrive in the order of the items, so this must be
    /// the result of the oldest item without one.
    fn accept_result(&mut self, result: v1::ImportItemResult) -> Result<Option<ImportEvent>, ClientError> {
        let due = self.window.oldest_index();
        if due != Some(result.index) {
            return Err(ClientError::local(
                Code::DataLoss,
                format!(
                    "received the result of item {} instead of item {}; this is a bug in Holdfast",
                    result.index,
                    due.unwrap_or(0)
                ),
                Outcome::Unknown,
            ));
        }
        self.window.pop();
        self.record_progress();
        Ok(Some(ImportEvent::Result(result)))
    }

    /// Resets the failure counters and the stall timer, because an item has its result.
    fn record_progress(&mut self) {
        self.waiting_since = (!self.window.is_empty()).then(Instant::now);
        self.failures = 0;
        self.full_nodes = 0;
        self.redirected = false;
    }

    /// Opens a stream, reads its header and resends the items in the window.
    async fn open_stream_and_resend(&mut self) -> Result<Option<ImportEvent>, ClientError> {
        let shared = self.client.shared.clone();
        let target = shared.accounts.pick_target();
        let identity = shared.accounts.identity();
        identity.token.iter().for_each(TokenSource::clear_cache);
        let (items, queue) = mpsc::channel(self.options.window + 1);
        let _ = items.try_send(self.options_message());
        let outgoing = futures::stream::unfold(queue, |mut queue| async move {
            let message = queue.recv().await?;
            Some((message, queue))
        });
        let mut request = Request::new(outgoing);
        TraceContext::with_random_id().add_to_metadata(request.metadata_mut());
        identity.add_to_metadata(request.metadata_mut())?;
        let opening = async {
            let mut service = account_service(target.channel);
            let response = service.import_accounts(request).await;
            identity.learn_cluster_id(&response);
            let response = response?;
            let leader = metadata_text(response.metadata(), LEADER_HINT_KEY).map(str::to_owned);
            let mut results = response.into_inner();
            // A node that cannot start the import may still name the leader.
            let header = results.message().await;
            Ok::<_, tonic::Status>((results, header, leader))
        };
        let opened = match tokio::time::timeout(self.options.stall_timeout, opening).await {
            Ok(opened) => opened,
            Err(_) => Err(tonic::Status::unavailable(format!(
                "{} did not respond in time",
                target.address
            ))),
        };
        let failed = |status: tonic::Status| handle_open_failure(&shared.accounts, &status, &target.address);
        let (results, header, leader) = opened.map_err(&failed)?;
        if let Some(leader) = leader
            && canonical_address(&leader) != target.address
            && shared.accounts.probe_leader(&leader).await
            && !self.redirected
        {
            // No items have been sent yet, so switch to the leader. Through a follower, each item
            // would need another hop.
            self.redirected = true;
            return Ok(None);
        }
        let header = header.map_err(&failed)?;
        let Some(Output::Header(header)) = header.and_then(|message| message.payload) else {
            return Err(unavailable_error(
                "the service did not send the header of the import first",
            ));
        };
        if !(header.credentials && header.secrets && header.edits) {
            let lack = format!("{} would ignore fields of the items", target.address);
            return Err(ClientError::server_too_old(&lack));
        }
        let connection = Connection {
            address: target.address,
            items,
            results,
        };
        connection.send(&self.window, 0);
        self.connection = Some(connection);
        if self.window.is_empty() {
            self.waiting_since = None;
        }
        Ok(self.handle_resume_index(header.resume_after_index))
    }

    /// The first message of each stream.
    fn options_message(&self) -> v1::ImportAccountsRequest {
        let options = v1::ImportOptions {
            parent: self.options.parent.clone(),
            import_id: self.options.import_id.to_string(),
            mode: self.options.mode.into(),
            context: self.options.context.clone(),
            restore: self.restore,
            mirror_generation: self.mirror_generation,
            lift_restrictions: self.options.lift_restrictions,
        };
        v1::ImportAccountsRequest {
            payload: Some(Input::Options(options)),
        }
    }

    /// Handles the header of a stream. The service has completed all items up to the index
    /// `completed`. The first stream's header decides which items are skipped, and returns
    /// [`ImportEvent::Resumed`].
    fn handle_resume_index(&mut self, completed: u64) -> Option<ImportEvent> {
        self.settled_through = self.settled_through.max(completed);
        if self.passed_over.is_some() {
            return None;
        }
        let after_index = match &self.recorded {
            None => completed,
            Some(recorded) => {
                let both = recorded.iter().filter(|index| **index <= completed);
                both.max().copied().unwrap_or(0)
            }
        };
        self.passed_over = Some(after_index);
        Some(ImportEvent::Resumed { after_index })
    }

    /// Adapts to an error about a message size limit, expired results or a full disk. Returns
    /// whether the next attempt can start at once.
    fn adapt_to_error(&mut self, error: &ClientError) -> bool {
        let fact = |key: &str| error.metadata.get(key).map(String::as_str);
        if error.reason == "LIMIT_EXCEEDED" && fact("what") == Some("message_bytes") {
            let limit = fact("limit").and_then(|limit| limit.parse().ok());
            return self.window.learn_message_limit(limit);
        }
        if error.reason == "REQUEST_ID_EXPIRED" {
            let settled = self
                .window
                .oldest_index()
                .is_some_and(|index| index <= self.settled_through);
            return settled && self.window.mark_expired_through(self.settled_through);
        }
        if error.reason == DISK_FULL_REASON {
            self.full_nodes += 1;
            return self.full_nodes < self.client.shared.accounts.len();
        }
        false
    }

    /// Waits after a failure, so that the next step opens another stream. Returns the error if that
    /// cannot help.
    async fn back_off_or_fail(&mut self, mut error: ClientError) -> Result<(), ClientError> {
        if let Some(Connection { address, .. }) = self.connection.take() {
            let accounts = &self.client.shared.accounts;
            if accounts.identity().clear_token_if_expired(&error) {
                return Ok(());
            } else if error.reason == DISK_FULL_REASON {
                accounts.mark_failed(&address);
            } else if error.is_retryable() {
                update_routing_after_failure(accounts, &error, None, &address);
            }
        }
        let waiting_since = *self.waiting_since.get_or_insert_with(Instant::now);
        if self.adapt_to_error(&error) {
            return Ok(());
        }
        self.failures += 1;
        error.attempts = self.failures;
        if !self.window.is_empty() {
            // Items that were sent may have been applied. Resuming the import returns their
            // results.
            error.outcome = Outcome::Unknown;
        }
        let config = &self.client.shared.config;
        let wait =
            if (self.failures as usize) < self.client.shared.accounts.len() && error.retry_after.is_none() {
                Duration::ZERO
            } else {
                error.retry_after.unwrap_or_default()
                    + config.backoff.wait(self.failures, backoff::random_fraction())
            };
        // Do not start a wait beyond the time limit. Return the error now instead.
        if !error.is_retryable()
            || is_permanent_error(&error)
            || waiting_since.elapsed() + wait > self.options.patience
        {
            return Err(error);
        }
        tracing::debug!(
            code = ?error.code, reason = %error.reason, failures = self.failures,
            wait_ms = wait.as_millis() as u64, "resuming the import"
        );
        tokio::time::sleep(wait).await;
        Ok(())
    }

    /// Ends the stream after the last result, so that the service does not report a broken stream.
    async fn close(&mut self) {
        self.over = true;
        if let Some(Connection {
            items, mut results, ..
        }) = self.connection.take()
        {
            drop(items);
            let _ = tokio::time::timeout(Duration::from_secs(1), async {
                while let Ok(Some(_)) = results.message().await {}
            })
            .await;
        }
    }
}

/// Converts the error of a node that did not start the import. Updates the known leader and the
/// failed endpoints.
fn handle_open_failure(accounts: &Endpoints, status: &tonic::Status, address: &str) -> ClientError {
    let error = status_to_error(accounts, status, address);
    let hint = metadata_text(status.metadata(), LEADER_HINT_KEY);
    let news = update_routing_after_failure(accounts, &error, hint, address);
    if error.reason == DISK_FULL_REASON && !news {
        accounts.mark_failed(address);
    }
    error
}

/// Whether a new import stream would fail with the same error. The import is then not retried, even
/// if the outcome of the failed stream is unknown.
fn is_permanent_error(error: &ClientError) -> bool {
    let refuses = matches!(
        error.code,
        Code::DataLoss
            | Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::Unimplemented
            | Code::Unauthenticated
    );
    refuses && error.retry_after.is_none()
}

fn unavailable_error(message: &str) -> ClientError {
    ClientError::local(Code::Unavailable, message, Outcome::Unknown)
}
