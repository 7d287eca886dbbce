//! Reads of one account or item: the most frequent calls, and the cheapest.
//!
//! Admitting such a read costs more than answering it. So the point reads of a batch share one
//! [`Frame`], one view and one fetch. A call that comes alone is a batch of one. There are three
//! phases:
//!
//! 1. One loop answers all reads whose rows are in memory.
//! 2. The missing rows of the others are fetched together, and those reads are answered.
//! 3. Calls that have to wait for something else go on, each in a frame of its own. That is rare:
//!    this node lags, an item is overdue, or a refusal is held back.
//!
//! This file has the phases, and `query` the steps of one read.

mod query;

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_api::methods::Audit;
use holdfast_markers::reached;
use holdfast_node_base::admission::{Permit, SMALL_DRAFT_BYTES};
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_storage::reading::{Reading, TOGETHER};
use holdfast_types::Millis;
use tonic::{Response, Status};

use self::query::{Begun, ReadingOf, isolated};
pub(crate) use self::query::{Found, PointRead, Query, Ready, Source, Warm, crashed};
use crate::frame::Frame;
use crate::handlers;
use crate::leader_reads::{self, PATIENCE};

/// What a read that waits counts as, beside its request.
pub(crate) const WAITING_BYTES: usize = 512;

/// Takes the answer to the call at a position. Returns whether other tasks should get a turn now.
pub(crate) type Reply<'r, R> = dyn FnMut(usize, Result<Response<Ready<R>>, Status>) -> bool + Send + 'r;

/// Answers the calls of a frame. They must have the same consistency and [`PointRead::feature`].
pub(crate) async fn answer_all<M: PointRead>(
    frame: Frame<'_>,
    messages: &[M],
    reply: &mut Reply<'_, M::Response>,
) {
    // Other calls would need their requests in the audit log.
    const { assert!(matches!(M::METHOD.audit, Audit::Refusals)) };
    let (calls, call, scope) = (frame.calls, frame.call.clone(), frame.scope());
    let mut reads = Reads {
        frame,
        messages,
        reply,
        later: Vec::new(),
    };
    scope.run(reads.answer_together(calls, &call)).await;
    if !reads.later.is_empty() {
        // Boxed. Otherwise every read would reserve memory for this rare step.
        Box::pin(reads.answer_apart()).await;
    }
}

struct Reads<'a, 'r, M: PointRead> {
    frame: Frame<'a>,
    messages: &'a [M],
    reply: &'a mut Reply<'r, M::Response>,
    /// The calls of the third phase, by position.
    later: Vec<(usize, Later)>,
}

/// What a call does in the third phase.
enum Later {
    /// It reads again, and also asks the leader once it has waited this long for this node.
    Read(Duration),
    Refuse(Failure),
}

/// A read that lacks rows.
struct Miss<Q> {
    at: usize,
    query: Q,
    _permit: Option<Permit>,
}

impl<M: PointRead> Reads<'_, '_, M> {
    /// The first two phases.
    async fn answer_together(&mut self, calls: &Calls, call: &Call) {
        let bytes = self.messages.iter().map(|one| one.encoded_len() + WAITING_BYTES);
        let admitted = async {
            let permit = self.frame.permit(bytes.sum())?;
            self.frame.check_roles().await.map(|()| permit)
        };
        let _permit = match admitted.await {
            Ok(permit) => permit,
            Err(failure) => return self.fail(0..self.messages.len(), &failure),
        };
        let queries = self.queries();
        let Some((first, query)) = queries.first() else {
            return;
        };
        let source = Source::of(calls, call, query, self.messages[*first].feature());
        let Some(source) = leader_reads::unless_lagging(&calls.shard, source).await else {
            reached!("reads.frame-lagged");
            let lagging = queries.iter().map(|(at, _)| (*at, Later::Read(Duration::ZERO)));
            return self.later.extend(lagging);
        };
        match self.frame.check_roles().await.and(source) {
            Ok(source) => self.read(&source, queries).await,
            Err(failure) => self.fail(queries.iter().map(|(at, _)| *at), &failure),
        }
    }

    /// The calls that are within their rate limit and well-formed. The others are refused.
    fn queries(&mut self) -> Vec<(usize, M::Query)> {
        let calls = self.frame.calls;
        let limits = calls.rates.limits(&calls.shard, &self.frame.call);
        let mut queries = Vec::with_capacity(self.messages.len());
        for (at, message) in self.messages.iter().enumerate() {
            if let Err(limited) = calls.rates.admit(&limits, 1) {
                self.later.push((at, Later::Refuse(limited.into())));
                continue;
            }
            match isolated(|| message.query()).and_then(|query| Ok(query?)) {
                Ok(query) => queries.push((at, query)),
                Err(failure) => self.fail([at], &failure),
            }
        }
        queries
    }

    async fn read(&mut self, on: &Source<'_>, queries: Vec<(usize, M::Query)>) {
        let (mut misses, mut readings) = (Vec::new(), Vec::new());
        let mut overdue = on.fresh.overdue();
        for (at, query) in queries {
            let found = match on.begin(&query) {
                Ok(Begun::Found(found)) => Ok(found),
                // Each read that waits for a file needs a permit. The first has that of the frame.
                Ok(Begun::Missing(reading)) => match misses.first().map(|_| self.frame.permit(0)).transpose()
                {
                    Ok(permit) => {
                        let _permit = permit.flatten();
                        misses.push(Miss { at, query, _permit });
                        readings.push(reading);
                        continue;
                    }
                    Err(failure) => Err(failure),
                },
                Err(failure) => Err(failure),
            };
            if self.end(on, at, found, overdue) {
                tokio::task::yield_now().await;
                overdue = on.fresh.overdue();
            }
        }
        // Each call may keep a few rows in any case, so that large answers cannot harm it.
        let large = readings.iter().map(Reading::bytes);
        let kept = large.filter(|bytes| *bytes > SMALL_DRAFT_BYTES).sum();
        // Not all at once, because each row may have a MiB.
        while !misses.is_empty() {
            let next = ..misses.len().min(TOGETHER);
            self.fetch(
                on,
                misses.drain(next).collect(),
                readings.drain(next).collect(),
                kept,
            )
            .await;
        }
    }

    /// The second phase. `kept`: how many bytes count as a draft while the calls wait.
    async fn fetch(
        &mut self,
        on: &Source<'_>,
        misses: Vec<Miss<M::Query>>,
        mut readings: Vec<ReadingOf<M::Query>>,
        kept: usize,
    ) {
        let read = |nth: usize, view| on.read(&misses[nth].query, view);
        let fetched = on.fresh.fetch(&mut readings, kept, read).await;
        let fetched = self.frame.check_roles().await.and(fetched);
        let mut overdue = on.fresh.overdue();
        for (miss, reading) in misses.into_iter().zip(readings) {
            let found = fetched.clone().and_then(|()| on.finish(&miss.query, reading));
            if self.end(on, miss.at, found, overdue) {
                tokio::task::yield_now().await;
                overdue = on.fresh.overdue();
            }
        }
    }

    /// Answers a call, unless what it has found ended by `overdue`. Returns what the [`Reply`]
    /// says.
    fn end(
        &mut self,
        on: &Source<'_>,
        at: usize,
        found: Result<Found<M::Response>, Failure>,
        overdue: Option<Millis>,
    ) -> bool {
        if matches!(&found, Ok(found) if found.end.is_some() && found.end <= overdue) {
            self.later.push((at, Later::Read(PATIENCE)));
            return false;
        }
        let shown =
            found.and_then(|found| handlers::shown(on.calls, on.call, &self.messages[at], found.response));
        (self.reply)(at, self.frame.end(at, shown))
    }

    fn fail(&mut self, positions: impl IntoIterator<Item = usize>, failure: &Failure) {
        for at in positions {
            (self.reply)(at, self.frame.end(at, Err(failure.clone())));
        }
    }

    /// The third phase.
    async fn answer_apart(mut self) {
        let mut running = FuturesUnordered::new();
        for (at, later) in self.later {
            let (frame, message) = (self.frame.split_off(at), &self.messages[at]);
            running.push(async move {
                let result = match later {
                    Later::Read(patience) => frame.scope().run(read_again(&frame, message, patience)).await,
                    Later::Refuse(failure) => Err(failure),
                };
                (at, frame.end_alone(result).await)
            });
        }
        while let Some((at, answer)) = running.next().await {
            (self.reply)(at, answer);
        }
    }
}

async fn read_again<M: PointRead>(
    frame: &Frame<'_>,
    message: &M,
    patience: Duration,
) -> Result<Ready<M::Response>, Failure> {
    let (calls, call) = (frame.calls, &frame.call);
    let _permit = frame.permit(message.encoded_len())?;
    let response = leader_reads::answer_after(calls, message.clone(), call, patience).await;
    frame.check_roles().await?;
    handlers::shown(calls, call, message, response?.into())
}
