//! The one path of all calls without streams, except point reads: bytes go in, and bytes come out.
//!
//! Only the constructors of a [`Job`] know the types of a method.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_api::decode_request;
use holdfast_api::methods::{Method, Rpc};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::disclosure::{DisclosesAccounts, DisclosurePolicy};
use holdfast_node_calls::call::Call;
use holdfast_node_calls::forwardable::TypeErasedRequest;
use holdfast_node_calls::router::{self, ExecuteOnLeader, MutationProperties, TypeErasedMutation};
use prost::{Message, Name};
use tonic::{Response, Status};

use super::Service;
use crate::call_group::{Origin, RequestFacts, Work};
use crate::exchange::{Afterwards, CheckFn, PublicExchange, TypedExchange};
use crate::leader_reads::{self, Read};

/// A request that the node which receives it answers in its own way.
pub(crate) trait Local: Rpc + Name + Default + 'static {
    type Response: Message;

    fn answer_here(
        self,
        service: &Service,
        call: &Call,
    ) -> impl Future<Output = Result<Self::Response, Failure>> + Send;
}

/// A [`Local`] request of any type.
trait AnyLocal: Send {
    fn encoded_answer<'a>(
        self: Box<Self>,
        service: &'a Service,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Bytes, Failure>>;
}

impl<M: Local> AnyLocal for M {
    fn encoded_answer<'a>(
        self: Box<Self>,
        service: &'a Service,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(async move { Ok(self.answer_here(service, call).await?.encode_to_vec().into()) })
    }
}

/// A decoded request.
pub(crate) struct Job {
    pub(crate) facts: RequestFacts,
    kind: Kind,
}

enum Kind {
    Mutation(Box<dyn PublicExchange>, MutationProperties),
    Read(Box<dyn PublicExchange>),
    Local(Box<dyn AnyLocal>),
}

impl Job {
    pub(crate) fn of_mutation<Layer, M>(request: Bytes, check: CheckFn<M>) -> Result<Self, Status>
    where
        M: ExecuteOnLeader<Layer> + DisclosesAccounts + Rpc + Name,
    {
        let mut request: M = decode_request(request)?;
        let facts = RequestFacts::of(&mut request);
        let exchange = Box::new(TypedExchange::of_mutation(request, check));
        let kind = Kind::Mutation(exchange, MutationProperties::of::<Layer, M>());
        Ok(Job { facts, kind })
    }

    pub(crate) fn of_read<M: Read + DisclosesAccounts + Rpc + Name>(request: Bytes) -> Result<Self, Status> {
        let mut request: M = decode_request(request)?;
        let facts = RequestFacts::of(&mut request);
        let kind = Kind::Read(Box::new(TypedExchange::of_read(request)));
        Ok(Job { facts, kind })
    }

    pub(crate) fn of_local<M: Local>(request: Bytes) -> Result<Self, Status> {
        let mut request: M = decode_request(request)?;
        let facts = RequestFacts::of(&mut request);
        let kind = Kind::Local(Box::new(request));
        Ok(Job { facts, kind })
    }
}

/// The work of a job, and its response once there is one.
struct JobWork<'s> {
    service: &'s Service,
    method: &'static Method,
    kind: Option<Kind>,
    response: Bytes,
}

impl Work for JobWork<'_> {
    fn begin(&mut self, call: Call, permit: Option<Permit>) -> BoxFuture<'_, Result<(), Failure>> {
        let (service, method, response) = (self.service, self.method, &mut self.response);
        // Each kind has its own future, so that a read reserves no memory for a mutation.
        match self.kind.take().expect("the work of a call begins once") {
            Kind::Mutation(mut exchange, properties) => Box::pin(async move {
                *response = service
                    .mutate(method, &mut *exchange, properties, &call, permit)
                    .await?;
                Ok(())
            }),
            Kind::Read(mut exchange) => Box::pin(async move {
                let _permit = permit;
                *response = service.read(method, &mut *exchange, &call).await?;
                Ok(())
            }),
            Kind::Local(request) => Box::pin(async move {
                let _permit = permit;
                *response = request.encoded_answer(service, &call).await?;
                Ok(())
            }),
        }
    }
}

/// An exchange, as the router needs it.
struct Routed<'e>(&'e mut dyn PublicExchange);

impl TypeErasedMutation for Routed<'_> {
    fn exchange(&mut self) -> &mut dyn TypeErasedRequest {
        self.0
    }

    fn run<'a>(
        &'a mut self,
        calls: &'a Calls,
        call: &'a Call,
        permit: Option<Arc<Permit>>,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.0.execute(calls, call, permit, Afterwards::Keep)
    }
}

impl Service {
    /// Runs a job with the handling that all calls share, and returns its encoded response.
    pub(crate) async fn run_job(&self, job: Job, origin: Origin) -> Result<Response<Bytes>, Status> {
        let mut work = JobWork {
            service: self,
            method: job.facts.method,
            kind: Some(job.kind),
            response: Bytes::new(),
        };
        let head = self.run_call(job.facts, origin, &mut work).await?;
        Ok(head.map(|()| work.response))
    }

    /// Runs a mutation, which the leader executes.
    async fn mutate(
        &self,
        method: &'static Method,
        exchange: &mut dyn PublicExchange,
        properties: MutationProperties,
        call: &Call,
        permit: Option<Permit>,
    ) -> Result<Bytes, Failure> {
        // A malformed request is refused even if there is no leader. The leader itself validates
        // the request when it executes it.
        let leadership = self.shard.leadership();
        if !(leadership.is_me && leadership.ready) {
            exchange.check()?;
        }
        let policy = DisclosurePolicy::of(&self.calls, call, exchange.selection())?;
        let _reserved = policy
            .map(|policy| policy.reserve_quota_for_write(&self.calls, call))
            .transpose()?;
        let permit = permit.map(Arc::new);
        router::run_with_retries(&self.calls, &mut Routed(exchange), properties, call, permit).await?;
        exchange.redact_response(self.redactor(call));
        if let Some(policy) = policy {
            policy.record_write(&self.calls, call, method, &exchange.disclosed_accounts());
        }
        Ok(exchange.encoded_response())
    }

    /// Runs a read. If this node lags behind the leader, the leader may answer it.
    async fn read(
        &self,
        method: &'static Method,
        exchange: &mut dyn PublicExchange,
        call: &Call,
    ) -> Result<Bytes, Failure> {
        let policy = DisclosurePolicy::of(&self.calls, call, exchange.selection())?;
        let afterwards = policy.map_or(Afterwards::Discard, |_| Afterwards::Keep);
        leader_reads::answer(&self.calls, exchange, call, afterwards).await?;
        exchange.redact_response(self.redactor(call));
        if let Some(policy) = policy {
            policy.charge(&self.calls, call, method, &exchange.disclosed_accounts())?;
        }
        Ok(exchange.encoded_response())
    }
}
