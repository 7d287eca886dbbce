//! ConfirmTime: an operator confirms that the nodes' clocks are correct.

use std::sync::Arc;

use holdfast_backup::time_text;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::steady_time::FOLLOWED_CLOCK_STEP_MS_MAX;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_duties::log_clock;
use holdfast_node_shard::reads::read_barrier;
use holdfast_node_shard::write::proposal;
use holdfast_types::{FieldViolation, Rejection, Stamp};
use holdfast_wire::convert::{members, time};
use holdfast_wire::v1;

use super::Service;

impl ExecuteOnLeader<Service> for v1::ConfirmTimeRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::ConfirmTimeResponse, Failure> {
        let (shard, (known, actor)) = (&calls.shard, members::confirm_time(self)?);
        proposal::leader_term_even_after_outage(shard)?;
        read_barrier(shard, call.deadline).await?;
        let now = shard.node.clock.now();
        if now.0.abs_diff(known.0) > FOLLOWED_CLOCK_STEP_MS_MAX || now > Stamp::TIME_MAX {
            let why = format!(
                "is {}, but the leader's clock shows {}; correct the clock that is wrong",
                time_text(known),
                time_text(now)
            );
            return Err(Rejection::Invalid(vec![FieldViolation::new("time", why)]).into());
        }
        let done = Box::pin(log_clock::confirm_wall_clocks(&calls.writer)).await?;
        tracing::info!(
            actor = actor.actor,
            reason = actor.reason,
            "an operator has confirmed the time"
        );
        let floor = shard.group.state().request_floor;
        Ok(v1::ConfirmTimeResponse {
            confirmed: Some(time::duration_ms(done.leap_ms)),
            set_back: Some(time::duration_ms(done.set_back_ms)),
            oldest_birth_time: (floor > now).then(|| time::timestamp(floor)),
        })
    }
}
