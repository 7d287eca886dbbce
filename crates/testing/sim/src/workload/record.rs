//! Records the history: one operation for each call, with its start and its end.

use std::sync::Arc;

use holdfast_types::RequestId;
use parking_lot::{Mutex, MutexGuard};

use super::retries::DeferredRetry;
use super::trace_text;
use crate::history::{
    Consistency, FeedMessage, History, Input, ItemEvent, LoginEvent, Operation, Outcome,
    RESTRICTION_FINGERPRINT_SUFFIX, SessionEvent,
};
use crate::trace;

/// Collects what clients see. All clones share one history.
#[derive(Debug, Clone, Default)]
pub struct Recorder(Arc<Mutex<RecorderState>>);

#[derive(Debug, Default)]
struct RecorderState {
    history: History,
    /// Violations found by the clients themselves, one line each.
    violations: Vec<String>,
    /// Requests that were answered long ago and will be retried at the very end.
    late: Vec<DeferredRetry>,
    fingerprints: u64,
    scans: u64,
}

/// Identifies the operation of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CallId(pub(super) u64);

impl Recorder {
    /// An empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// The history so far. Unfinished calls have no end and an unknown outcome.
    pub fn history(&self) -> History {
        self.lock().history.clone()
    }

    /// The history for a run that ends with a panic. `None` if the panic happened while the history
    /// was being changed.
    pub(crate) fn history_if_unlocked(&self) -> Option<History> {
        self.0.try_lock().map(|inner| inner.history.clone())
    }

    /// The number of calls so far.
    pub fn call_count(&self) -> usize {
        self.lock().history.operations.len()
    }

    /// Violations that clients saw directly: calls that hung, and invalid answers.
    pub fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    /// Records the start of a call.
    pub(super) fn begin_call(&self, client: u32, request_id: Option<RequestId>, input: Input) -> CallId {
        let mut inner = self.lock();
        let id = inner.history.operations.len() as u64 + 1;
        trace::event(
            "call",
            &format!("op={id} c={client} {}", trace_text::describe_input(&input)),
        );
        inner.history.operations.push(Operation {
            id,
            client,
            invoked: trace::now(),
            returned: None,
            request_id: request_id.map(|id| id.to_string()),
            input,
            outcome: Outcome::Unknown,
        });
        CallId(id)
    }

    /// Lowers the recorded staleness bound of a read to `age_ms`, the staleness that its response
    /// reports.
    pub(super) fn tighten_staleness_bound(&self, call: CallId, age_ms: u64) {
        if let Input::Get {
            consistency: Consistency::Stale { max_ms },
            ..
        } = &mut self.lock().history.operations[call.0 as usize - 1].input
        {
            *max_ms = Some(max_ms.map_or(age_ms, |asked| asked.min(age_ms)));
        }
    }

    /// Records the end of a call.
    pub(super) fn end_call(&self, call: CallId, outcome: Outcome) {
        trace::event(
            "back",
            &format!("op={} {}", call.0, trace_text::describe_outcome(&outcome)),
        );
        let mut inner = self.lock();
        if let Some(operation) = inner.history.operations.get_mut(call.0 as usize - 1) {
            operation.returned = Some(trace::now());
            operation.outcome = outcome;
        }
    }

    /// Records a change-feed message. Returns its index in the history.
    pub(super) fn record_message(&self, message: FeedMessage) -> usize {
        let mut inner = self.lock();
        let position = inner.history.feed.len();
        let (consumer, start, count) = (message.consumer, message.start, message.changes.len());
        let facts = format!("message={position} consumer={consumer} start={start:?} changes={count}");
        trace::event("feed", &facts);
        inner.history.feed.push(message);
        position
    }

    /// Records a call about credentials, codes or restrictions that has succeeded.
    pub(super) fn record_login(&self, event: LoginEvent) {
        trace::event("login", &format!("account={} {:?}", event.account, event.fact));
        self.lock().history.logins.push(event);
    }

    /// Records what a call has shown about sessions.
    pub(super) fn record_session(&self, event: SessionEvent) {
        trace::event("session", &format!("account={} {:?}", event.account, event.fact));
        self.lock().history.sessions.push(event);
    }

    /// Reads or changes the events about sessions.
    pub(crate) fn with_session_events<T>(&self, act: impl FnOnce(&mut Vec<SessionEvent>) -> T) -> T {
        act(&mut self.lock().history.sessions)
    }

    /// Records a call about items that has ended.
    pub(super) fn record_item(&self, event: ItemEvent) {
        let ItemEvent {
            realm,
            pair,
            call,
            answer,
            ..
        } = &event;
        trace::event("item", &format!("realm={realm} pair={pair} {call:?} {answer:?}"));
        self.lock().history.items.push(event);
    }

    /// The history indexes of all change-feed messages that a consumer has received.
    pub(super) fn feed_positions_of_consumer(&self, consumer: u32) -> Vec<usize> {
        let inner = self.lock();
        let feed = inner.history.feed.iter().enumerate();
        feed.filter(|(_, message)| message.consumer == consumer)
            .map(|(position, _)| position)
            .collect()
    }

    /// The cursor of a message.
    pub(super) fn message_cursor(&self, message: usize) -> Vec<u8> {
        self.lock().history.feed[message].cursor.clone()
    }

    /// Records a violation.
    pub(super) fn record_violation(&self, what: String) {
        trace::event("violation", &what);
        self.lock().violations.push(what);
    }

    /// Generates a display name that no other request writes, so that it identifies its request.
    /// Every third name also marks its request as one that restricts the account.
    pub(super) fn next_fingerprint(&self, client: u32) -> String {
        let mut inner = self.lock();
        inner.fingerprints += 1;
        let restricting = if inner.fingerprints.is_multiple_of(3) {
            RESTRICTION_FINGERPRINT_SUFFIX
        } else {
            ""
        };
        format!("c{client}-{}{restricting}", inner.fingerprints)
    }

    /// A unique number for a scan.
    pub(super) fn next_scan_id(&self) -> u64 {
        let mut inner = self.lock();
        inner.scans += 1;
        inner.scans
    }

    /// Keeps requests that will be retried at the end of the run.
    pub(super) fn defer_retries(&self, late: Vec<DeferredRetry>) {
        self.lock().late.extend(late);
    }

    /// The requests to retry at the end of the run.
    pub(super) fn deferred_retries(&self) -> Vec<DeferredRetry> {
        self.lock().late.clone()
    }

    fn lock(&self) -> MutexGuard<'_, RecorderState> {
        self.0.lock()
    }
}
