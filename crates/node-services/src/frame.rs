//! What all calls have in common: the caller, the deadline, the permit, the audit and the metrics.
//!
//! Only [`Service::call`] knows the types of a method. The rest is compiled once for all methods.

use std::marker::PhantomData;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use holdfast_api::methods::{Audit, Method, Rpc};
use holdfast_node_base::admission::{Permit, Work};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::telemetry::{self, Way};
use holdfast_node_calls::{access, audit};
use holdfast_types::RealmId;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tonic::{Request, Response, Status};

use super::Service;
use super::batched_calls::Batched;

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
            let head = self.observed(M::METHOD, head, job).await?;
            Ok(head.map(|()| answer.expect("a call succeeds only after its work")))
        })
    }

    /// Runs a job, and returns the metadata of its answer.
    fn observed<'a>(
        &'a self,
        method: &'static Method,
        head: Request<()>,
        job: Box<dyn Job + 'a>,
    ) -> Answer<'a, ()> {
        let (metadata, mut extensions, ()) = head.into_parts();
        let batched = extensions.remove::<Batched>();
        let is_alone = batched.is_none();
        let (trace, way, call) = match batched {
            Some(Batched { call, way }) => (call.trace.clone(), way, Ok(call)),
            None => {
                let trace = TraceContext::of_call(&metadata, self.calls.sampling_ratio());
                let call = Call::of(&self.calls, &metadata, &extensions, method, &trace);
                (trace, Way::Direct, call)
            }
        };
        let is_unidentified = call.is_err();
        let deadline = match &call {
            Ok(call) => call.deadline,
            Err(_) => Deadline::of_call(&metadata, method.deadline, method.deadline_max),
        };
        let body = self.calls.cluster.check(method, &metadata);
        // Boxed, so that the futures around it need not copy it.
        let body = body.map(|()| Box::pin(self.audited(method, call, way, job)) as BoxFuture<'a, _>);
        Box::pin(async move {
            let mut is_beyond_share = false;
            let body = body?.map_err(|failure: Failure| {
                is_beyond_share = failure.reason() == Reason::RateShareUsed;
                failure.for_client(method.has_request_id())
            });
            let body = holdfast_consensus::traced(trace.to_header(), body);
            let mut answer = telemetry::observe(&self.calls, method, &trace, way, body).await;
            if is_alone {
                telemetry::add_metadata(&self.calls, method, &trace, &mut answer);
            }
            if is_beyond_share || is_unidentified {
                // The call has no permit any more, and the wait does not count as this node's
                // latency.
                Box::pin(self.calls.rates.hold_refusal(deadline)).await;
            }
            answer
        })
    }

    /// Runs a job with its permit, and records it if the audit log needs that.
    async fn audited(
        &self,
        method: &'static Method,
        call: Result<Call, Problem>,
        way: Way,
        job: Box<dyn Job + '_>,
    ) -> Result<(), Failure> {
        let mut call = call?;
        call.realm = job.realm();
        let deadline = call.deadline;
        if way == Way::Direct && deadline.passed() {
            // For example with `connect-timeout-ms: 0`. Later errors would name other causes.
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        let begun = audit::Begun::new(method, &call, || job.encoded());
        let permit = match Work::of(method) {
            Some(kind) => Some(self.shard.admit(kind, job.encoded_len())?),
            None => None,
        };
        let weight = job.weight();
        let work = || job.begin(call, permit);
        let unfinished = audit::Unfinished::new(&self.calls, &begun);
        let ended = self.allowed(method, &begun.call, weight, work).await;
        unfinished.finished();
        let error = ended.as_ref().err().map(Failure::reason);
        begun.ended(&self.calls, error, deadline).await;
        // An answer may have waited seconds for its audit record.
        if ended.is_ok()
            && method.audit != Audit::Refusals
            && Work::of(method).is_some()
            && let Some(silence) = self.shard.silence()
        {
            return Err(silence);
        }
        self.node.unless_failed(ended)
    }

    /// Runs the work of a call if its caller has a role for this method, and is within its share.
    async fn allowed<'a>(
        &self,
        method: &Method,
        call: &Call,
        weight: usize,
        work: impl FnOnce() -> BoxFuture<'a, Result<(), Failure>>,
    ) -> Result<(), Failure> {
        access::admit(&self.shard, method.callers, call).await?;
        // After the roles, so that a stranger cannot use up the share of a realm.
        if method.is_on_client_port() {
            self.calls.rates.admit(&self.shard, call, weight)?;
        }
        let ended = work().await;
        if method.reads() {
            // Before the read, this node may not have known the newest rules.
            access::admit(&self.shard, method.callers, call).await?;
        }
        ended
    }
}
