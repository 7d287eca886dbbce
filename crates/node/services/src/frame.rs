//! What all calls have in common: the caller, the deadline, the permit, the audit and the metrics.
//!
//! A [`Frame`] has that for one call, or for many point reads of a batch (`point_reads`). Only
//! [`Service::call`] knows the types of a method. The rest is compiled once for all methods.

use std::marker::PhantomData;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_api::methods::{Audit, Method, Rpc};
use holdfast_node_base::admission::{Permit, Work};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::telemetry::{self, Observed, Scope, Way};
use holdfast_node_calls::{Calls, access, audit};
use holdfast_types::RealmId;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tonic::{Request, Response, Status};

use super::Service;

/// What a handler in a batch gets in place of the metadata and the connection, as an extension of
/// its request.
#[derive(Clone)]
pub(super) struct Batched {
    pub(super) call: Call,
    pub(super) way: Way,
}

/// A request and the work that answers it.
trait Job: Send {
    fn realm(&self) -> Option<RealmId>;
    fn weight(&self) -> usize;
    fn encoded_len(&self) -> usize;
    fn encoded(&self) -> Vec<u8>;
    fn begin<'a>(self: Box<Self>, call: Call, permit: Option<Permit>) -> BoxFuture<'a, Result<(), Failure>>
    where
        Self: 'a;
}

/// The job of one method. Its work leaves the answer in `answer`.
struct Typed<'a, M, F, T, W> {
    message: M,
    work: F,
    answer: &'a mut Option<T>,
    future: PhantomData<W>,
}

impl<M: Rpc, F, T: Send, W> Job for Typed<'_, M, F, T, W>
where
    F: FnOnce(M, Call, Option<Permit>) -> W + Send,
    W: Future<Output = Result<T, Failure>> + Send,
{
    fn realm(&self) -> Option<RealmId> {
        self.message.realm()
    }

    fn weight(&self) -> usize {
        self.message.weight()
    }

    fn encoded_len(&self) -> usize {
        self.message.encoded_len()
    }

    fn encoded(&self) -> Vec<u8> {
        self.message.encode_to_vec()
    }

    fn begin<'a>(self: Box<Self>, call: Call, permit: Option<Permit>) -> BoxFuture<'a, Result<(), Failure>>
    where
        Self: 'a,
    {
        Box::pin(async move {
            *self.answer = Some((self.work)(self.message, call, permit).await?);
            Ok(())
        })
    }
}

/// The future of a handler.
pub(super) type Answer<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

impl Service {
    /// Runs a call: checks its caller, logs and counts it, and gives it a deadline and, if its
    /// method needs one, a permit.
    pub(super) fn call<'a, M, T, W>(
        &'a self,
        request: Request<M>,
        work: impl FnOnce(M, Call, Option<Permit>) -> W + Send + 'a,
    ) -> Answer<'a, T>
    where
        M: Rpc + 'a,
        T: Send + 'a,
        W: Future<Output = Result<T, Failure>> + Send + 'a,
    {
        Box::pin(async move {
            let mut answer = None;
            let (metadata, extensions, message) = request.into_parts();
            let head = Request::from_parts(metadata, extensions, ());
            let job = Box::new(Typed {
                message,
                work,
                answer: &mut answer,
                future: PhantomData,
            });
            let head = self.framed(M::METHOD, head, job).await?;
            Ok(head.map(|()| answer.expect("a call succeeds only after its work")))
        })
    }

    /// Runs a job, and returns the metadata of its answer.
    fn framed<'a>(
        &'a self,
        method: &'static Method,
        head: Request<()>,
        job: Box<dyn Job + 'a>,
    ) -> Answer<'a, ()> {
        Box::pin(async move {
            let (mut call, way) = self.identify(method, head).await?;
            call.realm = job.realm();
            let traces = vec![call.trace.clone()];
            let frame = Frame::begin(&self.calls, method, call, way, traces);
            let ended = frame.scope().run(frame.audited(job)).await;
            frame.end_alone(ended).await
        })
    }

    /// The context of a call, and how it has come. Answers a call that is for another cluster, or
    /// whose caller has no valid identity.
    pub(super) async fn identify(
        &self,
        method: &'static Method,
        head: Request<()>,
    ) -> Result<(Call, Way), Status> {
        let (metadata, mut extensions, ()) = head.into_parts();
        if let Some(Batched { call, way }) = extensions.remove() {
            return Ok((call, way));
        }
        let trace = TraceContext::of_call(&metadata, self.calls.sampling_ratio());
        let call = Call::of(&self.calls, &metadata, &extensions, method, &trace);
        self.calls.cluster.check(method, &metadata)?;
        let failure = match call {
            Ok(call) => return Ok((call, Way::Alone)),
            Err(problem) => Failure::from(problem).for_client(method.has_request_id()),
        };
        // Boxed. Otherwise the future of every call would reserve memory for this rare step.
        Box::pin(async move {
            let refusal = telemetry::observe(&self.calls, method, &trace, async { Err(failure) }).await;
            let deadline = Deadline::of_call(&metadata, method.deadline, method.deadline_max);
            self.calls.rates.hold_refusal(deadline).await;
            refusal.map(Response::into_inner)
        })
        .await
    }
}

/// Calls with the same method, caller, realm and deadline, from their admission to their answers.
pub(super) struct Frame<'a> {
    pub(super) calls: &'a Arc<Calls>,
    method: &'static Method,
    /// It has the trace of the first call.
    pub(super) call: Call,
    way: Way,
    observed: Observed<'a>,
}

impl<'a> Frame<'a> {
    /// A frame with one call for each trace.
    pub(super) fn begin(
        calls: &'a Arc<Calls>,
        method: &'static Method,
        call: Call,
        way: Way,
        traces: Vec<TraceContext>,
    ) -> Self {
        let observed = Observed::begin(calls, method, traces, way);
        Frame {
            calls,
            method,
            call,
            way,
            observed,
        }
    }

    /// Moves a call into a frame of its own.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let (observed, trace) = self.observed.split_off(at);
        let call = Call {
            trace,
            ..self.call.clone()
        };
        Frame {
            call,
            observed,
            ..*self
        }
    }

    /// The scope in which the work of these calls must run.
    pub(super) fn scope(&self) -> Scope {
        self.observed.scope(&self.call.trace)
    }

    /// The permit for requests of this size, if the method needs one.
    pub(super) fn permit(&self, bytes: usize) -> Result<Option<Permit>, Failure> {
        if !matches!(self.way, Way::Confirmed(_)) && self.call.deadline.passed() {
            // For example with `connect-timeout-ms: 0`. Later errors would name other causes.
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        let admit = |work| self.calls.shard.admit(work, bytes);
        Work::of(self.method).map(admit).transpose()
    }

    /// Refuses a caller without a role for this method. Reads ask before and after they take their
    /// view, because this node may not have known the newest rules before.
    pub(super) async fn check_roles(&self) -> Result<(), Failure> {
        access::admit(&self.calls.shard, self.method.callers, &self.call).await
    }

    /// Runs a job with its permit, and records it if the audit log needs that.
    async fn audited(&self, job: Box<dyn Job + '_>) -> Result<(), Failure> {
        let (calls, method) = (self.calls, self.method);
        let permit = self.permit(job.encoded_len())?;
        if method.audit == Audit::Refusals {
            return self.allowed(job, permit).await;
        }
        let begun = audit::Begun::new(method, &self.call, || job.encoded());
        let unfinished = audit::Unfinished::new(calls, &begun);
        let ended = self.allowed(job, permit).await;
        unfinished.finished();
        let error = ended.as_ref().err().map(Failure::reason);
        begun.ended(calls, error, self.call.deadline).await;
        // An answer may have waited seconds for its audit record.
        if ended.is_ok()
            && Work::of(method).is_some()
            && let Some(silence) = calls.shard.silence()
        {
            return Err(silence);
        }
        ended
    }

    /// Runs a job if its caller has a role for this method, and is within its rate limit.
    async fn allowed(&self, job: Box<dyn Job + '_>, permit: Option<Permit>) -> Result<(), Failure> {
        self.check_roles().await?;
        // After the roles, so that a stranger cannot use up the share of a realm.
        if self.method.is_on_client_port() {
            let limits = self.calls.rates.limits(&self.calls.shard, &self.call);
            self.calls.rates.admit(&limits, job.weight())?;
        }
        let ended = job.begin(self.call.clone(), permit).await;
        if self.method.reads() {
            self.check_roles().await?;
        }
        ended
    }

    /// Ends a call, and returns its answer as the client gets it.
    pub(super) fn end<T>(&mut self, at: usize, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        if let (Err(failure), Audit::Refusals) = (&result, self.method.audit) {
            audit::failed(self.calls, &self.call, self.method, failure.reason());
        }
        let result = self.calls.node.unless_failed(result);
        let result = result.map_err(|failure| failure.for_client(self.method.has_request_id()));
        let mut answer = self.observed.end(at, result);
        if self.way == Way::Alone {
            telemetry::add_metadata(self.calls, self.method, &self.call.trace, &mut answer);
        }
        answer
    }

    /// Ends the only call. A refusal by a rate limit may be held back, which slows a flood down.
    pub(super) async fn end_alone<T>(mut self, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        let is_limited = matches!(&result, Err(failure) if failure.reason() == Reason::RateShareUsed);
        let answer = self.end(0, result);
        if is_limited {
            // The call has no permit any more, and the wait does not count as this node's latency.
            Box::pin(self.calls.rates.hold_refusal(self.call.deadline)).await;
        }
        answer
    }
}
