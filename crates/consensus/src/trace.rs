//! Writes debug messages that say which request a message between nodes or a Raft log entry belongs
//! to.
//!
//! An account change has the request's trace id in its change event. So every member can log the id
//! when the entry arrives and when it is applied. Requests without an entry (a barrier, a transfer
//! of leadership) send the caller's trace with the message. A round that serves many readers has
//! the trace of the first.

use std::future::Future;

use bytes::Bytes;
use holdfast_machine::{Body, Command, SequencedRow, UnreadableRows, envelope};
use holdfast_storage::{command, schema};
use holdfast_types::{Family, NodeId};

use crate::type_config::{LogEntry, Payload};

tokio::task_local! {
    /// The W3C trace parent of the request that the current task works for.
    static TRACE_PARENT: String;
}

/// Runs work of a request, so that the messages it causes carry the request's W3C trace parent.
pub fn with_trace_parent<F: Future>(trace_parent: String, work: F) -> impl Future<Output = F::Output> {
    TRACE_PARENT.scope(trace_parent, work)
}

/// The trace parent of the request that the current task works for; empty if there is none.
pub(crate) fn current_trace_parent() -> String {
    TRACE_PARENT.try_with(String::clone).unwrap_or_default()
}

/// The trace id in a trace parent; empty if there is none.
pub(crate) fn trace_id_of(trace_parent: &str) -> &str {
    trace_parent.split('-').nth(1).unwrap_or_default()
}

/// The trace ids of the requests that a command came from.
pub(crate) fn command_trace_ids(command: &Command) -> Vec<String> {
    let events: Vec<Bytes> = match &command.body {
        // All change events of a mutation come from one request, so the first event suffices.
        Body::Mutate(mutation) => mutation.events.first().cloned().into_iter().collect(),
        Body::Sequenced(sequenced) => sequenced.decode_rows().filter_map(change_event_in).collect(),
        Body::Tick
        | Body::SetClock { .. }
        | Body::ExpireRequests { .. }
        | Body::TrimChanges { .. }
        | Body::TrimLogins { .. }
        | Body::RaiseFeatureLevel { .. } => Vec::new(),
    };
    let events = events
        .into_iter()
        .filter_map(|event| schema::change::decode(event).ok());
    events
        .map(|(_, event)| event.actor.trace_id)
        .filter(|id| !id.is_empty())
        .collect()
}

/// The record of a change event, if the row is one.
fn change_event_in(row: Result<SequencedRow, UnreadableRows>) -> Option<Bytes> {
    match row {
        Ok((Family::Change, _, Some(value))) => Some(envelope::decode(&value).ok()?.body),
        _ => None,
    }
}

fn entry_trace_ids(entry: &LogEntry) -> Vec<String> {
    let Payload::Normal(encoded) = &entry.payload else {
        return Vec::new();
    };
    let encoded: &Bytes = &encoded.0;
    command::decode(encoded).map_or_else(|_| Vec::new(), |command| command_trace_ids(&command))
}

/// The trace parent for a message with these entries: that of the newest change among them. Its
/// parent id is the log index.
pub(crate) fn entries_trace_parent(entries: &[LogEntry]) -> String {
    let newest = entries
        .iter()
        .rev()
        .find_map(|entry| Some((entry_trace_ids(entry).pop()?, entry.log_id.index)));
    newest.map_or_else(String::new, |(id, index)| {
        format!("00-{id}-{:016x}-00", index.max(1))
    })
}

/// Logs the changes that have arrived at `node`.
pub(crate) fn log_received_entries(node: NodeId, entries: &[LogEntry]) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    for entry in entries {
        for trace_id in entry_trace_ids(entry) {
            tracing::debug!(node, index = entry.log_id.index, trace_id, "an entry has arrived");
        }
    }
}
