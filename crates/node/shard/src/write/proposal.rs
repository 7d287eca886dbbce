//! Proposes log entries on the leader, and interprets their outcomes.

use std::time::Duration;

use crate::Shard;
use futures::future::BoxFuture;
use holdfast_consensus::{Committed, EncodedCommand, ProposeError};
use holdfast_machine::{Body, Command, Mutation, Reply};
use holdfast_markers::reached;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::{self, Stage};
use holdfast_storage::command;
use holdfast_storage::reading::{Reading, RowExpectation};
use holdfast_types::{Rejection, Stamp};
use holdfast_wire::status::{Problem, Reason};
use tokio::sync::oneshot;

use crate::write::jobs::RawMutation;
use crate::write::{Writer, preparation};

/// How long to wait for a proposal. Only a leader that is partitioned without noticing takes this
/// long.
pub(crate) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The term in which this node may evaluate and propose. Fails if it does not lead, its clock is
/// not trusted, or the cluster is below the floor.
pub fn leader_term(shard: &Shard) -> Result<u64, Failure> {
    let term = leader_term_even_after_outage(shard)?;
    if shard.time().is_after_outage() {
        let why = "the leader is about to move the cluster's time past an outage";
        return Err(Failure::new(Reason::ClockSkew, why));
    }
    Ok(term)
}

/// Like [`leader_term`], but also succeeds right after an outage, while the cluster's time is
/// unknown. Used to propose the entries that correct the log clock.
pub fn leader_term_even_after_outage(shard: &Shard) -> Result<u64, Failure> {
    let term = ready_term(shard)?;
    shard.require_floor_now()?;
    require_trusted_clock(shard)?;
    Ok(term)
}

/// The term in which this node leads, once it has applied the entries of all earlier leaders.
pub fn ready_term(shard: &Shard) -> Result<u64, Failure> {
    let leadership = shard.leadership();
    match leadership.is_me && leadership.ready {
        true => Ok(leadership.term),
        false => Err(shard.not_leader()),
    }
}

/// Fails if this node may not timestamp log entries.
pub fn require_trusted_clock(shard: &Shard) -> Result<(), Failure> {
    if let Some(fault) = shard.clock_fault() {
        reached!("clock.refused-to-stamp");
        return Err(Failure::new(
            Reason::ClockSkew,
            format!("the leader takes no writes, because {fault}"),
        ));
    }
    Ok(())
}

/// Proposes a mutation in this term, and waits for its outcome.
pub(super) fn propose(
    writer: &Writer,
    mutation: Mutation,
    term: u64,
) -> BoxFuture<'_, Result<Committed, ProposeError>> {
    Box::pin(async move {
        stages::enter(Stage::Commit);
        let (answer, outcome) = oneshot::channel();
        let rows = RawMutation {
            mutation,
            guards: Reading::new(RowExpectation::Absent),
            term,
            answer,
        };
        preparation::prefetch_and_enqueue(writer, Box::new(rows)).await;
        let why = "this node is stopping".into();
        outcome.await.unwrap_or(Err(ProposeError::Unknown { why }))
    })
}

/// Proposes a separate log entry in this term, bypassing the sequencer, and waits for its outcome.
pub async fn propose_entry(
    shard: &Shard,
    body: Body,
    term: u64,
    deadline: Deadline,
) -> Result<Committed, ProposeError> {
    let log = shard.group.state().stamp;
    let time = log.era().at(shard.steady_time_at(log).time);
    propose_at(shard, body, time, term, deadline).await
}

/// Like [`propose_entry`], with the time and the era of this stamp.
pub async fn propose_at(
    shard: &Shard,
    body: Body,
    time: Stamp,
    term: u64,
    deadline: Deadline,
) -> Result<Committed, ProposeError> {
    let command = Command {
        epoch: shard.group.state().epoch,
        wall: time.millis(),
        era: time.era(),
        body,
    };
    let encoded = EncodedCommand(command::encode(&command));
    shard.group.propose(encoded, term, deadline.at()).await
}

/// The definite outcome of a proposal.
pub enum ProposalOutcome {
    /// The proposal took effect at this index.
    Applied {
        /// The log index.
        index: u64,
    },
    /// The proposal had no effect, because another change came first. The request must be evaluated
    /// again.
    Conflict,
}

/// The definite outcome of a proposal, or the failure for the caller.
pub fn proposal_outcome(result: Result<Committed, ProposeError>) -> Result<ProposalOutcome, Failure> {
    match result {
        Ok(Committed {
            index,
            reply: Reply::Applied { .. },
        }) => Ok(ProposalOutcome::Applied { index }),
        Ok(Committed {
            reply: Reply::GuardFailed { .. } | Reply::WrongEpoch { .. },
            ..
        }) => Ok(ProposalOutcome::Conflict),
        Ok(Committed {
            reply: Reply::RequestExpired { floor },
            ..
        }) => {
            reached!("write.request-expired-at-apply");
            Err(Rejection::RequestIdExpired { oldest: floor }.into())
        }
        Err(ProposeError::NotAppended { .. }) => Err(Failure::new(
            Reason::NotLeader,
            "this node lost leadership before it could propose",
        )),
        Err(ProposeError::Unknown { why }) => {
            tracing::debug!(why, "the outcome of a proposal is unknown");
            Err(Problem::outcome_unknown().into())
        }
    }
}
