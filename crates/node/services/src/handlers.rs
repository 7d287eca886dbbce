//! The handlers of the methods whose request is [`ExecuteOnLeader`], a [`Read`] or a [`PointRead`].

use std::sync::Arc;

use holdfast_api::encoded::Encoded;
use holdfast_api::methods::Rpc;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::disclosure::{DisclosesAccounts, DisclosurePolicy};
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::{self, ExecuteOnLeader};
use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_types::Rejection;
use tonic::Request;

use super::Service;
use super::call_group::{CallFuture, CallGroup};
use crate::leader_reads::{self, Read};
use crate::point_reads::{self, PointRead, ReadyResponse};

/// Declares handlers in the `impl` of a service: `read list_items(ListItemsRequest);`, the same
/// with `point_read`, or `mutate put_item(PutItemRequest), check;` with the function that validates
/// the request.
///
/// They have the signature that `async_trait` gives. They are not `async`, because the compiler
/// would prove for each one again that the whole node is `Sync`.
macro_rules! handlers {
    ($($way:ident $name:ident($request:ident) $(, $check:expr)?;)*) => {$(
        fn $name<'s: 'a, 'a>(
            &'s self,
            request: tonic::Request<v1::$request>,
        ) -> super::call_group::CallFuture<'a, <v1::$request as holdfast_node_calls::forwardable::Forwardable>::Response> {
            self.$way(request $(, $check)?)
        }
    )*};
}
pub(super) use handlers;

impl Service {
    /// Runs a mutating call, which the leader executes.
    pub(super) fn mutate<Layer, M: ExecuteOnLeader<Layer> + DisclosesAccounts + Rpc, Checked: 'static>(
        &self,
        request: Request<M>,
        check: fn(M) -> Result<Checked, Rejection>,
    ) -> CallFuture<'_, M::Response> {
        // An async closure is avoided here, because its future would hold a second copy of the
        // message.
        self.call(request, move |message: M, call, permit| async move {
            // A malformed request is refused even if there is no leader. The leader itself
            // validates the request when it executes it.
            let leadership = self.shard.leadership();
            if !(leadership.is_me && leadership.ready) {
                check(message.clone())?;
            }
            let policy = DisclosurePolicy::of(&self.calls, &call, message.selection())?;
            let _reserved = policy
                .map(|policy| policy.reserve_quota_for_write(&self.calls, &call))
                .transpose()?;
            let mut response = router::route(&self.calls, &message, &call, permit.map(Arc::new)).await?;
            M::redact(&mut response, self.redactor(&call));
            if let Some(policy) = policy {
                policy.record_write(
                    &self.calls,
                    &call,
                    M::METHOD,
                    &message.disclosed_accounts(&response),
                );
            }
            Ok(response)
        })
    }

    /// Runs a read. If this node lags behind the leader, the leader may answer it.
    pub(super) fn read<M: Read + DisclosesAccounts + Rpc>(
        &self,
        request: Request<M>,
    ) -> CallFuture<'_, M::Response> {
        self.read_encoded(request, Encoded::decoded)
    }

    /// Like [`Service::read`], for a handler that can send encoded accounts.
    pub(super) fn read_encoded<M: Read + DisclosesAccounts + Rpc, T: Send + 'static>(
        &self,
        request: Request<M>,
        form: fn(Encoded<M::Response>) -> T,
    ) -> CallFuture<'_, T> {
        self.call(request, move |message: M, call, permit| async move {
            let _permit = permit;
            let policy = DisclosurePolicy::of(&self.calls, &call, message.selection())?;
            let with_policy = policy.map(|policy| (policy, Box::new(message.clone())));
            let response = leader_reads::answer(&self.calls, message, &call).await?;
            let with_policy = with_policy
                .as_ref()
                .map(|(policy, message)| (*policy, &**message));
            apply_disclosure::<M>(&self.calls, &call, with_policy, response).map(form)
        })
    }

    /// Runs an unbatched point read, as a batch of one.
    pub(super) fn point_read<M: PointRead>(&self, request: Request<M>) -> CallFuture<'_, M::Response> {
        self.point_read_encoded(request, Encoded::decoded)
    }

    /// Like [`Service::point_read`], for a handler that can send encoded accounts.
    pub(super) fn point_read_encoded<M: PointRead, T: Send + 'static>(
        &self,
        request: Request<M>,
        form: fn(Encoded<M::Response>) -> T,
    ) -> CallFuture<'_, T> {
        Box::pin(async move {
            let (metadata, extensions, message) = request.into_parts();
            let head = Request::from_parts(metadata, extensions, ());
            let (mut call, arrival) = self.build_call_context(M::METHOD, head).await?;
            call.realm = message.realm();
            let (traces, mut only) = (vec![call.trace.clone()], None);
            let call_group = CallGroup::begin(&self.calls, M::METHOD, call, arrival, traces);
            point_reads::answer_all(call_group, &[message], &mut |_, answer| {
                only.replace(answer).is_some()
            })
            .await;
            Ok(only
                .expect("each call gets an answer")?
                .map(|ready| form(ready.into_response())))
        })
    }
}

/// Redacts the response of a read for its caller, and counts and audits the accounts in it.
pub(super) fn redact_and_record_disclosure<M: DisclosesAccounts + Rpc>(
    calls: &Calls,
    call: &Call,
    message: &M,
    response: ReadyResponse<M::Response>,
) -> Result<ReadyResponse<M::Response>, Failure> {
    let policy = DisclosurePolicy::of(calls, call, message.selection())?;
    if policy.is_none() && matches!(response, ReadyResponse::Bytes(_)) {
        return Ok(response);
    }
    apply_disclosure(calls, call, policy.zip(Some(message)), response.into_response())
        .map(ReadyResponse::from)
}

fn apply_disclosure<M: DisclosesAccounts + Rpc>(
    calls: &Calls,
    call: &Call,
    with_policy: Option<(DisclosurePolicy, &M)>,
    mut response: Encoded<M::Response>,
) -> Result<Encoded<M::Response>, Failure> {
    // Accounts that the module `get` has encoded are already redacted, so only the rest of the
    // response needs it.
    M::redact(
        &mut response.rest,
        HoldRedactor::of(&calls.shard, &call.caller, call.realm.as_ref()),
    );
    let Some((policy, message)) = with_policy else {
        return Ok(response);
    };
    let response = response.decoded();
    policy.charge(calls, call, M::METHOD, &message.disclosed_accounts(&response))?;
    Ok(response.into())
}
