//! Dispatches a forwarded request by its name, then admits and executes it, if this node leads.
//!
//! Only the functions in a [`Handler`] know the types of a request. The rest is compiled once for
//! all methods.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_api::methods::Callers;
use holdfast_markers::reached;
use holdfast_node_base::admission::{Permit, WorkKind};
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::forwardable::Forwardable;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_calls::{Calls, access, for_each_step};
use holdfast_types::RealmId;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::{internal, v1};
use prost::{DecodeError, Message};

use crate::leader_reads::Read;

/// The future of a request's encoded response.
type ResponseFuture<'a> = BoxFuture<'a, Result<Bytes, Failure>>;

/// The work that answers a decoded request.
type RequestJob =
    Box<dyn for<'a> FnOnce(&'a Calls, &'a Call, Option<Arc<Permit>>) -> ResponseFuture<'a> + Send>;

/// A decoded request.
struct DecodedRequest {
    realm: Option<RealmId>,
    job: RequestJob,
}

/// How the leader handles one kind of request.
struct Handler {
    callers: Callers,
    work: Option<WorkKind>,
    is_read: bool,
    decode: fn(Bytes) -> Result<DecodedRequest, DecodeError>,
}

impl Handler {
    fn of_mutation<Layer, M: ExecuteOnLeader<Layer>>() -> Self {
        Handler {
            callers: M::CALLERS,
            work: M::WORK,
            is_read: false,
            decode: |request| {
                let message = M::decode(request)?;
                Ok(DecodedRequest {
                    realm: message.addressed_realm(),
                    job: Box::new(|calls, call, permit| {
                        Box::pin(
                            async move { Ok(message.run(calls, call, permit).await?.encode_to_vec().into()) },
                        )
                    }),
                })
            },
        }
    }

    /// The handler for a read that a lagging node has forwarded.
    fn of_read<M: Read>() -> Self {
        Handler {
            callers: M::CALLERS,
            work: M::WORK,
            is_read: true,
            decode: |request| {
                let message = M::decode(request)?;
                Ok(DecodedRequest {
                    realm: message.addressed_realm(),
                    job: Box::new(|calls, call, _| {
                        Box::pin(async move {
                            Ok(message.answer_encoded(calls, call).await?.encode_to_vec().into())
                        })
                    }),
                })
            },
        }
    }

    fn by_name(name: &str) -> Option<Self> {
        macro_rules! if_named {
            ($request:ty, $handler:expr) => {
                if name == <$request>::NAME {
                    return Some($handler);
                }
            };
        }
        macro_rules! method {
            (Leader $name:ident($request:ident) $($rest:tt)*) => {
                if_named!(v1::$request, Handler::of_mutation::<_, v1::$request>())
            };
            (CurrentNode $name:ident($request:ident) $($rest:tt)*) => {
                if_named!(v1::$request, Handler::of_read::<v1::$request>())
            };
            ($($not_forwarded:tt)*) => {};
        }
        macro_rules! step {
            ($step:ident $($rest:tt)*) => {
                if_named!(
                    internal::$step,
                    Handler::of_mutation::<_, internal::$step>()
                )
            };
        }
        holdfast_api::for_each_unary_method!(method);
        for_each_step!(step);
        None
    }
}

/// Executes the request with this name, and returns its encoded response.
pub(super) async fn execute(
    calls: &Calls,
    name: &str,
    request: Bytes,
    call: &Call,
) -> Result<Bytes, Failure> {
    let Some(handler) = Handler::by_name(name) else {
        let why = format!("the leader runs a release that does not support {name:?}; finish the upgrade");
        return Err(Failure::new(Reason::Unimplemented, why));
    };
    let shard = &calls.shard;
    if !shard.leadership().is_me {
        reached!("forward.second-hop-refused");
        return Err(shard.not_leader());
    }
    shard.node.require_not_stopping()?;
    shard.require_floor_now()?;
    let permit = match handler.work {
        Some(work) => Some(Arc::new(shard.admit(work, request.len())?)),
        None => None,
    };
    let DecodedRequest { realm, job } = (handler.decode)(request).map_err(|error| {
        let problem = Problem::new(Reason::Internal, "a forwarded request cannot be read");
        Failure::from(problem.fact("cause", error))
    })?;
    let call = Call {
        realm,
        ..call.clone()
    };
    // The forwarding node has already authorized the caller, but its access rules may be stale.
    access::admit(shard, handler.callers, &call).await?;
    let response = job(calls, &call, permit.clone()).await?;
    if handler.is_read {
        // Authorize again after the read barrier: a leader that was deposed without noticing had
        // stale access rules.
        access::admit(shard, handler.callers, &call).await?;
    }
    Ok(response)
}
