//! FinalizeUpgrade, after which an upgrade cannot be rolled back.

use std::sync::Arc;

use crate::Calls;
use crate::call::Call;
use crate::router::ExecuteOnLeader;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::feature_level;
use holdfast_wire::convert::members;
use holdfast_wire::v1;

use crate::members::Members;

impl ExecuteOnLeader<Members> for v1::FinalizeUpgradeRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::FinalizeUpgradeResponse, Failure> {
        let actor = members::finalize_upgrade(self)?;
        let feature_level = feature_level::finalize(&calls.writer, call.deadline).await?;
        tracing::info!(
            feature_level,
            actor = actor.actor,
            reason = actor.reason,
            "the upgrade is final"
        );
        Ok(v1::FinalizeUpgradeResponse { feature_level })
    }
}
