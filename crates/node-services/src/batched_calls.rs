//! BatchService: calls of any batchable method, many in one request.
//!
//! Each call goes to the handler that would get it alone, with the batch's caller. So no check can
//! differ. The changes begin together, which lets them share a log entry. The linearizable reads
//! first wait for one barrier, with one permit. Then a read whose rows are in memory runs to its
//! end at once, which costs far less than a hundred calls that are all under way.
//!
//! One task drives all calls to their end, however slowly the caller reads. A suspended call could
//! hold a permit that others wait for. Instead, answers need memory until they are read.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use holdfast_api::methods::{Method, Rpc};
use holdfast_api::{BATCH_ITEMS_MAX, decode_request};
use holdfast_consensus::CatchUp;
use holdfast_markers::{planted, reached};
use holdfast_node_base::admission::Work;
use holdfast_node_base::deadline::{self, Deadline};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::telemetry::{STALENESS, Way};
use holdfast_node_shard::Shard;
use holdfast_node_shard::reads::{self, Passed};
use holdfast_node_transport::{Backlog, Charge};
use holdfast_types::FieldViolation;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::batch_service_server::BatchService;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};

use super::Service;
use crate::leader_reads;

/// An answer of up to this size is sent even if large ones have taken all their memory.
const SMALL_BYTES: usize = 4 << 10;
/// A message takes no more answers once it has this size. Most clients accept 4 MiB.
const MESSAGE_BYTES: usize = 256 << 10;
/// What a read that waits for the barrier counts as, beside its request.
const WAITING_BYTES: usize = 512;

type Answer = Result<Response<Bytes>, Status>;
/// The handler of a method in its service.
type Handle<M, R> = fn(&Service, Request<M>) -> BoxFuture<'_, Result<Response<R>, Status>>;

/// A method, and how its encoded requests are answered.
struct Handler {
    method: &'static Method,
    answer: fn(&Batch, Carried) -> BoxFuture<'_, Answer>,
}

/// A call that has not begun.
struct Carried {
    request: Bytes,
    call: Call,
    /// How long after the batch's arrival it is answered in any case.
    last_word: Duration,
}

/// What a handler gets in place of the metadata and the connection, as an extension of its request.
#[derive(Clone)]
pub(super) struct Batched {
    pub(super) call: Call,
    pub(super) way: Way,
}

/// The traits that [`Service`] implements.
mod servers {
    pub(super) use holdfast_api::encoded::account_service_server;
    pub(super) use holdfast_wire::v1::*;
}

static HANDLERS: LazyLock<HashMap<&str, Handler>> = LazyLock::new(|| {
    let mut all = Vec::new();
    let mut add = |handler: Handler| all.push((handler.method.name, handler));
    macro_rules! method {
        ($module:ident::$service:ident::$name:ident($request:ident)) => {
            add(Handler {
                method: v1::$request::METHOD,
                answer: |batch, carried| {
                    Box::pin(
                        batch.carry(carried, |service, request: Request<v1::$request>| {
                            servers::$module::$service::$name(service, request)
                        }),
                    )
                },
            });
        };
    }
    holdfast_api::for_each_batchable_method!(method);
    all.into_iter().collect()
});

#[tonic::async_trait]
impl BatchService for Service {
    type BatchStream = BoxStream<'static, Result<v1::BatchResponse, Status>>;

    async fn batch(&self, request: Request<v1::BatchRequest>) -> Result<Response<Self::BatchStream>, Status> {
        let backlog = Backlog::of(request.extensions());
        let response = self.call(request, async |message: v1::BatchRequest, call, permit| {
            let calls = with_handlers(message.calls)?;
            let batch = Batch {
                service: self.clone(),
                barrier: barrier(self.shard.clone(), &call, calls.len()).boxed().shared(),
                call,
                arrived: Instant::now(),
                backlog: backlog.clone(),
            };
            // It gets at most one message for each call.
            let (sender, mut answers) = mpsc::unbounded_channel();
            self.node.tasks.spawn(async move {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    () = batch.run(calls, &sender) => {}
                }
                drop(permit);
            });
            Ok(stream::poll_fn(move |context| answers.poll_recv(context))
                .map(|(response, _memory)| Ok(response))
                .boxed())
        });
        let response = response.await?;
        Ok(backlog.attach(response))
    }
}

/// Finds the handler of each call, or refuses the batch.
fn with_handlers(calls: Vec<v1::BatchedCall>) -> Result<Vec<(&'static Handler, v1::BatchedCall)>, Problem> {
    let invalid = |field: &str, why: &str| Problem::invalid(vec![FieldViolation::new(field, why)]);
    if !(1..=BATCH_ITEMS_MAX).contains(&calls.len()) {
        return Err(invalid(
            "calls",
            &format!("must be 1 to {BATCH_ITEMS_MAX}, are {}", calls.len()),
        ));
    }
    let with_handler = |(at, call): (usize, v1::BatchedCall)| match HANDLERS.get(call.method.as_str()) {
        Some(handler) => Ok((handler, call)),
        None => Err(invalid(
            &format!("calls[{at}].method"),
            "must be a batchable method, such as holdfast.v1.AccountService/GetAccount",
        )),
    };
    calls.into_iter().enumerate().map(with_handler).collect()
}

/// The barrier of a batch with this many calls. `None`: each read must pass its own, and is then
/// refused or passed to the leader as it would be alone.
fn barrier(shard: Arc<Shard>, batch: &Call, calls: usize) -> impl Future<Output = Option<Passed>> + use<> {
    let deadline = batch.deadline;
    holdfast_consensus::traced(batch.trace.to_header(), async move {
        let _permit = shard.admit(Work::Read, calls * WAITING_BYTES).ok()?;
        if planted!("batch-skips-its-barrier") {
            return Some(Ok(()));
        }
        let catch_up = CatchUp::default();
        tokio::select! {
            biased;
            passed = catch_up.observe(reads::read_barrier(&shard, deadline)) => Some(passed),
            () = catch_up.takes(leader_reads::PATIENCE), if !shard.leadership().is_me => None,
        }
    })
}

/// What the calls of a batch share.
struct Batch {
    service: Service,
    /// The call of the batch itself.
    call: Call,
    arrived: Instant,
    /// It begins when the first read waits for it.
    barrier: Shared<BoxFuture<'static, Option<Passed>>>,
    backlog: Backlog,
}

impl Batch {
    async fn run(
        &self,
        calls: Vec<(&'static Handler, v1::BatchedCall)>,
        sender: &mpsc::UnboundedSender<(v1::BatchResponse, Vec<Charge>)>,
    ) {
        reached!("batch.calls-carried");
        let mut running = FuturesUnordered::new();
        for (index, (handler, call)) in (0..).zip(calls) {
            running.push(self.answer(index, handler, call));
        }
        while let Some(first) = running.next().await {
            let (mut answers, mut bytes, mut next) = (Vec::new(), 0, Some(first));
            let mut memory = Vec::new();
            let leader = self.service.shard.leader_client_address().unwrap_or_default();
            while let Some(mut answer) = next.take() {
                answer.leader.clone_from(&leader);
                bytes += answer.encoded_len();
                answers.push(within(&self.backlog, &mut memory, answer));
                if bytes < MESSAGE_BYTES {
                    next = running.next().now_or_never().flatten();
                }
            }
            if sender.send((v1::BatchResponse { answers }, memory)).is_err() {
                return;
            }
            if bytes >= MESSAGE_BYTES {
                // Reads from memory never wait, so large ones would keep other callers waiting.
                tokio::task::yield_now().await;
            }
        }
    }

    fn answer(
        &self,
        index: u32,
        handler: &'static Handler,
        call: v1::BatchedCall,
    ) -> impl Future<Output = v1::BatchedAnswer> {
        let given = match call.timeout_ms {
            0 => handler.method.deadline,
            given => Duration::from_millis(given.into()),
        };
        let given = given.min(self.call.deadline.at().saturating_duration_since(self.arrived));
        let sampling_ratio = self.service.calls.sampling_ratio();
        let trace = TraceContext::of(Some(&call.traceparent), Some(&call.tracestate), sampling_ratio);
        let traceparent = trace.news().unwrap_or_default();
        let carried = Carried {
            request: call.request,
            call: Call {
                caller: self.call.caller.clone(),
                realm: None,
                certificate: self.call.certificate.clone(),
                token: self.call.token.clone(),
                address: self.call.address,
                trace,
                deadline: Deadline::of_caller(given, handler.method.deadline_max),
            },
            last_word: deadline::last_word(given),
        };
        let answer = AssertUnwindSafe((handler.answer)(self, carried)).catch_unwind();
        answer.map(move |answer| {
            let answer = answer.unwrap_or_else(|_| {
                let why = "the call has crashed; this is a bug in Holdfast, please report it";
                Err(Problem::new(Reason::Internal, why)
                    .outcome(OutcomeView::Unknown)
                    .to_status())
            });
            v1::BatchedAnswer {
                traceparent,
                ..to_message(index, answer)
            }
        })
    }

    /// Gives a call to the handler of its method.
    async fn carry<M: Rpc + prost::Name + Default, R: Message>(
        &self,
        carried: Carried,
        handle: Handle<M, R>,
    ) -> Answer {
        let invalid = |status| Problem::from_transport(&status).to_status();
        let mut message: M = decode_request(carried.request).map_err(invalid)?;
        let (passed, way) = match message.consistency_mut() {
            Some(consistency) if !is_stale(consistency.as_ref()) => (
                self.pass(carried.call.deadline).await,
                Way::Confirmed(self.arrived),
            ),
            _ => (None, Way::Direct),
        };
        let mut request = Request::new(message);
        let call = carried.call;
        request.extensions_mut().insert(Batched { call, way });
        let response = reads::after_barrier(passed, handle(&self.service, request));
        let response = timeout(carried.last_word.saturating_sub(self.arrived.elapsed()), response).await;
        let response = response.map_err(|_| Problem::deadline(OutcomeView::Unknown).to_status())??;
        Ok(response.map(|message| message.encode_to_vec().into()))
    }

    /// Waits for the barrier, for a read with this deadline.
    async fn pass(&self, deadline: Deadline) -> Option<Passed> {
        let late = |_| Some(Err(Failure::no_leader(reads::UNCONFIRMED)));
        timeout(deadline.left(), self.barrier.clone())
            .await
            .unwrap_or_else(late)
    }
}

fn is_stale(consistency: Option<&v1::Consistency>) -> bool {
    consistency.is_some_and(|consistency| matches!(consistency.mode, Some(v1::consistency::Mode::Stale(_))))
}

/// The answer if there is room for it, or else a refusal.
fn within(backlog: &Backlog, memory: &mut Vec<Charge>, answer: v1::BatchedAnswer) -> v1::BatchedAnswer {
    let bytes = answer.encoded_len();
    if let Some(room) = backlog.room_for(bytes, bytes <= SMALL_BYTES) {
        memory.push(room);
        return answer;
    }
    let why = "this node has no memory left for answers that are not read yet; repeat this call alone";
    let full = Problem::new(Reason::Overloaded, why).outcome(OutcomeView::Unknown);
    to_message(answer.index, Err(full.to_status()))
}

fn to_message(index: u32, answer: Answer) -> v1::BatchedAnswer {
    let metadata = answer.as_ref().map_or_else(Status::metadata, Response::metadata);
    let message = v1::BatchedAnswer {
        index,
        staleness_ms: metadata
            .get(STALENESS)
            .and_then(|age| age.to_str().ok()?.parse().ok()),
        ..v1::BatchedAnswer::default()
    };
    match answer {
        Ok(response) => v1::BatchedAnswer {
            response: response.into_inner(),
            ..message
        },
        Err(status) => v1::BatchedAnswer {
            code: status.code() as i32,
            message: status.message().to_owned(),
            details: Bytes::copy_from_slice(status.details()),
            ..message
        },
    }
}
