//! BatchService: calls of any batchable method, many in one request.
//!
//! Each call goes through the same handler as if it came alone, with the batch's caller, so it gets
//! the same checks. Only work that is identical for several calls is shared:
//!
//! - The linearizable reads wait for one barrier, with one permit.
//! - Similar point reads share their admission, a view and a disk fetch (`groups`).
//! - Writes begin together, so their rows are fetched together and they share a log entry.
//! - Responses that are ready together are sent in one message (`outbox`).
//!
//! One task drives all calls to completion, however slowly the caller reads, because a suspended
//! call could hold a permit that others wait for. In exchange, responses are buffered until they
//! are read.

mod groups;
mod outbox;

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use holdfast_api::BATCH_ITEMS_MAX;
use holdfast_api::methods::{self, Method};
use holdfast_markers::{planted, reached};
use holdfast_node_base::admission::WorkKind;
use holdfast_node_base::deadline::{self, Deadline};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_base::transport::ResponseBacklog;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::telemetry::CallArrival;
use holdfast_node_shard::Shard;
use holdfast_node_shard::reads::{self, BarrierResult};
use holdfast_types::FieldViolation;
use holdfast_wire::status::{OutcomeView, Problem};
use holdfast_wire::v1;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};

pub(crate) use self::groups::start_point_read_groups;
use self::outbox::Outbox;
use super::Service;
use crate::call_group::{CallFuture, Origin};
use crate::handlers::{DecodeJobFn, Handler, handlers};
use crate::leader_reads;
use crate::point_reads::{WAITING_READ_OVERHEAD_BYTES, panic_error};

/// The futures of the calls in progress.
type RunningCalls<'b> = FuturesUnordered<BoxFuture<'b, ()>>;

/// Starts the calls of one method.
pub(crate) type StartCallsFn = for<'b> fn(&'b Batch, Vec<QueuedCall>, &RunningCalls<'b>);
type Responses = BoxStream<'static, Result<v1::BatchResponse, Status>>;

/// A call of the batch that has not started yet.
pub(crate) struct QueuedCall {
    /// The call's index in the batch.
    index: usize,
    request: Bytes,
    trace: TraceContext,
    /// The call's timeout, measured from the batch's arrival.
    timeout: Duration,
}

handlers! {
    stream BatchRequest, batch;
}

fn batch(service: &Service, request: Request<v1::BatchRequest>) -> CallFuture<'_, Responses> {
    Box::pin(service.start_batch(request))
}

impl Service {
    async fn start_batch(&self, request: Request<v1::BatchRequest>) -> Result<Response<Responses>, Status> {
        let backlog = ResponseBacklog::of(request.extensions());
        let admitted = self.start_stream(request, async |message: v1::BatchRequest, call, permit| {
            let (methods, calls) = (find_methods(&message.calls)?, message.calls);
            let (outbox, messages) = Outbox::new(self.shard.clone(), backlog.clone(), calls.len());
            let batch = Batch {
                service: self.clone(),
                barrier: shared_read_barrier(self.shard.clone(), &call, calls.len())
                    .boxed()
                    .shared(),
                call,
                arrived: Instant::now(),
                outbox,
            };
            let held = (permit, self.node.tasks.enter());
            let work = async move {
                tokio::select! {
                    biased;
                    () = batch.outbox.closed() => {}
                    () = batch.run_calls(methods, calls) => {}
                }
                drop(held);
            };
            Ok((work.boxed(), messages))
        });
        // The calls start only now, after admission, because an error for the whole batch tells the
        // client that no call has run.
        let (metadata, (mut work, mut messages), extensions) = admitted.await?.into_parts();
        // The headers are sent with the first responses. Often the whole batch is done by then, and
        // no task needs to be spawned.
        let first = tokio::select! {
            biased;
            () = &mut work => None,
            first = messages.recv() => {
                tokio::spawn(work);
                first
            }
        };
        let messages = stream::iter(first).chain(stream::poll_fn(move |context| messages.poll_recv(context)));
        let responses = messages.map(|(response, _memory)| Ok(response)).boxed();
        Ok(backlog.attach(Response::from_parts(metadata, responses, extensions)))
    }
}

/// The method of each call. Refuses the batch if one is not batchable.
fn find_methods(calls: &[v1::BatchedCall]) -> Result<Vec<&'static Method>, Problem> {
    let invalid = |field: &str, why: &str| Problem::invalid(vec![FieldViolation::new(field, why)]);
    if !(1..=BATCH_ITEMS_MAX).contains(&calls.len()) {
        return Err(invalid(
            "calls",
            &format!("must be 1 to {BATCH_ITEMS_MAX}, are {}", calls.len()),
        ));
    }
    let mut all: Vec<&'static Method> = Vec::with_capacity(calls.len());
    for (at, call) in calls.iter().enumerate() {
        // Most calls have the method of the call before them.
        let same = all.last().copied().filter(|last| last.name == call.method);
        let found = same.or_else(|| methods::named(&call.method));
        all.push(found.filter(|method| method.is_batchable).ok_or_else(|| {
            let why = "must be a batchable method, such as holdfast.v1.AccountService/GetAccount";
            invalid(&format!("calls[{at}].method"), why)
        })?);
    }
    Ok(all)
}

/// The read barrier that the `calls` calls of a batch share. Yields `None` if this node is
/// overloaded or lags. Each read then runs its own barrier, and is refused or forwarded like an
/// unbatched call.
fn shared_read_barrier(
    shard: Arc<Shard>,
    batch: &Call,
    calls: usize,
) -> impl Future<Output = Option<BarrierResult>> + use<> {
    let deadline = batch.deadline;
    holdfast_consensus::with_trace_parent(batch.trace.to_header(), async move {
        let _permit = shard
            .admit(WorkKind::Read, calls * WAITING_READ_OVERHEAD_BYTES)
            .ok()?;
        if planted!("batch-skips-its-barrier") {
            return Some(Ok(()));
        }
        leader_reads::wait_unless_lagging(&shard, reads::read_barrier(&shard, deadline)).await
    })
}

/// What the calls of a batch share.
pub(crate) struct Batch {
    service: Service,
    /// The context of the enclosing Batch call.
    call: Call,
    arrived: Instant,
    /// The shared read barrier. It starts when the first read waits for it.
    barrier: Shared<BoxFuture<'static, Option<BarrierResult>>>,
    outbox: Outbox,
}

impl Batch {
    async fn run_calls(&self, methods: Vec<&'static Method>, calls: Vec<v1::BatchedCall>) {
        reached!("batch.calls-carried");
        let mut running = RunningCalls::new();
        for (method, calls) in self.group_by_method(methods, calls) {
            match Handler::of(method) {
                Handler::Job(decode) => {
                    for call in calls {
                        running.push(Box::pin(self.run_call(call, decode)));
                    }
                }
                Handler::PointRead { batched, .. } => batched(self, calls, &running),
                Handler::Stream(_) => unreachable!("the build refuses a batchable stream"),
            }
        }
        let mut all = pin!(async {
            while running.next().await.is_some() {
                if self.outbox.take_should_yield() {
                    // Reads from memory never yield by themselves, so large ones would starve other
                    // callers.
                    tokio::task::yield_now().await;
                }
            }
        });
        poll_fn(|context| {
            let progress = all.as_mut().poll(context);
            self.outbox.send();
            progress
        })
        .await;
    }

    /// The calls of each method, in the order of the batch.
    fn group_by_method(
        &self,
        methods: Vec<&'static Method>,
        calls: Vec<v1::BatchedCall>,
    ) -> Vec<(&'static Method, Vec<QueuedCall>)> {
        let timeout_max = self.call.deadline.at().saturating_duration_since(self.arrived);
        let sampling_ratio = self.service.calls.sampling_ratio();
        let (count, mut groups) = (calls.len(), Vec::<(&'static Method, Vec<QueuedCall>)>::new());
        for (index, (method, call)) in methods.into_iter().zip(calls).enumerate() {
            let timeout = match call.timeout_ms {
                0 => method.deadline,
                given => Duration::from_millis(given.into()),
            };
            let trace = TraceContext::of(Some(&call.traceparent), Some(&call.tracestate), sampling_ratio);
            if let Some(traceparent) = trace.traceparent_for_caller() {
                self.outbox.set_traceparent(index, traceparent);
            }
            let at = groups
                .iter()
                .position(|(other, _)| other.number == method.number)
                .unwrap_or_else(|| {
                    groups.push((method, Vec::with_capacity(count - index)));
                    groups.len() - 1
                });
            groups[at].1.push(QueuedCall {
                index,
                request: call.request,
                trace,
                timeout: timeout.min(timeout_max),
            });
        }
        groups
    }

    /// The decoded request of a call. If decoding has failed, the call is answered with the error.
    fn unless_undecodable<M>(&self, index: usize, decoded: Result<M, Status>) -> Option<M> {
        let refuse = |status| {
            self.outbox
                .fail(index, &Problem::from_transport(&status).to_status())
        };
        decoded.map_err(refuse).ok()
    }

    /// Builds the context of one call in the batch, with this timeout.
    fn call_context(&self, method: &Method, trace: TraceContext, timeout: Duration) -> Call {
        Call {
            caller: self.call.caller.clone(),
            realm: None,
            certificate: self.call.certificate.clone(),
            token: self.call.token.clone(),
            address: self.call.address,
            trace,
            deadline: Deadline::of_caller(timeout, method.deadline_max),
        }
    }

    /// Runs one call through the handler of its method.
    async fn run_call(&self, queued: QueuedCall, decode: DecodeJobFn) {
        let index = queued.index;
        let Some(job) = self.unless_undecodable(index, decode(queued.request)) else {
            return;
        };
        let call = self.call_context(job.facts.method, queued.trace, queued.timeout);
        let (passed, arrival) = self
            .wait_for_barrier(job.facts.needs_barrier, call.deadline)
            .await;
        let work = async {
            let running = self.service.run_job(job, Origin::Batched(call, arrival));
            let answer = reads::with_barrier_result(passed, running).await;
            self.outbox.put_response(index, answer);
        };
        self.run_with_timeout(&[index], queued.timeout, pin!(work)).await;
    }

    /// Waits for the batch's shared read barrier, if a read with this deadline needs it.
    async fn wait_for_barrier(
        &self,
        is_needed: bool,
        deadline: Deadline,
    ) -> (Option<BarrierResult>, CallArrival) {
        if !is_needed {
            return (None, CallArrival::Batched);
        }
        let late = |_| Some(Err(Failure::no_leader(reads::BARRIER_TIMED_OUT)));
        let passed = timeout(deadline.remaining(), self.barrier.clone()).await;
        (passed.unwrap_or_else(late), CallArrival::Confirmed(self.arrived))
    }

    /// Runs the work of some calls. Fails the unanswered ones if the work panics, or is still
    /// running shortly before their timeout.
    async fn run_with_timeout(
        &self,
        calls: &[usize],
        limit: Duration,
        work: Pin<&mut (dyn Future<Output = ()> + Send + '_)>,
    ) {
        let left = deadline::transport_timeout(limit).saturating_sub(self.arrived.elapsed());
        let problem = match timeout(left, AssertUnwindSafe(work).catch_unwind()).await {
            Ok(Ok(())) => return,
            Ok(Err(_)) => panic_error().outcome(OutcomeView::Unknown),
            Err(_) => Problem::deadline(OutcomeView::Unknown),
        };
        let status = problem.to_status();
        calls.iter().for_each(|index| self.outbox.fail(*index, &status));
    }
}
