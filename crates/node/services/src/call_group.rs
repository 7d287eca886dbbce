//! The handling that all calls share: authentication, deadline, admission, audit and metrics.
//!
//! A [`CallGroup`] does this for one call, or for many point reads of a batch (`point_reads`). It
//! is compiled once for all methods, and knows a request only by its [`RequestFacts`].

use std::marker::PhantomData;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_api::methods::{Audit, Method, Rpc};
use holdfast_node_base::admission::{Permit, WorkKind};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::telemetry::{self, CallArrival, CallObserver, CallScope};
use holdfast_node_calls::{Calls, access, audit};
use holdfast_types::RealmId;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use tonic::{Request, Response, Status};

use super::Service;

/// Where a call comes from.
pub(super) enum Origin {
    /// It has arrived alone, with this metadata and on this connection.
    Alone(Request<()>),
    /// It is in a batch, which has built its context.
    Batched(Call, CallArrival),
}

impl Origin {
    /// Splits a request that has arrived alone into its origin and its message.
    pub(super) fn of<M>(request: Request<M>) -> (Self, M) {
        let (metadata, extensions, message) = request.into_parts();
        (
            Origin::Alone(Request::from_parts(metadata, extensions, ())),
            message,
        )
    }
}

/// What the shared handling must know about a request.
pub(super) struct RequestFacts {
    pub(super) method: &'static Method,
    pub(super) needs_barrier: bool,
    realm: Option<RealmId>,
    weight: usize,
    bytes: usize,
    /// The encoded request, if audit records show it.
    audited: Vec<u8>,
}

impl RequestFacts {
    pub(super) fn of<M: Rpc>(request: &mut M) -> Self {
        RequestFacts {
            method: M::METHOD,
            needs_barrier: needs_barrier(request),
            realm: request.realm(),
            weight: request.weight(),
            bytes: request.encoded_len(),
            audited: match M::METHOD.audit {
                Audit::Refusals => Vec::new(),
                _ => request.encode_to_vec(),
            },
        }
    }
}

/// Whether a request is a linearizable read.
pub(super) fn needs_barrier(request: &mut impl Rpc) -> bool {
    match request.consistency_mut() {
        None => false,
        Some(None) => true,
        Some(Some(given)) => !matches!(given.mode, Some(v1::consistency::Mode::Stale(_))),
    }
}

/// The work that answers an admitted call. It stores its result itself.
pub(super) trait Work: Send {
    fn begin(&mut self, call: Call, permit: Option<Permit>) -> BoxFuture<'_, Result<(), Failure>>;
}

/// The [`Work`] that starts a stream of responses.
struct StreamStart<M, F, S, W> {
    start: Option<(M, F)>,
    stream: Option<S>,
    future: PhantomData<W>,
}

impl<M: Send, F, S: Send, W> Work for StreamStart<M, F, S, W>
where
    F: FnOnce(M, Call, Option<Permit>) -> W + Send,
    W: Future<Output = Result<S, Failure>> + Send,
{
    fn begin(&mut self, call: Call, permit: Option<Permit>) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let (message, start) = self.start.take().expect("the work of a call begins once");
            self.stream = Some(start(message, call, permit).await?);
            Ok(())
        })
    }
}

/// The future of a handler.
pub(super) type CallFuture<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

impl Service {
    /// Runs a call whose responses are a stream, until `start` has returned that stream.
    pub(super) fn start_stream<'a, M, S, W>(
        &'a self,
        request: Request<M>,
        start: impl FnOnce(M, Call, Option<Permit>) -> W + Send + 'a,
    ) -> CallFuture<'a, S>
    where
        M: Rpc + 'a,
        S: Send + 'a,
        W: Future<Output = Result<S, Failure>> + Send + 'a,
    {
        Box::pin(async move {
            let (origin, mut message) = Origin::of(request);
            let facts = RequestFacts::of(&mut message);
            let mut work = StreamStart {
                start: Some((message, start)),
                stream: None,
                future: PhantomData,
            };
            let head = self.run_call(facts, origin, &mut work).await?;
            Ok(head.map(|()| work.stream.expect("a call succeeds only after its work")))
        })
    }

    /// Runs a call: authenticates and authorizes the caller, sets the deadline, takes a permit if
    /// the method needs one, and records metrics and audit records. Returns the metadata of the
    /// response.
    pub(super) async fn run_call(
        &self,
        mut facts: RequestFacts,
        origin: Origin,
        work: &mut dyn Work,
    ) -> Result<Response<()>, Status> {
        let (mut call, arrival) = self.build_call_context(facts.method, origin).await?;
        call.realm = facts.realm.take();
        let traces = vec![call.trace.clone()];
        let call_group = CallGroup::begin(&self.calls, facts.method, call, arrival, traces);
        let ended = call_group
            .scope()
            .run(call_group.run_audited(&mut facts, work))
            .await;
        call_group.end_single_call(ended).await
    }

    /// Builds the context of a call. Fails if the call is for another cluster, or its caller has no
    /// valid identity.
    pub(super) async fn build_call_context(
        &self,
        method: &'static Method,
        origin: Origin,
    ) -> Result<(Call, CallArrival), Status> {
        let (metadata, extensions, ()) = match origin {
            Origin::Alone(head) => head.into_parts(),
            Origin::Batched(call, arrival) => return Ok((call, arrival)),
        };
        let trace = TraceContext::of_call(&metadata, self.calls.sampling_ratio());
        let call = Call::of(&self.calls, &metadata, &extensions, method, &trace);
        self.calls.cluster.check(method, &metadata)?;
        let failure = match call {
            Ok(call) => return Ok((call, CallArrival::Alone)),
            Err(problem) => Failure::from(problem).for_client(method.has_request_id()),
        };
        // Boxed. Otherwise the future of every call would reserve memory for this rare step.
        Box::pin(async move {
            let refusal = telemetry::observe(&self.calls, method, &trace, async { Err(failure) }).await;
            let deadline = Deadline::of_call(&metadata, method.deadline, method.deadline_max);
            self.calls.rates.delay_refusal(deadline).await;
            refusal.map(Response::into_inner)
        })
        .await
    }
}

/// Calls with the same method, caller, realm and deadline, which are admitted and authorized
/// together.
pub(super) struct CallGroup<'a> {
    pub(super) calls: &'a Arc<Calls>,
    method: &'static Method,
    /// The shared context, with the trace of the first call.
    pub(super) call: Call,
    arrival: CallArrival,
    observed: CallObserver<'a>,
}

impl<'a> CallGroup<'a> {
    /// Starts a group that has one call for each entry of `traces`.
    pub(super) fn begin(
        calls: &'a Arc<Calls>,
        method: &'static Method,
        call: Call,
        arrival: CallArrival,
        traces: Vec<TraceContext>,
    ) -> Self {
        let observed = CallObserver::begin(calls, method, traces, arrival);
        CallGroup {
            calls,
            method,
            call,
            arrival,
            observed,
        }
    }

    /// Moves a call into a group of its own.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let (observed, trace) = self.observed.split_off(at);
        let call = Call {
            trace,
            ..self.call.clone()
        };
        CallGroup {
            call,
            observed,
            ..*self
        }
    }

    /// The tracing scope in which the work of these calls must run.
    pub(super) fn scope(&self) -> CallScope {
        self.observed.scope(&self.call.trace)
    }

    /// The admission permit for requests of this size, if the method needs one.
    pub(super) fn permit(&self, bytes: usize) -> Result<Option<Permit>, Failure> {
        if !matches!(self.arrival, CallArrival::Confirmed(_)) && self.call.deadline.has_passed() {
            // The deadline has already passed, as with `connect-timeout-ms: 0`. Report that now,
            // because a later step would fail with a misleading error.
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        let admit = |work| self.calls.shard.admit(work, bytes);
        WorkKind::of(self.method).map(admit).transpose()
    }

    /// Refuses a caller without a role for this method. Reads check before and after they take
    /// their view, because the read barrier may bring newer access rules. Below the floor, it also
    /// refuses all methods that serve data.
    pub(super) async fn check_roles(&self) -> Result<(), Failure> {
        if !self.calls.shard.has_reached_floor() && WorkKind::of(self.method).is_some() {
            self.calls.shard.require_floor(self.call.deadline).await?;
        }
        access::admit(&self.calls.shard, self.method.callers, &self.call).await
    }

    /// Takes an admission permit, runs the work, and writes an audit record if the method requires
    /// one.
    async fn run_audited(&self, facts: &mut RequestFacts, work: &mut dyn Work) -> Result<(), Failure> {
        let (calls, method) = (self.calls, self.method);
        let permit = self.permit(facts.bytes)?;
        if method.audit == Audit::Refusals {
            return self.run_authorized(work, facts.weight, permit).await;
        }
        let begun = audit::PendingRecord::new(method, &self.call, || std::mem::take(&mut facts.audited));
        let unfinished = audit::CancelledCallAuditGuard::new(calls, &begun);
        let ended = self.run_authorized(work, facts.weight, permit).await;
        unfinished.disarm();
        let error = ended.as_ref().err().map(Failure::reason);
        begun.record_outcome(calls, error, self.call.deadline).await;
        // The node may have failed while the response waited for its audit record.
        if ended.is_ok()
            && WorkKind::of(method).is_some()
            && let Some(health_failure) = calls.shard.health_failure()
        {
            return Err(health_failure);
        }
        ended
    }

    /// Runs the work if the caller has a role for this method, and is within its rate limit.
    async fn run_authorized(
        &self,
        work: &mut dyn Work,
        weight: usize,
        permit: Option<Permit>,
    ) -> Result<(), Failure> {
        self.check_roles().await?;
        // Check the rate limit after authorization, so that an unauthorized caller cannot use up a
        // realm's limit.
        if self.method.is_on_client_port() {
            let limits = self.calls.rates.limits(&self.calls.shard, &self.call);
            self.calls.rates.admit(&limits, weight)?;
        }
        let ended = work.begin(self.call.clone(), permit).await;
        if self.method.reads() {
            self.check_roles().await?;
        }
        ended
    }

    /// Ends the call at index `at`, and returns its response as the client gets it.
    pub(super) fn end<T>(&mut self, at: usize, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        if let (Err(failure), Audit::Refusals) = (&result, self.method.audit) {
            audit::record_failure(self.calls, &self.call, self.method, failure.reason());
        }
        let result = self.calls.node.unless_failed(result);
        let result = result.map_err(|failure| failure.for_client(self.method.has_request_id()));
        let mut answer = self.observed.end(at, result);
        if self.arrival == CallArrival::Alone {
            telemetry::add_metadata(self.calls, self.method, &self.call.trace, &mut answer);
        }
        answer
    }

    /// Ends the group's only call. A rate-limit error may be delayed, to slow down a client that
    /// floods the node.
    pub(super) async fn end_single_call<T>(
        mut self,
        result: Result<T, Failure>,
    ) -> Result<Response<T>, Status> {
        let is_limited = matches!(&result, Err(failure) if failure.reason() == Reason::RateShareUsed);
        let answer = self.end(0, result);
        if is_limited {
            // The call has ended above, so this delay holds no admission permit and does not count
            // as this node's latency.
            Box::pin(self.calls.rates.delay_refusal(self.call.deadline)).await;
        }
        answer
    }
}
