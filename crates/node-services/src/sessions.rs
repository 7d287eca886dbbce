//! EndSessions and EndRealmSessions. Each writes one row, however many sessions there are.

use std::sync::Arc;

use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::carry_out;
use holdfast_node_calls::router::OnLeader;
use holdfast_node_shard::realms;
use holdfast_node_write::change::{Basis, Decision};
use holdfast_storage::schema;
use holdfast_types::Feature;
use holdfast_wire::convert::{lifecycle, realm_life};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use super::Service;

impl OnLeader<Service> for v1::EndSessionsRequest {
    fn feature(&self) -> Option<Feature> {
        Some(Feature::Sessions)
    }

    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (_, done) = carry_out(calls, lifecycle::end_sessions(self)?, call, permit).await?;
        Ok(v1::EndSessionsResponse {
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

impl OnLeader<Service> for v1::EndRealmSessionsRequest {
    fn feature(&self) -> Option<Feature> {
        Some(Feature::Sessions)
    }

    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (request, basis) = (
            realm_life::end_realm_sessions(self)?,
            Basis::Acknowledged(call.deadline),
        );
        let changed = calls.writer.change("the realm's sessions", basis, |view| {
            let realm = realms::by_name(&calls.shard, view, &request.realm)?;
            let mutation = schema::realm::end_sessions(&realm).map_err(|error| {
                let why = format!("the operating system provides no random numbers: {error}");
                Failure::new(Reason::Internal, why)
            })?;
            Ok(Decision::write(mutation, realm.value.number).needing(Feature::Sessions, call.deadline))
        });
        let (changed, actor) = (changed.await?, &request.actor);
        tracing::info!(realm = %request.realm, actor = actor.actor, reason = actor.reason, "all sessions were ended");
        Ok(v1::EndRealmSessionsResponse {
            consistency_token: calls.shard.token(changed.value, changed.index),
        })
    }
}
