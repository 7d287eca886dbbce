//! Dispatches a forwarded request by its name, then admits and executes it, if this node leads.
//!
//! Only [`Handler::decode`] knows the type of a request. The rest is compiled once for all methods.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_api::methods::Callers;
use holdfast_markers::reached;
use holdfast_node_base::admission::WorkKind;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::forwardable::Forwardable;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_calls::{Calls, access, for_each_step};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::{internal, v1};
use prost::DecodeError;

use crate::exchange::{Afterwards, Exchange, TypedExchange, unchecked};
use crate::leader_reads::Read;

/// How the leader handles one kind of request.
struct Handler {
    callers: Callers,
    work: Option<WorkKind>,
    is_read: bool,
    decode: fn(Bytes) -> Result<Box<dyn Exchange>, DecodeError>,
}

impl Handler {
    fn of_mutation<Layer, M: ExecuteOnLeader<Layer>>() -> Self {
        Handler {
            callers: M::CALLERS,
            work: M::WORK,
            is_read: false,
            decode: |request| {
                Ok(Box::new(TypedExchange::of_mutation(
                    M::decode(request)?,
                    unchecked,
                )))
            },
        }
    }

    /// The handler for a read that a lagging node has forwarded.
    fn of_read<M: Read>() -> Self {
        Handler {
            callers: M::CALLERS,
            work: M::WORK,
            is_read: true,
            decode: |request| Ok(Box::new(TypedExchange::of_read(M::decode(request)?))),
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
    let mut exchange = (handler.decode)(request).map_err(|error| {
        let problem = Problem::new(Reason::Internal, "a forwarded request cannot be read");
        Failure::from(problem.fact("cause", error))
    })?;
    let call = Call {
        realm: exchange.realm(),
        ..call.clone()
    };
    // The forwarding node has already authorized the caller, but its access rules may be stale.
    access::admit(shard, handler.callers, &call).await?;
    exchange
        .execute(calls, &call, permit.clone(), Afterwards::Discard)
        .await?;
    if handler.is_read {
        // Authorize again after the read barrier: a leader that was deposed without noticing had
        // stale access rules.
        access::admit(shard, handler.callers, &call).await?;
    }
    Ok(exchange.encoded_response())
}
