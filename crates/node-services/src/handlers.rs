//! The handlers of the methods whose request is [`OnLeader`] or a [`Read`].

use std::sync::Arc;

use holdfast_api::encoded::Encoded;
use holdfast_api::methods::Rpc;
use holdfast_node_calls::access::shown::{Oversight, Shows};
use holdfast_node_calls::router::{self, OnLeader};
use holdfast_types::Rejection;
use tonic::Request;

use super::Service;
use super::frame::Answer;
use crate::leader_reads::{self, Read};

/// Declares handlers in the `impl` of a service: `read get_item(GetItemRequest);`, or
/// `mutate put_item(PutItemRequest), check;` with the function that checks the request's form.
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
            let mut response = leader_reads::answer(&self.calls, message, &call).await?;
            // `get` has done this for the accounts that it has encoded.
            M::limit(&mut response.rest, self.sight(&call));
            let Some((oversight, message)) = overseen else {
                return Ok(form(response));
            };
            let response = response.decoded();
            oversight.read(&self.calls, &call, M::METHOD, &message.shown(&response))?;
            Ok(form(response.into()))
        })
    }
}
