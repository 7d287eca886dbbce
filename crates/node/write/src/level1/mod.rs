//! The write path at feature level 1, that is until an upgrade from 0.1.0 is final. That release
//! cannot read the entries of the sequencer, so each request becomes an entry of its own:
//!
//! ```text
//! latches ► view ► accounts::evaluate ► encode ► propose, pinned to the term ► applied ► answer
//!    ▲                                                                │
//!    └────────────── a guard failed: look again, a few times ◄────────┘
//! ```
//!
//! - The guards of an entry are the rows that were read. If one of them has changed by the time the
//!   entry is applied, the entry has no effect.
//! - The `latches` are held until the proposal is applied or the term ends.
//! - The items of an import are sent one by one, and `import_order` keeps those of one account in
//!   order.
//!
//! A release that requires a finalized upgrade can delete this folder and
//! `node/streams/src/import/level1.rs`.

pub mod import_order;
pub(super) mod latches;

use std::sync::Arc;

use futures::{FutureExt, StreamExt, stream};
use holdfast_accounts::{self as accounts, Plan, Request};
use holdfast_consensus::{Committed, ProposeError};
use holdfast_machine::Mutation;
use holdfast_markers::{reached, unlucky};
use holdfast_metrics::handle;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::LATCH_WAIT_SECONDS;
use holdfast_node_base::stages::{self, Stage, Timeline};
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::schema::{RowView, encode_plan};
use holdfast_wire::status::{OutcomeView, Problem};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument;

use super::evaluation::{
    EVALUATION_ATTEMPTS_MAX, NoPlanReason, answer_from_applied_plan, contention_error, count_evaluation,
    evaluate_on_rows, evaluation_stamp, outcome_label, require_disk_space_for, require_rights,
};
use super::proposal::{ProposalOutcome, leader_term, proposal_outcome, propose};
use super::wait_for_answer;
use crate::Writer;
use crate::jobs::{Answer, Done, ProposalState};
use crate::level1::latches::LatchGuard;

/// How many requests of one batch run concurrently. They share one permit, so they must not use
/// much more memory than a single request.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// Executes each request separately, and returns the answers in the same order.
pub(super) async fn run_all(
    writer: &Arc<Writer>,
    requests: Vec<Request>,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
) -> Vec<Answer> {
    let requests = requests.into_iter();
    let answers: Vec<_> = requests
        .map(|request| run(writer, request, deadline, permit.clone()).boxed())
        .collect();
    stream::iter(answers)
        .buffered(CONCURRENT_REQUESTS_MAX)
        .collect()
        .await
}

async fn run(
    writer: &Arc<Writer>,
    request: Request,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
) -> Answer {
    let progress = Arc::new(ProposalState::default());
    let (sender, answer) = oneshot::channel();
    let work = {
        let (writer, progress) = (writer.clone(), progress.clone());
        async move {
            let result = run_with_retries(&writer, &request, deadline, &progress).await;
            // The caller may have disconnected.
            drop(sender.send(result));
            drop(permit);
        }
    };
    // Boxed, because the runtime would otherwise move this large future more than once.
    let work = Timeline::current().scope(Box::pin(work));
    writer.node.tasks.spawn(work.in_current_span());
    wait_for_answer(answer, &progress, deadline).await?
}

async fn run_with_retries(
    writer: &Writer,
    request: &Request,
    deadline: Deadline,
    progress: &ProposalState,
) -> Result<Done, Failure> {
    // Whether a quorum has confirmed this leader since the call began. A deposed leader may lack
    // this request's idempotency record, or later changes of its account.
    let mut confirmed = false;
    let mut attempt = 0;
    while attempt < EVALUATION_ATTEMPTS_MAX {
        let latches = take_latches(writer, request, deadline).await?;
        let term = leader_term(&writer.shard)?;
        let EvaluatedRequest {
            rows,
            index,
            evaluation,
        } = evaluate(&writer.shard, request)?;
        let plan = match evaluation {
            Ok(plan) => plan,
            _ if !confirmed => {
                reached!("write.answer-confirmed");
                drop(latches);
                confirm_leadership(&writer.shard, deadline).await?;
                confirmed = true;
                continue;
            }
            Err(no_plan) => {
                if attempt > 0 && matches!(no_plan, NoPlanReason::Replayed(_)) {
                    reached!("write.twin-won");
                }
                let (outcome, answer) = no_plan.into_label_and_answer(&writer.shard, request)?;
                count_evaluation(outcome);
                return answer.map(|done| Done { index, ..done });
            }
        };
        let realm = realms::by_number(&writer.shard, &writer.shard.group.view(), request.realm)?;
        require_rights(&writer.shard, request, &realm.value, &plan.rights)?;
        attempt += 1;
        // Disk space is checked only after the evaluation, because a retry must get its recorded
        // outcome even if the disk is full.
        require_disk_space_for(&writer.node, request)?;
        let mutation =
            encode_plan(&rows, &plan).map_err(|error| writer.shard.stop_on_unreadable_row(&error))?;
        if !progress.propose() {
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        match proposal_outcome(propose_holding_latches(writer, mutation, term, latches).await)? {
            ProposalOutcome::Applied { index } => {
                let answer = answer_from_applied_plan(plan, request, index);
                count_evaluation(outcome_label(&answer));
                return answer;
            }
            ProposalOutcome::Conflict => {
                reached!("write.evaluated-again");
                count_evaluation("guard_failed");
                progress.mark_waiting();
                // The proposal was committed, so a quorum follows this leader.
                confirmed = true;
            }
        }
    }
    Err(contention_error())
}

/// Takes the latches of all keys that the request is known to touch.
async fn take_latches(writer: &Writer, request: &Request, deadline: Deadline) -> Result<LatchGuard, Failure> {
    stages::enter(Stage::Latch);
    let began = Instant::now();
    let realm = realms::by_number(&writer.shard, &writer.shard.group.view(), request.realm)?;
    // The simulation skips latches at random, to test that the entries' guards (preconditions on
    // rows) alone ensure correctness.
    let keys = if unlucky!("write.latches-skipped") {
        Vec::new()
    } else {
        accounts::latch_keys(request, &realm.value.config)
    };
    let keys = keys.into_iter().map(|key| (request.realm, key));
    let latches = tokio::time::timeout(deadline.remaining(), writer.latches.acquire(keys)).await;
    handle!(histogram LATCH_WAIT_SECONDS).record(began.elapsed().as_secs_f64());
    latches.map_err(|_| Problem::deadline(OutcomeView::NotApplied).into())
}

async fn confirm_leadership(shard: &Shard, deadline: Deadline) -> Result<(), Failure> {
    stages::enter(Stage::Confirm);
    match shard.group.read_barrier(deadline.at()).await {
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::no_leader(error)),
    }
}

/// A request, evaluated on the state at one log index.
struct EvaluatedRequest {
    rows: RowView,
    index: u64,
    evaluation: Result<Plan, NoPlanReason>,
}

/// Evaluates the request on the current applied state.
fn evaluate(shard: &Shard, request: &Request) -> Result<EvaluatedRequest, Failure> {
    stages::enter(Stage::Evaluate);
    let state = shard.group.state();
    let unreadable = |error| shard.stop_on_unreadable_row(&error);
    let (view, index) = shard.group.view_at().map_err(unreadable)?;
    let realm = realms::by_number(shard, &view, request.realm)?;
    let (wall, doubt) = shard.time_estimate(state.stamp, shard.unconfirmed_ms(&*view)?);
    let rows = RowView::new(view, realm)
        .for_write_evaluation(&state, doubt.unconfirmed_ms)
        .with_has_had_accounts_flag(shard.realms.has_had_accounts_flag(request.realm));
    let log_clock = evaluation_stamp(state.stamp, wall).millis();
    let evaluation = evaluate_on_rows(&rows, wall, log_clock, doubt, request).map_err(unreadable)?;
    Ok(EvaluatedRequest {
        rows,
        index,
        evaluation,
    })
}

/// Proposes a mutation and waits for its outcome. The latches are released when the mutation is
/// applied or the term is over.
async fn propose_holding_latches(
    writer: &Writer,
    mutation: Mutation,
    term: u64,
    latches: LatchGuard,
) -> Result<Committed, ProposeError> {
    let mut proposal = std::pin::pin!(propose(writer, mutation, term));
    let mut leadership = writer.shard.group.leadership();
    let mut latches = Some(latches);
    loop {
        tokio::select! {
            biased;
            result = &mut proposal => return result,
            _ = leadership.wait_for(|now| now.term != term), if latches.is_some() => {
                reached!("write.latches-let-go-with-the-term");
                latches = None;
            }
        }
    }
}
