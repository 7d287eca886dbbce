//! The public gRPC services. Each handler reads the message, calls the modules that do the work,
//! and builds the answer. [`Service::call`] has what all calls have in common, except for imports,
//! whose requests are streams.

mod account;
mod audit_log;
mod batch;
mod batched_calls;
mod changes;
mod cluster;
mod confirm_time;
mod consent;
mod consumers;
mod credentials;
mod forward;
mod get;
mod history;
mod identifiers;
mod item_reads;
mod items;
mod lifecycle;
mod list;
mod login_rows;
mod mirror;
mod mutations;
mod nodes;
mod privacy;
mod privacy_admin;
mod realm;
mod realm_life;
mod receipt;
mod revocation;
mod roles;
mod search;

use std::future::Future;
use std::sync::Arc;

use futures::TryFutureExt;
use holdfast_api::encoded::Encoded;
use holdfast_api::methods::{Method, Rpc};
use holdfast_types::Rejection;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tonic::{Request, Response, Status};

use self::batched_calls::Batched;
use crate::base::admission::{Permit, Work};
use crate::base::failure::Failure;
use crate::base::trace::TraceContext;
use crate::calls::access::shown::{Oversight, Shows};
use crate::calls::call::Call;
use crate::calls::leader_reads::{self, Read};
use crate::calls::router::{self, Mutation};
use crate::calls::telemetry::{self, Way};
use crate::calls::{Calls, access, audit};
use crate::members::Members;
use crate::node::Node;
use crate::observe::Observer;
use crate::shard::Shard;
use crate::shard::holds::Sight;
use crate::streams::Streams;

/// The implementation of all public services.
#[derive(Clone)]
pub(crate) struct Service {
    node: Arc<Node>,
    shard: Arc<Shard>,
    calls: Arc<Calls>,
    members: Arc<Members>,
    streams: Arc<Streams>,
    observer: Arc<Observer>,
}

impl Service {
    pub(crate) fn new(observer: &Arc<Observer>) -> Self {
        Service {
            node: observer.node.clone(),
            shard: observer.shard.clone(),
            calls: observer.calls.clone(),
            members: observer.members.clone(),
            streams: observer.streams.clone(),
            observer: observer.clone(),
        }
    }

    /// Runs a call: checks its caller, logs and counts it, and gives it a deadline and, if its
    /// method needs one, a permit.
    ///
    /// This and the functions below are not `async`, or each would keep a copy of the request in
    /// its future, and each future is copied into the one around it.
    fn call<M, T, W>(
        &self,
        request: Request<M>,
        work: impl FnOnce(M, Call, Option<Permit>) -> W,
    ) -> impl Future<Output = Result<Response<T>, Status>>
    where
        M: Rpc,
        W: Future<Output = Result<T, Failure>>,
    {
        let method = M::METHOD;
        let (metadata, mut extensions, message) = request.into_parts();
        let batched = extensions.remove::<Batched>();
        let is_alone = batched.is_none();
        let (trace, way, call) = match batched {
            Some(Batched { call, way }) => (call.trace.clone(), way, Ok(call)),
            None => {
                let trace = TraceContext::of_call(&metadata, self.calls.sampling_ratio());
                let call = Call::of(self.node.tls.as_ref(), &metadata, &extensions, method, &trace);
                (trace, Way::Direct, call)
            }
        };
        let deadline = call.as_ref().ok().map(|call| call.deadline);
        let body = self.calls.cluster.check(method, &metadata);
        let body = body.map(|()| Box::pin(self.audited(message, call, way, work)));
        async move {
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
            if let Some(deadline) = deadline.filter(|_| is_beyond_share) {
                // The call has no permit any more, and the wait does not count as this node's
                // latency.
                Box::pin(self.calls.rates.hold_refusal(deadline)).await;
            }
            answer
        }
    }

    /// Runs the work of a call with its permit, and records it if the audit log needs that.
    async fn audited<M: Rpc, T, W>(
        &self,
        message: M,
        call: Result<Call, Problem>,
        way: Way,
        work: impl FnOnce(M, Call, Option<Permit>) -> W,
    ) -> Result<T, Failure>
    where
        W: Future<Output = Result<T, Failure>>,
    {
        let (method, mut call) = (M::METHOD, call?);
        call.realm = message.realm();
        let deadline = call.deadline;
        if way == Way::Direct && deadline.passed() {
            // For example with `connect-timeout-ms: 0`. Later errors would name other causes.
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        let begun = audit::Begun::new(method, &call, || message.encode_to_vec());
        let permit = match Work::of(method) {
            Some(kind) => Some(self.shard.admit(kind, message.encoded_len())?),
            None => None,
        };
        let weight = message.weight();
        let work = || work(message, call, permit);
        let unfinished = audit::Unfinished::new(&self.calls, &begun);
        let ended = self.allowed(method, &begun.call, weight, work).await;
        unfinished.finished();
        let error = ended.as_ref().err().map(Failure::reason);
        begun.ended(&self.calls, error, deadline).await;
        // An answer may have waited seconds for its audit record.
        if ended.is_ok()
            && method.audit != holdfast_api::methods::Audit::Refusals
            && Work::of(method).is_some()
            && let Some(silence) = self.shard.silence()
        {
            return Err(silence);
        }
        self.node.unless_failed(ended)
    }

    /// Runs the work of a call if its caller has a role for this method, and is within its share.
    async fn allowed<T, W>(
        &self,
        method: &Method,
        call: &Call,
        weight: usize,
        work: impl FnOnce() -> W,
    ) -> Result<T, Failure>
    where
        W: Future<Output = Result<T, Failure>>,
    {
        access::admit(&self.shard, method.callers, call).await?;
        // After the roles, so that a stranger cannot use up the share of a realm.
        if method.is_on_client_port() {
            self.calls.rates.admit(&self.shard, call, weight)?;
        }
        // Boxed, so that the futures around it need not copy it.
        let ended = Box::pin(work()).await;
        if method.reads() {
            // Before the read, this node may not have known the newest rules.
            access::admit(&self.shard, method.callers, call).await?;
        }
        ended
    }

    /// Runs a call that changes something: has the leader carry it out.
    fn mutate<M: Mutation + Shows + Rpc, Checked>(
        &self,
        request: Request<M>,
        check: fn(M) -> Result<Checked, Rejection>,
    ) -> impl Future<Output = Result<Response<M::Response>, Status>> {
        // Not an async closure, whose future would have a second copy of the message.
        self.call(request, move |message: M, call, permit| async move {
            // A malformed request is refused even if there is no leader. The leader itself
            // validates the request when it carries it out.
            let leadership = self.shard.leadership();
            if !(leadership.is_me && leadership.ready) {
                check(message.clone())?;
            }
            let oversight = Oversight::of(&self.calls, &call, message.reach())?;
            let _reserved = oversight
                .map(|oversight| oversight.before_change(&self.calls, &call))
                .transpose()?;
            let mut response = router::route(&self.calls, &message, &call, permit.map(Arc::new)).await?;
            M::limit(&mut response, self.sight(&call));
            if let Some(oversight) = oversight {
                oversight.changed(&self.calls, &call, M::METHOD, &message.shown(&response));
            }
            Ok(response)
        })
    }

    /// Runs a call that reads. If this node lags behind the leader, the leader answers.
    fn read<M: Read + Shows + Rpc>(
        &self,
        request: Request<M>,
    ) -> impl Future<Output = Result<Response<M::Response>, Status>> {
        self.read_encoded(request)
            .map_ok(|response| response.map(Encoded::decoded))
    }

    /// Like [`Service::read`], for a handler that can send encoded accounts.
    fn read_encoded<M: Read + Shows + Rpc>(
        &self,
        request: Request<M>,
    ) -> impl Future<Output = Result<Response<Encoded<M::Response>>, Status>> {
        self.call(request, move |message: M, call, permit| async move {
            let _permit = permit;
            let oversight = Oversight::of(&self.calls, &call, message.reach())?;
            let overseen = oversight.map(|oversight| (oversight, Box::new(message.clone())));
            let mut response = leader_reads::answer(&self.calls, message, &call).await?;
            // `get` has done this for the accounts that it has encoded.
            M::limit(&mut response.rest, self.sight(&call));
            let Some((oversight, message)) = overseen else {
                return Ok(response);
            };
            let response = response.decoded();
            oversight.read(&self.calls, &call, M::METHOD, &message.shown(&response))?;
            Ok(response.into())
        })
    }

    fn sight<'a>(&'a self, call: &'a Call) -> Sight<'a> {
        Sight::of(&self.shard, &call.caller, call.realm.as_ref())
    }
}
