//! BatchService: calls of any batchable method, many in one request.
//!
//! Each call goes to the handler that would get it alone, with the batch's connection and caller.
//! So no check can differ. The calls begin together, which lets them share a read barrier, reads of
//! files and a log entry.
//!
//! One task drives all calls to their end, however slowly the caller reads. A suspended call could
//! hold a permit that others wait for. Instead, answers need memory until they are read.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use holdfast_api::methods::{Method, Rpc};
use holdfast_api::{BATCH_ITEMS_MAX, decode_request};
use holdfast_markers::reached;
use holdfast_types::FieldViolation;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::batch_service_server::BatchService;
use prost::Message;
use tokio::sync::mpsc;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Extensions, Request, Response, Status};

use super::Service;
use crate::base::deadline::{self, Deadline};
use crate::base::trace::{TRACEPARENT, TRACESTATE};
use crate::calls::call::CALLER;
use crate::calls::telemetry::{LEADER, STALENESS};
use crate::transport::{Backlog, Charge};

/// An answer of up to this size is sent even if large ones have taken all their memory.
const SMALL_BYTES: usize = 4 << 10;
/// A message takes no more answers once it has this size. Most clients accept 4 MiB.
const MESSAGE_BYTES: usize = 256 << 10;

type Answer = Result<Response<Bytes>, Status>;

/// A method, and how its encoded requests are answered.
struct Handler {
    method: &'static Method,
    answer: fn(&Service, Request<Bytes>) -> BoxFuture<'_, Answer>,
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
                answer: |service, request| {
                    Box::pin(async move {
                        let response = servers::$module::$service::$name(service, decoded(request)?).await?;
                        Ok(response.map(|message| message.encode_to_vec().into()))
                    })
                },
            });
        };
    }
    holdfast_api::for_each_batchable_method!(method);
    all.into_iter().collect()
});

fn decoded<M: prost::Name + Default>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, bytes) = request.into_parts();
    let message = decode_request(bytes).map_err(|status| Problem::from_transport(&status).to_status())?;
    Ok(Request::from_parts(metadata, extensions, message))
}

#[tonic::async_trait]
impl BatchService for Service {
    type BatchStream = BoxStream<'static, Result<v1::BatchResponse, Status>>;

    async fn batch(&self, request: Request<v1::BatchRequest>) -> Result<Response<Self::BatchStream>, Status> {
        let (caller, connection) = (
            request.metadata().get(CALLER).cloned(),
            request.extensions().clone(),
        );
        let backlog = Backlog::of(&connection);
        let response = self.call(request, async |message: v1::BatchRequest, call, permit| {
            let calls = with_handlers(message.calls)?;
            let batch = Batch {
                service: self.clone(),
                caller,
                connection,
                backlog: backlog.clone(),
                deadline: call.deadline,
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

/// What the calls of a batch share.
struct Batch {
    service: Service,
    caller: Option<MetadataValue<Ascii>>,
    connection: Extensions,
    backlog: Backlog,
    deadline: Deadline,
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
            running.push(self.answer(handler, call).map(move |answer| (index, answer)));
        }
        while let Some(first) = running.next().await {
            let (mut answers, mut bytes, mut next) = (Vec::new(), 0, Some(first));
            let mut memory = Vec::new();
            while let Some((index, answer)) = next.take() {
                let answer = within(&self.backlog, &mut memory, to_message(index, answer));
                bytes += answer.encoded_len();
                answers.push(answer);
                if bytes < MESSAGE_BYTES {
                    next = running.next().now_or_never().flatten();
                }
            }
            if sender.send((v1::BatchResponse { answers }, memory)).is_err() {
                return;
            }
        }
    }

    async fn answer(&self, handler: &'static Handler, call: v1::BatchedCall) -> Answer {
        let mut metadata = MetadataMap::with_capacity(4);
        // As alone, a trace that cannot be read counts as none.
        let value = |text: String| MetadataValue::try_from(text).ok();
        let given = [
            (CALLER, self.caller.clone()),
            (TRACEPARENT, value(call.traceparent)),
            (TRACESTATE, value(call.tracestate)),
        ];
        for (key, value) in given {
            if let Some(value) = value {
                metadata.insert(key, value);
            }
        }
        let timeout = match call.timeout_ms {
            0 => handler.method.deadline,
            given => Duration::from_millis(given.into()),
        };
        let timeout = timeout.min(self.deadline.left());
        let mut request = Request::from_parts(metadata, self.connection.clone(), call.request);
        request.set_timeout(timeout);
        let answer = AssertUnwindSafe((handler.answer)(&self.service, request)).catch_unwind();
        let problem = match tokio::time::timeout(deadline::last_word(timeout), answer).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_)) => Problem::new(
                Reason::Internal,
                "the call has crashed; this is a bug in Holdfast, please report it",
            )
            .outcome(OutcomeView::Unknown),
            Err(_) => Problem::deadline(OutcomeView::Unknown),
        };
        Err(problem.to_status())
    }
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
    let text = |key: &'static str| {
        metadata
            .get(key)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    let message = v1::BatchedAnswer {
        index,
        leader: text(LEADER).to_owned(),
        staleness_ms: text(STALENESS).parse().ok(),
        traceparent: text(TRACEPARENT).to_owned(),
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
