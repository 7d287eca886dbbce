//! The audit log: records the use of sensitive rights, and refused attempts to use them.
//!
//! Each node records the calls that it answers. Once per second it sends its new records to the
//! leader as a batch (an `AuditStep`), which becomes one log entry. So a login, which reads
//! credentials, costs no log entry of its own. Ordinary reads and writes leave no record;
//! `access::disclosure` decides which reads do. The records of exports and of operators' actions
//! are stored before the call is answered.
//!
//! Each record is also a line in the node's own log, from where it can be shipped.
//!
//! During an election, batches wait in memory. If there are too many, the oldest are dropped.

mod buffer;
mod storage;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::methods::{self, Method};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::AUDIT_RECORDS_LOST_TOTAL;
use holdfast_node_base::steady_time::FOLLOWED_CLOCK_STEP_MS_MAX;
use holdfast_node_shard::realms;
use holdfast_storage::schema;
use holdfast_types::{AccountId, AuditEntry, AuditGroup, AuditKind, AuditedCall, Millis, RealmNumber};
use holdfast_wire::convert::accounts::account_name;
use holdfast_wire::convert::check::Check;
use holdfast_wire::internal::{AuditPart, AuditStep};
use holdfast_wire::status::{Problem, Reason, reason_name};
use holdfast_wire::{json, v1};
use parking_lot::Mutex;
use prost::Message;

use self::buffer::RecordBuffer;
use crate::access::disclosure::DisclosureQuotas;
use crate::call::Call;
use crate::{Calls, router};

/// How often a node collects its new audit records into a batch to store.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for storing one batch, after which it is retried.
const BATCH_STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time that a response waits for its audit record to be stored.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);
/// The most batches that may wait to be stored.
const PENDING_BATCHES_MAX: usize = 64;
/// The maximum length of a request's text in an audit record, in bytes.
const REQUEST_BYTES_MAX: usize = 2_000;
/// Maximum length of an actor or a reason in an audit record, in bytes. A call with a longer one is
/// refused, but is still audited.
const REASON_BYTES_MAX: usize = 1_024;
/// The `tracing` target of the audit log lines.
const LOG_TARGET: &str = "audit";

/// The audit records of this node that are not stored yet.
#[derive(Default)]
pub(crate) struct Audit {
    collected: Mutex<RecordBuffer>,
    /// Notified when the buffer fills up, to flush it early.
    filling_up: tokio::sync::Notify,
    /// Locked during a flush, so that only one task stores records.
    waiting: tokio::sync::Mutex<PendingBatches>,
    /// The accounts that were disclosed to each caller, for its daily limit.
    pub(crate) allowances: DisclosureQuotas,
}

/// The batches of audit records that are not stored yet.
#[derive(Default)]
struct PendingBatches {
    /// The timestamp of the newest batch. Timestamps must be unique, because they are part of row
    /// keys.
    last: Millis,
    /// The batches, oldest first, each with its number of records.
    steps: VecDeque<(AuditStep, usize)>,
}

/// The data for the audit record of a call in progress.
pub struct PendingRecord {
    method: &'static Method,
    /// The context of the audited call.
    pub call: Call,
    /// The encoded request, if every call of the method is audited.
    request: Option<Vec<u8>>,
}

/// Decodes only the `name` field, which comes first in every request about one account.
#[derive(Message)]
struct AccountNameField {
    #[prost(string, tag = "1")]
    name: String,
}

impl PendingRecord {
    /// Captures the data for this call's audit record. `request` encodes the request, and is called
    /// only if every call of the method is audited.
    pub fn new(method: &'static Method, call: &Call, request: impl FnOnce() -> Vec<u8>) -> Self {
        PendingRecord {
            method,
            call: call.clone(),
            request: (method.audit != methods::Audit::Refusals).then(request),
        }
    }

    /// Records the finished call if it must be audited. `error` is the reason of its failure, if
    /// any. `deadline` is the call's deadline.
    pub async fn record_outcome(self, calls: &Arc<Calls>, error: Option<Reason>, deadline: Deadline) {
        if let Some(reason) = error.filter(|reason| is_refusal(*reason)) {
            record_refusal(calls, &self.call, self.method, reason);
        } else if self.record_request(calls, error) {
            // Boxed. Otherwise the future of every call would reserve memory for this rare step.
            Box::pin(flush_before_answer(calls, deadline)).await;
        }
    }

    /// Records the call with its request, if every call of the method is audited. Returns whether
    /// it did.
    fn record_request(&self, calls: &Calls, error: Option<Reason>) -> bool {
        let Some(request) = &self.request else {
            return false;
        };
        let method = json::Method::at(&format!("/{}", self.method.name));
        let described = method.map(|method| method.describe(request)).unwrap_or_default();
        let call = AuditedCall {
            error: error.map_or("", reason_name).to_owned(),
            actor: truncate_with_ellipsis(described.actor, REASON_BYTES_MAX),
            reason: truncate_with_ellipsis(described.reason, REASON_BYTES_MAX),
            ..audited_call(&self.call, self.method.name)
        };
        let about = (self.method.audit == methods::Audit::ActsOnAccounts)
            .then(|| AccountNameField::decode(&request[..]));
        let account = about.and_then(Result::ok).map(|about| about.name);
        let entry = AuditEntry {
            request: truncate_with_ellipsis(described.request, REQUEST_BYTES_MAX),
            account: account
                .filter(|name| Check::new().account_name("name", name).is_some())
                .unwrap_or_default(),
            ..AuditEntry::default()
        };
        let kind = match self.method.audit {
            methods::Audit::Exports => AuditKind::Export,
            _ => AuditKind::Act,
        };
        buffer_entries(calls, kind, call, [entry]);
        true
    }
}

/// A drop guard that writes the audit record of a cancelled call, because the call's write may
/// still take effect.
pub struct CancelledCallAuditGuard<'a> {
    calls: &'a Calls,
    begun: Option<&'a PendingRecord>,
}

impl<'a> CancelledCallAuditGuard<'a> {
    /// Arms the guard for this call.
    pub fn new(calls: &'a Calls, begun: &'a PendingRecord) -> Self {
        let begun = Some(begun);
        CancelledCallAuditGuard { calls, begun }
    }

    /// Disarms the guard, because the work has ended and [`PendingRecord::record_outcome`] records
    /// the call.
    pub fn disarm(mut self) {
        self.begun = None;
    }
}

impl Drop for CancelledCallAuditGuard<'_> {
    fn drop(&mut self) {
        if let Some(begun) = self.begun {
            begun.record_request(self.calls, Some(Reason::OutcomeUnknown));
        }
    }
}

fn is_refusal(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::RoleMissing | Reason::CertificateRevoked | Reason::CertificateExpired | Reason::TokenExpired
    )
}

/// Records a call that failed because of its caller's role or identity. Most methods are audited
/// only in this case, so their calls need no [`PendingRecord`].
pub fn record_failure(calls: &Calls, call: &Call, method: &Method, reason: Reason) {
    if is_refusal(reason) {
        record_refusal(calls, call, method, reason);
    }
}

/// Records that a caller lacked a role or a valid certificate.
pub(crate) fn record_refusal(calls: &Calls, call: &Call, method: &Method, reason: Reason) {
    let call = AuditedCall {
        error: reason_name(reason).to_owned(),
        ..audited_call(call, method.name)
    };
    buffer_entries(calls, AuditKind::Refusal, call, [AuditEntry::default()]);
}

/// Records that a call had a bad token, or no identity at all.
pub(crate) fn record_failed_authentication(calls: &Calls, call: &Call, method: &Method, problem: &Problem) {
    let call = AuditedCall {
        error: reason_name(problem.reason).to_owned(),
        reason: problem.metadata.get("cause").cloned().unwrap_or_default(),
        ..audited_call(call, method.name)
    };
    buffer_entries(calls, AuditKind::Refusal, call, [AuditEntry::default()]);
}

/// Records that a caller has read the credentials of an account.
pub fn record_credentials_read(calls: &Calls, call: &Call, context: v1::RequestContext, account: &str) {
    let call = AuditedCall {
        actor: context.actor,
        reason: context.reason,
        ..audited_call(call, methods::GET_LOGIN_RECORD.name)
    };
    buffer_entries(
        calls,
        AuditKind::CredentialRead,
        call,
        [entry_for_account(account)],
    );
}

/// Audits a side effect on an account that the method's name does not imply, such as a legal hold
/// that an import restores.
pub fn record_side_effect(calls: &Calls, kind: AuditKind, call: &Call, method: &str, account: &str) {
    buffer_entries(
        calls,
        kind,
        audited_call(call, method),
        [entry_for_account(account)],
    );
}

/// Records that the cluster has purged an account after its grace period.
pub fn record_scheduled_purge(calls: &Calls, call: &Call, realm: RealmNumber, account: &AccountId) {
    // The purge has just read the realm, so this fails only if the node is stopping.
    if let Ok(realm) = realms::by_number(&calls.shard, &calls.shard.group.view(), realm) {
        let name = account_name(&realm.value.id, account);
        record_side_effect(calls, AuditKind::Purge, call, methods::PURGE_ACCOUNT.name, &name);
    }
}

/// Records that these accounts were disclosed to a caller: each one if `by_name`, otherwise their
/// number. The record omits the request, because the text of a search is personal data.
pub(crate) fn record_disclosure(
    calls: &Calls,
    call: &Call,
    method: &Method,
    accounts: &[&str],
    by_name: bool,
) {
    let call = audited_call(call, method.name);
    if by_name {
        buffer_entries(
            calls,
            AuditKind::Read,
            call,
            accounts.iter().copied().map(entry_for_account),
        );
    } else if !accounts.is_empty() {
        let entry = AuditEntry {
            accounts_read: accounts.len() as u64,
            ..AuditEntry::default()
        };
        buffer_entries(calls, AuditKind::Read, call, [entry]);
    }
}

fn entry_for_account(account: &str) -> AuditEntry {
    AuditEntry {
        account: account.to_owned(),
        ..AuditEntry::default()
    }
}

fn audited_call(call: &Call, method: &str) -> AuditedCall {
    AuditedCall {
        caller: call.caller.as_str().to_owned(),
        certificate: call.serial_number(),
        address: call
            .address
            .map(|address| address.to_string())
            .unwrap_or_default(),
        method: method.to_owned(),
        ..AuditedCall::default()
    }
}

/// Adds these audit entries to the buffer, each with the current time and a `count` of 1.
fn buffer_entries(
    calls: &Calls,
    kind: AuditKind,
    call: AuditedCall,
    entries: impl IntoIterator<Item = AuditEntry>,
) {
    let time = calls.node.clock.now();
    let mut collected = calls.audit.collected.lock();
    for entry in entries {
        let entry = AuditEntry {
            time,
            count: 1,
            ..entry
        };
        collected.add(kind, call.clone(), entry);
    }
    if collected.needs_early_flush() {
        calls.audit.filling_up.notify_one();
    }
}

fn truncate_with_ellipsis(text: String, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text;
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
}

/// Flushes this node's audit records periodically, as long as it runs.
pub async fn flush_periodically(calls: Arc<Calls>) {
    loop {
        drop(tokio::time::timeout(FLUSH_INTERVAL, calls.audit.filling_up.notified()).await);
        flush(&calls).await;
    }
}

/// Stores all buffered audit records, if the cluster accepts writes now.
pub async fn flush(calls: &Calls) {
    let mut waiting = calls.audit.waiting.lock().await;
    waiting.batch_new_records(calls);
    if !calls.shard.has_reached_floor() {
        return;
    }
    while let Some((step, _)) = waiting.steps.front() {
        if let Err(failure) = store_batch(calls, step).await {
            tracing::debug!(reason = ?failure.reason(), "records of the audit log could not be stored yet");
            return;
        }
        waiting.steps.pop_front();
    }
}

/// Stores the buffered audit records before a response is sent. Stops waiting in time to meet the
/// call's deadline, and leaves the records to a later flush.
pub async fn flush_before_answer(calls: &Calls, deadline: Deadline) {
    drop(tokio::time::timeout(FLUSH_WAIT_MAX.min(deadline.remaining() / 2), flush(calls)).await);
}

async fn store_batch(calls: &Calls, step: &AuditStep) -> Result<(), Failure> {
    let call = Call::internal(BATCH_STORE_TIMEOUT);
    match tokio::time::timeout(BATCH_STORE_TIMEOUT, router::route(calls, step, &call, None)).await {
        Ok(stored) => stored.map(drop),
        Err(_) => Err(Problem::outcome_unknown().into()),
    }
}

impl PendingBatches {
    /// Takes the buffered records, writes them to the node's log, and queues them as batches.
    fn batch_new_records(&mut self, calls: &Calls) {
        let (parts, mut lost) = {
            let mut collected = calls.audit.collected.lock();
            collected.take()
        };
        for part in parts {
            // Each batch needs a unique timestamp, so timestamps increase. They restart at the
            // current time only after the clock was set far back.
            let (now, next) = (calls.shard.steady_now(), self.last.plus(1));
            self.last = if next > now.plus(FOLLOWED_CLOCK_STEP_MS_MAX) {
                now
            } else {
                now.max(next)
            };
            let (time, records) = (self.last, part.records);
            let mut parts = Vec::new();
            for (kind, groups) in part.by_kind() {
                log_records(kind, &groups);
                parts.push(AuditPart {
                    kind: kind as u32,
                    records: schema::audit::encode(time, kind, &groups),
                });
            }
            if !parts.is_empty() {
                let step = AuditStep {
                    node_id: calls.node.id(),
                    time_ms: time.0,
                    parts,
                };
                self.steps.push_back((step, records));
            }
        }
        while self.steps.len() > PENDING_BATCHES_MAX {
            lost += self.steps.pop_front().map_or(0, |(_, records)| records as u64);
        }
        if lost > 0 {
            metrics::counter!(AUDIT_RECORDS_LOST_TOTAL).increment(lost);
            tracing::warn!(
                lost,
                "records of the audit log could not be stored in time, and were dropped"
            );
        }
    }
}

/// Writes records to this node's log. There may be many reads of credentials, so their lines appear
/// only at the level `debug`.
fn log_records(kind: AuditKind, groups: &[AuditGroup]) {
    for AuditGroup { call, entries } in groups {
        for entry in entries {
            let subject = match entry.request.is_empty() {
                true => &entry.account,
                false => &entry.request,
            };
            macro_rules! log_line {
                ($level:ident) => {
                    tracing::$level!(
                        target: LOG_TARGET,
                        kind = kind.name(),
                        time_ms = entry.time.0,
                        caller = call.caller,
                        certificate = call.certificate,
                        address = call.address,
                        method = call.method,
                        error = call.error,
                        actor = call.actor,
                        reason = call.reason,
                        subject,
                        count = entry.count,
                        accounts_read = (entry.accounts_read > 0).then_some(entry.accounts_read),
                        "a call for the audit log"
                    )
                };
            }
            match kind {
                AuditKind::CredentialRead => log_line!(debug),
                _ => log_line!(info),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_shortened_at_a_character() {
        assert_eq!(truncate_with_ellipsis("abc".into(), 3), "abc");
        assert_eq!(truncate_with_ellipsis("aéé".into(), 4), "aé…");
    }
}
