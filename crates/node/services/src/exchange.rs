//! A request and its response, behind traits that hide their types.
//!
//! Generic code is compiled again for each of about a hundred methods. So only the small steps in
//! this file know the types of a method. All code that waits or decides takes a `dyn` [`Exchange`].

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::disclosure::{AccountSelection, DisclosesAccounts};
use holdfast_node_calls::call::Call;
use holdfast_node_calls::forwardable::{Forwardable, TypeErasedRequest};
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_types::{RealmId, Rejection};
use prost::{DecodeError, Message};

use crate::encoded::Encoded;
use crate::leader_reads::Read;

/// What becomes of a request when it is executed.
#[derive(Clone, Copy)]
pub(crate) enum Afterwards {
    /// A copy is executed, because the request is needed again.
    Keep,
    /// The request is consumed.
    Discard,
}

/// The future of an execution. It stores the response in its exchange.
type Execution<'a> = BoxFuture<'a, Result<(), Failure>>;

/// A request that the leader can execute, and its response once there is one.
pub(crate) trait Exchange: TypeErasedRequest {
    fn realm(&self) -> Option<RealmId>;

    /// Executes the request on this node.
    fn execute<'a>(
        &'a mut self,
        calls: &'a Calls,
        call: &'a Call,
        permit: Option<Arc<Permit>>,
        afterwards: Afterwards,
    ) -> Execution<'a>;

    fn encoded_response(&self) -> Bytes;
}

/// The exchange of a public method.
pub(crate) trait PublicExchange: Exchange {
    /// Refuses a malformed mutation without executing it.
    fn check(&self) -> Result<(), Rejection>;

    fn selection(&self) -> AccountSelection;

    fn redact_response(&mut self, redactor: HoldRedactor<'_>);

    /// The names of the accounts of which the response discloses any data.
    fn disclosed_accounts(&mut self) -> Vec<&str>;
}

/// The exchange of one type of request.
pub(crate) struct TypedExchange<M: Forwardable> {
    request: M,
    /// Empty until the request has succeeded.
    pub(crate) response: Encoded<M::Response>,
    execute: ExecuteFn<M, M::Response>,
    check: CheckFn<M>,
}

type ExecuteFn<M, R> =
    for<'a> fn(M, &'a Calls, &'a Call, Option<Arc<Permit>>, &'a mut Encoded<R>) -> Execution<'a>;

/// Validates the form of a request.
pub(crate) type CheckFn<M> = fn(M) -> Result<(), Rejection>;

impl<M: Forwardable> TypedExchange<M> {
    pub(crate) fn of_mutation<Layer>(request: M, check: CheckFn<M>) -> Self
    where
        M: ExecuteOnLeader<Layer>,
    {
        TypedExchange {
            request,
            response: Encoded::default(),
            execute: |request, calls, call, permit, response| {
                Box::pin(async move {
                    response.rest = request.run(calls, call, permit).await?;
                    Ok(())
                })
            },
            check,
        }
    }

    pub(crate) fn of_read(request: M) -> Self
    where
        M: Read,
    {
        TypedExchange {
            request,
            response: Encoded::default(),
            execute: |request, calls, call, _, response| {
                Box::pin(async move {
                    *response = request.answer_encoded(calls, call).await?;
                    Ok(())
                })
            },
            check: unchecked,
        }
    }
}

/// For a request that is validated only by its execution.
pub(crate) fn unchecked<M>(_: M) -> Result<(), Rejection> {
    Ok(())
}

impl<M: Forwardable> TypeErasedRequest for TypedExchange<M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn encoded(&self) -> Vec<u8> {
        self.request.encode_to_vec()
    }

    fn set_response(&mut self, answer: Bytes) -> Result<(), DecodeError> {
        self.response = M::Response::decode(answer)?.into();
        Ok(())
    }
}

impl<M: Forwardable> Exchange for TypedExchange<M> {
    fn realm(&self) -> Option<RealmId> {
        self.request.addressed_realm()
    }

    fn execute<'a>(
        &'a mut self,
        calls: &'a Calls,
        call: &'a Call,
        permit: Option<Arc<Permit>>,
        afterwards: Afterwards,
    ) -> Execution<'a> {
        let request = match afterwards {
            Afterwards::Keep => self.request.clone(),
            Afterwards::Discard => std::mem::take(&mut self.request),
        };
        (self.execute)(request, calls, call, permit, &mut self.response)
    }

    fn encoded_response(&self) -> Bytes {
        self.response.to_bytes()
    }
}

impl<M: DisclosesAccounts> PublicExchange for TypedExchange<M> {
    fn check(&self) -> Result<(), Rejection> {
        (self.check)(self.request.clone())
    }

    fn selection(&self) -> AccountSelection {
        self.request.selection()
    }

    fn redact_response(&mut self, redactor: HoldRedactor<'_>) {
        M::redact(&mut self.response.rest, redactor);
    }

    fn disclosed_accounts(&mut self) -> Vec<&str> {
        self.response = std::mem::take(&mut self.response).decoded().into();
        self.request.disclosed_accounts(&self.response.rest)
    }
}
