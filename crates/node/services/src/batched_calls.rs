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
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use holdfast_api::methods::{Method, Rpc};
use holdfast_api::{BATCH_ITEMS_MAX, decode_request};
use holdfast_markers::{planted, reached};
use holdfast_node_base::admission::WorkKind;
use holdfast_node_base::deadline::{self, Deadline};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::telemetry::CallArrival;
use holdfast_node_shard::Shard;
use holdfast_node_shard::reads::{self, BarrierResult};
use holdfast_node_transport::ResponseBacklog;
use holdfast_types::FieldViolation;
use holdfast_wire::status::{OutcomeView, Problem};
use holdfast_wire::v1;
use holdfast_wire::v1::batch_service_server::BatchService;
use prost::Message;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};

use self::outbox::Outbox;
use super::Service;
use crate::call_group::BatchedCallContext;
use crate::leader_reads;
use crate::point_reads::{WAITING_READ_OVERHEAD_BYTES, panic_error};

/// The handler of a method in its service.
type HandlerFn<M, R> = fn(&Service, Request<M>) -> BoxFuture<'_, Result<Response<R>, Status>>;
/// The futures of the calls in progress.
type RunningCalls<'b> = FuturesUnordered<BoxFuture<'b, ()>>;

/// A batchable method, and the function that starts its calls.
struct BatchHandler {
    method: &'static Method,
    begin: for<'b> fn(&'b Batch, Vec<QueuedCall>, &RunningCalls<'b>),
}

/// A call of the batch that has not started yet.
struct QueuedCall {
    /// The call's index in the batch.
    index: usize,
    request: Bytes,
    trace: TraceContext,
    /// The call's timeout, measured from the batch's arrival.
    timeout: Duration,
}

/// The generated server traits that [`Service`] implements.
mod servers {
    pub(super) use holdfast_api::encoded::account_service_server;
    pub(super) use holdfast_wire::v1::*;
}

/// The handlers of all batchable methods, sorted by method name.
static HANDLERS: LazyLock<Vec<BatchHandler>> = LazyLock::new(|| {
    let mut all = Vec::new();
    macro_rules! method {
        ($module:ident::$service:ident::$name:ident(GetAccountRequest)) => {
            method!(GetAccountRequest)
        };
        ($module:ident::$service:ident::$name:ident(GetItemRequest)) => {
            method!(GetItemRequest)
        };
        ($module:ident::$service:ident::$name:ident(LookupItemRequest)) => {
            method!(LookupItemRequest)
        };
        ($point_read:ident) => {
            all.push(BatchHandler {
                method: v1::$point_read::METHOD,
                begin: groups::start_point_read_groups::<v1::$point_read>,
            });
        };
        ($module:ident::$service:ident::$name:ident($request:ident)) => {
            all.push(BatchHandler {
                method: v1::$request::METHOD,
                begin: |batch, calls, running| {
                    let handle: HandlerFn<v1::$request, _> =
                        |service, request| servers::$module::$service::$name(service, request);
                    for call in calls {
                        running.push(Box::pin(batch.run_call(call, handle)));
                    }
                },
            });
        };
    }
    holdfast_api::for_each_batchable_method!(method);
    all.sort_by_key(|handler| handler.method.name);
    all
});

#[tonic::async_trait]
impl BatchService for Service {
    type BatchStream = BoxStream<'static, Result<v1::BatchResponse, Status>>;

    async fn batch(&self, request: Request<v1::BatchRequest>) -> Result<Response<Self::BatchStream>, Status> {
        let backlog = ResponseBacklog::of(request.extensions());
        let admitted = self.call(request, async |message: v1::BatchRequest, call, permit| {
            let (handlers, calls) = (find_handlers(&message.calls)?, message.calls);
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
                    () = batch.run_calls(handlers, calls) => {}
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

/// The index of each call's handler. Refuses the batch if a call has none.
fn find_handlers(calls: &[v1::BatchedCall]) -> Result<Vec<usize>, Problem> {
    let invalid = |field: &str, why: &str| Problem::invalid(vec![FieldViolation::new(field, why)]);
    if !(1..=BATCH_ITEMS_MAX).contains(&calls.len()) {
        return Err(invalid(
            "calls",
            &format!("must be 1 to {BATCH_ITEMS_MAX}, are {}", calls.len()),
        ));
    }
    let (mut handlers, mut handler) = (Vec::with_capacity(calls.len()), 0);
    for (at, call) in calls.iter().enumerate() {
        // Most calls have the method of the call before them.
        if HANDLERS[handler].method.name != call.method {
            let found = HANDLERS.binary_search_by(|handler| handler.method.name.cmp(&call.method));
            handler = found.map_err(|_| {
                let why = "must be a batchable method, such as holdfast.v1.AccountService/GetAccount";
                invalid(&format!("calls[{at}].method"), why)
            })?;
        }
        handlers.push(handler);
    }
    Ok(handlers)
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
struct Batch {
    service: Service,
    /// The context of the enclosing Batch call.
    call: Call,
    arrived: Instant,
    /// The shared read barrier. It starts when the first read waits for it.
    barrier: Shared<BoxFuture<'static, Option<BarrierResult>>>,
    outbox: Outbox,
}

impl Batch {
    async fn run_calls(&self, handlers: Vec<usize>, calls: Vec<v1::BatchedCall>) {
        reached!("batch.calls-carried");
        let mut running = RunningCalls::new();
        for (handler, calls) in self.group_by_handler(handlers, calls) {
            (HANDLERS[handler].begin)(self, calls, &running);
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
    fn group_by_handler(
        &self,
        handlers: Vec<usize>,
        calls: Vec<v1::BatchedCall>,
    ) -> Vec<(usize, Vec<QueuedCall>)> {
        let timeout_max = self.call.deadline.at().saturating_duration_since(self.arrived);
        let sampling_ratio = self.service.calls.sampling_ratio();
        let (count, mut methods) = (calls.len(), Vec::<(usize, Vec<QueuedCall>)>::new());
        for (index, (handler, call)) in handlers.into_iter().zip(calls).enumerate() {
            let timeout = match call.timeout_ms {
                0 => HANDLERS[handler].method.deadline,
                given => Duration::from_millis(given.into()),
            };
            let trace = TraceContext::of(Some(&call.traceparent), Some(&call.tracestate), sampling_ratio);
            if let Some(traceparent) = trace.traceparent_for_caller() {
                self.outbox.set_traceparent(index, traceparent);
            }
            let at = methods
                .iter()
                .position(|(other, _)| *other == handler)
                .unwrap_or_else(|| {
                    methods.push((handler, Vec::with_capacity(count - index)));
                    methods.len() - 1
                });
            methods[at].1.push(QueuedCall {
                index,
                request: call.request,
                trace,
                timeout: timeout.min(timeout_max),
            });
        }
        methods
    }

    /// Decodes the request of a call. If that fails, the call is answered with the error.
    fn decode<M: prost::Name + Default>(&self, index: usize, request: Bytes) -> Option<M> {
        let refuse = |status| {
            self.outbox
                .fail(index, &Problem::from_transport(&status).to_status())
        };
        decode_request(request).map_err(refuse).ok()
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
    async fn run_call<M: Rpc + prost::Name + Default, R: Message>(
        &self,
        queued: QueuedCall,
        handle: HandlerFn<M, R>,
    ) {
        let index = queued.index;
        let Some(mut message) = self.decode::<M>(index, queued.request) else {
            return;
        };
        let call = self.call_context(M::METHOD, queued.trace, queued.timeout);
        let (passed, arrival) = self
            .wait_for_barrier(needs_barrier(&mut message), call.deadline)
            .await;
        let mut request = Request::new(message);
        request
            .extensions_mut()
            .insert(BatchedCallContext { call, arrival });
        let work = async {
            let answer = reads::with_barrier_result(passed, handle(&self.service, request)).await;
            let encoded = |response: Response<R>| response.map(|message| message.encode_to_vec().into());
            self.outbox.put_response(index, answer.map(encoded));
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

/// Whether a request is a linearizable read.
fn needs_barrier(message: &mut impl Rpc) -> bool {
    let mode = message
        .consistency_mut()
        .map(|given| given.as_ref().and_then(|given| given.mode));
    !matches!(mode, None | Some(Some(v1::consistency::Mode::Stale(_))))
}
