//! The handlers of the methods whose request is [`OnLeader`], a [`Read`] or a [`PointRead`].

use std::sync::Arc;

use holdfast_api::encoded::Encoded;
use holdfast_api::methods::Rpc;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::shown::{Oversight, Shows};
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::{self, OnLeader};
use holdfast_node_shard::holds::Sight;
use holdfast_types::Rejection;
use tonic::Request;

use super::Service;
use super::frame::{Answer, Frame};
use crate::leader_reads::{self, Read};
use crate::point_reads::{self, PointRead, Ready};

/// Declares handlers in the `impl` of a service: `read list_items(ListItemsRequest);`, the same
/// with `point_read`, or `mutate put_item(PutItemRequest), check;` with the function that checks
/// the request's form.
///
/// They have the signature that `async_trait` gives. They are not `async`, because the compiler
/// would prove for each one again that the whole node is `Sync`.
macro_rules! handlers {
    ($($way:ident $name:ident($request:ident) $(, $check:expr)?;)*) => {$(
        fn $name<'s: 'a, 'a>(
            &'s self,
            request: tonic::Request<v1::$request>,
        ) -> super::frame::Answer<'a, <v1::$request as holdfast_node_calls::forwardable::Forwardable>::Response> {
            self.$way(request $(, $check)?)
        }
    )*};
}
pub(super) use handlers;

impl Service {
    /// Runs a call that changes something: has the leader carry it out.
    pub(super) fn mutate<Layer, M: OnLeader<Layer> + Shows + Rpc, Checked: 'static>(
        &self,
        request: Request<M>,
        check: fn(M) -> Result<Checked, Rejection>,
    ) -> Answer<'_, M::Response> {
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
    pub(super) fn read<M: Read + Shows + Rpc>(&self, request: Request<M>) -> Answer<'_, M::Response> {
        self.read_as(request, Encoded::decoded)
    }

    /// Like [`Service::read`], for a handler that can send encoded accounts.
    pub(super) fn read_as<M: Read + Shows + Rpc, T: Send + 'static>(
        &self,
        request: Request<M>,
        form: fn(Encoded<M::Response>) -> T,
    ) -> Answer<'_, T> {
        self.call(request, move |message: M, call, permit| async move {
            let _permit = permit;
            let oversight = Oversight::of(&self.calls, &call, message.reach())?;
            let overseen = oversight.map(|oversight| (oversight, Box::new(message.clone())));
            let response = leader_reads::answer(&self.calls, message, &call).await?;
            let overseen = overseen
                .as_ref()
                .map(|(oversight, message)| (*oversight, &**message));
            shown_under::<M>(&self.calls, &call, overseen, response).map(form)
        })
    }

    /// Runs a point read that has come alone, as a batch of one.
    pub(super) fn point_read<M: PointRead>(&self, request: Request<M>) -> Answer<'_, M::Response> {
        self.point_read_as(request, Encoded::decoded)
    }

    /// Like [`Service::point_read`], for a handler that can send encoded accounts.
    pub(super) fn point_read_as<M: PointRead, T: Send + 'static>(
        &self,
        request: Request<M>,
        form: fn(Encoded<M::Response>) -> T,
    ) -> Answer<'_, T> {
        Box::pin(async move {
            let (metadata, extensions, message) = request.into_parts();
            let head = Request::from_parts(metadata, extensions, ());
            let (mut call, way) = self.identify(M::METHOD, head).await?;
            call.realm = message.realm();
            let (traces, mut only) = (vec![call.trace.clone()], None);
            let frame = Frame::begin(&self.calls, M::METHOD, call, way, traces);
            point_reads::answer_all(frame, &[message], &mut |_, answer| only.replace(answer).is_some()).await;
            Ok(only
                .expect("each call gets an answer")?
                .map(|ready| form(ready.into_response())))
        })
    }
}

/// What the caller of a read may see of its response. Counts and records the accounts in it.
pub(super) fn shown<M: Shows + Rpc>(
    calls: &Calls,
    call: &Call,
    message: &M,
    response: Ready<M::Response>,
) -> Result<Ready<M::Response>, Failure> {
    let oversight = Oversight::of(calls, call, message.reach())?;
    if oversight.is_none() && matches!(response, Ready::Bytes(_)) {
        return Ok(response);
    }
    shown_under(
        calls,
        call,
        oversight.zip(Some(message)),
        response.into_response(),
    )
    .map(Ready::from)
}

fn shown_under<M: Shows + Rpc>(
    calls: &Calls,
    call: &Call,
    overseen: Option<(Oversight, &M)>,
    mut response: Encoded<M::Response>,
) -> Result<Encoded<M::Response>, Failure> {
    // `get` has done this for the accounts that it has encoded.
    M::limit(
        &mut response.rest,
        Sight::of(&calls.shard, &call.caller, call.realm.as_ref()),
    );
    let Some((oversight, message)) = overseen else {
        return Ok(response);
    };
    let response = response.decoded();
    oversight.read(calls, call, M::METHOD, &message.shown(&response))?;
    Ok(response.into())
}
