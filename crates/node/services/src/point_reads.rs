//! Reads of one account or item: the most frequent calls, and the cheapest.
//!
//! Admitting such a read costs more than answering it. So the point reads of a batch share one
//! [`CallGroup`], one view and one disk fetch. An unbatched call is a batch of one. There are three
//! phases:
//!
//! 1. One loop answers all reads whose rows are in memory.
//! 2. The missing rows of the others are fetched together, and those reads are answered.
//! 3. Calls that must wait for something else continue separately. That is rare: this node lags, an
//!    item is overdue, or a rate-limit refusal is delayed.
//!
//! This file has the phases, and `query` the steps of one read.

mod query;

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_api::decode_request;
use holdfast_api::methods::Audit;
use holdfast_markers::reached;
use holdfast_node_base::admission::{Permit, UNRESERVED_RESPONSE_BYTES_MAX};
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::disclosure::DisclosurePolicy;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_storage::reading::{READINGS_PER_FETCH, Reading};
use holdfast_types::Millis;
use tonic::{Request, Response, Status};

pub(crate) use self::query::{
    Found, PointRead, Query, ReadContext, ReadFootprintFn, ReadyResponse, panic_error,
};
use self::query::{InMemoryReadOutcome, PendingQueryRead, catch_panic};
use crate::Service;
use crate::call_group::{CallFuture, CallGroup, Origin};
use crate::exchange::{Afterwards, TypedExchange};
use crate::leader_reads::{self, HEDGE_DELAY};

/// The memory charged for a waiting read, in addition to its request.
pub(crate) const WAITING_READ_OVERHEAD_BYTES: usize = 512;

/// Receives the response to the call at an index. Returns whether the task should yield now.
pub(crate) type ReplyFn<'r, R> =
    dyn FnMut(usize, Result<Response<ReadyResponse<R>>, Status>) -> bool + Send + 'r;

/// Answers a call that has arrived alone, as a batch of one.
pub(crate) fn answer_alone<M: PointRead + prost::Name>(
    service: &Service,
    request: Request<Bytes>,
) -> CallFuture<'_, Bytes> {
    Box::pin(async move {
        let (origin, request) = Origin::of(request);
        let message: M = decode_request(request)?;
        let (mut call, arrival) = service.build_call_context(M::METHOD, origin).await?;
        call.realm = message.realm();
        let (traces, mut only) = (vec![call.trace.clone()], None);
        let call_group = CallGroup::begin(&service.calls, M::METHOD, call, arrival, traces);
        answer_all(call_group, &[message], &mut |_, answer| {
            only.replace(answer).is_some()
        })
        .await;
        Ok(only
            .expect("each call gets an answer")?
            .map(ReadyResponse::into_bytes))
    })
}

/// Answers the calls of a group. They must have the same consistency.
pub(crate) async fn answer_all<M: PointRead>(
    call_group: CallGroup<'_>,
    messages: &[M],
    reply: &mut ReplyFn<'_, M::Response>,
) {
    // Point reads write no audit record on success, so only methods that audit nothing but refusals
    // may use this path.
    const { assert!(matches!(M::METHOD.audit, Audit::Refusals)) };
    let (calls, call, scope) = (call_group.calls, call_group.call.clone(), call_group.scope());
    let mut reads = ReadBatch {
        call_group,
        messages,
        reply,
        deferred: Vec::new(),
    };
    scope.run(reads.admit_and_answer_reads(calls, &call)).await;
    if !reads.deferred.is_empty() {
        // Boxed. Otherwise every read would reserve memory for this rare step.
        Box::pin(reads.answer_deferred()).await;
    }
}

struct ReadBatch<'a, 'r, M: PointRead> {
    call_group: CallGroup<'a>,
    messages: &'a [M],
    reply: &'a mut ReplyFn<'r, M::Response>,
    /// The calls that must wait for something other than the disk, by position.
    deferred: Vec<(usize, DeferredAction)>,
}

/// What a call does after it has left its group to wait separately.
enum DeferredAction {
    /// Repeat the read. If this node takes longer than this to catch up with the log, also ask the
    /// leader.
    Read(Duration),
    Refuse(Failure),
}

/// A read whose rows are not all in memory.
struct CacheMiss<Q> {
    at: usize,
    query: Q,
    _permit: Option<Permit>,
}

impl<M: PointRead> ReadBatch<'_, '_, M> {
    /// Admits the group, and answers its reads from memory or after one shared fetch.
    async fn admit_and_answer_reads(&mut self, calls: &Calls, call: &Call) {
        let bytes = self
            .messages
            .iter()
            .map(|one| one.encoded_len() + WAITING_READ_OVERHEAD_BYTES);
        let admitted = async {
            let permit = self.call_group.permit(bytes.sum())?;
            self.call_group.check_roles().await.map(|()| permit)
        };
        let _permit = match admitted.await {
            Ok(permit) => permit,
            Err(failure) => return self.fail_calls(0..self.messages.len(), &failure),
        };
        let queries = self.valid_queries();
        let Some((_, query)) = queries.first() else {
            return;
        };
        let source = ReadContext::of(calls, call, query);
        let Some(source) = leader_reads::wait_unless_lagging(&calls.shard, source).await else {
            reached!("reads.frame-lagged");
            let lagging = queries
                .iter()
                .map(|(at, _)| (*at, DeferredAction::Read(Duration::ZERO)));
            return self.deferred.extend(lagging);
        };
        match self.call_group.check_roles().await.and(source) {
            Ok(source) => self.read(&source, queries).await,
            Err(failure) => self.fail_calls(queries.iter().map(|(at, _)| *at), &failure),
        }
    }

    /// The calls that are within their rate limit and well-formed. The others are refused.
    fn valid_queries(&mut self) -> Vec<(usize, M::Query)> {
        let calls = self.call_group.calls;
        let limits = calls.rates.limits(&calls.shard, &self.call_group.call);
        let mut queries = Vec::with_capacity(self.messages.len());
        for (at, message) in self.messages.iter().enumerate() {
            if let Err(limited) = calls.rates.admit(&limits, 1) {
                self.deferred.push((at, DeferredAction::Refuse(limited.into())));
                continue;
            }
            match catch_panic(|| message.query()).and_then(|query| Ok(query?)) {
                Ok(query) => queries.push((at, query)),
                Err(failure) => self.fail_calls([at], &failure),
            }
        }
        queries
    }

    async fn read(&mut self, on: &ReadContext<'_>, queries: Vec<(usize, M::Query)>) {
        let (mut misses, mut readings) = (Vec::new(), Vec::new());
        let mut overdue = on.fresh.expiry_wait_threshold();
        for (at, query) in queries {
            let found = match on.begin(&query) {
                Ok(InMemoryReadOutcome::Found(found)) => Ok(found),
                // Each read that waits for the disk needs an admission permit. The first such read
                // uses the permit that the group already holds.
                Ok(InMemoryReadOutcome::Missing(reading)) => {
                    match misses.first().map(|_| self.call_group.permit(0)).transpose() {
                        Ok(permit) => {
                            let _permit = permit.flatten();
                            misses.push(CacheMiss { at, query, _permit });
                            readings.push(reading);
                            continue;
                        }
                        Err(failure) => Err(failure),
                    }
                }
                Err(failure) => Err(failure),
            };
            if self.finish_read(on, at, found, overdue) {
                tokio::task::yield_now().await;
                overdue = on.fresh.expiry_wait_threshold();
            }
        }
        // Small reads need no memory reservation, so that large responses cannot block them.
        let large = readings.iter().map(Reading::bytes);
        let kept = large.filter(|bytes| *bytes > UNRESERVED_RESPONSE_BYTES_MAX).sum();
        // Fetched in chunks, because each row may be as large as a MiB.
        while !misses.is_empty() {
            let next = ..misses.len().min(READINGS_PER_FETCH);
            self.fetch_misses(
                on,
                misses.drain(next).collect(),
                readings.drain(next).collect(),
                kept,
            )
            .await;
        }
    }

    /// Fetches the missing rows together, and answers their reads. `kept` bytes of memory are
    /// reserved while the calls wait.
    async fn fetch_misses(
        &mut self,
        on: &ReadContext<'_>,
        misses: Vec<CacheMiss<M::Query>>,
        mut readings: Vec<PendingQueryRead<M::Query>>,
        kept: usize,
    ) {
        let read = |nth: usize, view| on.read(&misses[nth].query, view);
        let fetched = on.fresh.fetch(&mut readings, kept, read).await;
        let fetched = self.call_group.check_roles().await.and(fetched);
        let mut overdue = on.fresh.expiry_wait_threshold();
        for (miss, reading) in misses.into_iter().zip(readings) {
            let found = fetched.clone().and_then(|()| on.finish(&miss.query, reading));
            if self.finish_read(on, miss.at, found, overdue) {
                tokio::task::yield_now().await;
                overdue = on.fresh.expiry_wait_threshold();
            }
        }
    }

    /// Answers one call, unless its item expires at or before `overdue`. Such a call is deferred,
    /// because it must wait for the log clock to advance. Returns whether the task should yield.
    fn finish_read(
        &mut self,
        on: &ReadContext<'_>,
        at: usize,
        found: Result<Found<M::Response>, Failure>,
        overdue: Option<Millis>,
    ) -> bool {
        if matches!(&found, Ok(found) if found.end.is_some() && found.end <= overdue) {
            self.deferred.push((at, DeferredAction::Read(HEDGE_DELAY)));
            return false;
        }
        let shown = found.and_then(|found| {
            redact_and_record_disclosure(on.calls, on.call, &self.messages[at], found.response)
        });
        (self.reply)(at, self.call_group.end(at, shown))
    }

    fn fail_calls(&mut self, positions: impl IntoIterator<Item = usize>, failure: &Failure) {
        for at in positions {
            (self.reply)(at, self.call_group.end(at, Err(failure.clone())));
        }
    }

    /// Answers the deferred calls, each in a group of its own.
    async fn answer_deferred(mut self) {
        let mut running = FuturesUnordered::new();
        for (at, deferred) in self.deferred {
            let (call_group, message) = (self.call_group.split_off(at), &self.messages[at]);
            running.push(async move {
                let result = match deferred {
                    DeferredAction::Read(delay) => {
                        call_group
                            .scope()
                            .run(retry_read(&call_group, message, delay))
                            .await
                    }
                    DeferredAction::Refuse(failure) => Err(failure),
                };
                (at, call_group.end_single_call(result).await)
            });
        }
        while let Some((at, answer)) = running.next().await {
            (self.reply)(at, answer);
        }
    }
}

async fn retry_read<M: PointRead>(
    call_group: &CallGroup<'_>,
    message: &M,
    delay: Duration,
) -> Result<ReadyResponse<M::Response>, Failure> {
    let (calls, call) = (call_group.calls, &call_group.call);
    let _permit = call_group.permit(message.encoded_len())?;
    let mut read = TypedExchange::of_read(message.clone());
    let answered = leader_reads::answer_hedged(calls, &mut read, call, Afterwards::Discard, delay).await;
    call_group.check_roles().await?;
    answered?;
    redact_and_record_disclosure(calls, call, message, read.response.into())
}

/// Redacts a response for its caller, and counts and audits the accounts in it.
fn redact_and_record_disclosure<M: PointRead>(
    calls: &Calls,
    call: &Call,
    message: &M,
    response: ReadyResponse<M::Response>,
) -> Result<ReadyResponse<M::Response>, Failure> {
    let policy = DisclosurePolicy::of(calls, call, message.selection())?;
    if policy.is_none() && matches!(response, ReadyResponse::Bytes(_)) {
        return Ok(response);
    }
    let mut response = response.into_response();
    let redactor = HoldRedactor::of(&calls.shard, &call.caller, call.realm.as_ref());
    M::redact(&mut response.rest, redactor);
    if let Some(policy) = policy {
        response = response.decoded().into();
        policy.charge(
            calls,
            call,
            M::METHOD,
            &message.disclosed_accounts(&response.rest),
        )?;
    }
    Ok(response.into())
}
