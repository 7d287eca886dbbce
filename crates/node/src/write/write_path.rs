//! The write path: how the leader carries out a request and acknowledges it.
//!
//! Requests go to the [`sequencer`](crate::write::sequencer), which turns many of them into one log entry.
//! The first release cannot read such entries. So after an upgrade from it, each request becomes an
//! entry of its own until the upgrade is final ([`crate::write::feature_level`]):
//!
//! ```text
//! latches ► view ► accounts::evaluate ► encode ► propose, pinned to the term ► applied ► answer
//!    ▲                                                                │
//!    └────────────── a guard failed: look again, a few times ◄────────┘
//! ```
//!
//! - Evaluation begins only while this node leads and has passed a read barrier of its own term
//!   ([`Leadership::ready`](holdfast_consensus::Leadership)). The proposal is pinned to that term.
//! - The guards of an entry are the rows that were read. If one of them has changed by the time the
//!   entry is applied, the entry has no effect.
//! - The latches are held until the proposal is applied or the term ends.
//!
//! On both paths:
//!
//! - Each attempt first reads the request's record (in `accounts::evaluate`). So if an earlier
//!   attempt took effect and its outcome was lost, the request is not carried out again.
//! - An answer that changes nothing (a recorded outcome or a rejection) is a read: a quorum has to
//!   confirm that this node still leads.
//! - A caller that stops waiting is told whether a proposal had been made by then. The work
//!   continues.

use std::sync::Arc;
use std::time::Duration;

use holdfast_accounts::{
    self as accounts, EvaluateError, Evaluation, Operation, Outcome, Plan, Request, Right,
};
use holdfast_consensus::{Committed, EncodedCommand, ProposeError};
use holdfast_machine::{Body, Command, Mutation, Reply};
use holdfast_markers::{reached, unlucky};
use holdfast_metrics::handle;
use holdfast_storage::command;
use holdfast_storage::schema::{RowView, encode_plan};
use holdfast_types::{Millis, Rejection, Role};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument;

use crate::base::admission::Permit;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::base::metric_definitions::{EVALUATIONS_TOTAL, LATCH_WAIT_SECONDS};
use crate::base::stages::{self, Stage, Timeline};
use crate::calls::access;
use crate::calls::call::Call;
use crate::core::Core;
use crate::shard::realms;
pub(crate) use crate::write::jobs::Done;
use crate::write::jobs::{Answer, Job, Progress};
use crate::write::level1::latches::LatchGuard;
use crate::write::queue::Waiting;

/// How many times a request is evaluated before it fails because of contention.
pub(crate) const ATTEMPTS: u32 = 6;
/// How long to wait for a proposal. Only a leader that is cut off without noticing takes this long.
pub(crate) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Carries out a request on this node, which must lead. `permit` is held until the work has ended,
/// even if the caller stops waiting.
pub(crate) async fn run(
    core: &Arc<Core>,
    request: Request,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<Done, Failure> {
    if core.uses_sequencer() {
        let mut answers = run_together(core, vec![request], call, permit).await?;
        return answers.pop().expect("each request has an answer");
    }
    let progress = Arc::new(Progress::default());
    let (sender, answer) = oneshot::channel();
    let work = {
        let (core, progress, deadline) = (core.clone(), progress.clone(), call.deadline);
        async move {
            let result = attempts(&core, &request, deadline, &progress).await;
            // The caller may have left.
            drop(sender.send(result));
            drop(permit);
        }
    };
    // Boxed, because the runtime would otherwise move this large future more than once.
    let work = Timeline::current().follow(Box::pin(work));
    core.tasks.spawn(work.in_current_span());
    answered(answer, &progress, call.deadline).await?
}

/// Has the sequencer carry out requests, in this order and in one log entry. Returns an answer to
/// each. If the records are so large that the entry has no room for all of them, the last requests
/// have no effect and fail with [`Reason::OutcomeUnknown`]. This node must lead, and the cluster
/// must [use the sequencer](Core::uses_sequencer).
pub(crate) async fn run_together(
    core: &Arc<Core>,
    requests: Vec<Request>,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<Vec<Answer>, Failure> {
    let progress = Arc::new(Progress::default());
    let (sender, answers) = oneshot::channel();
    stages::enter(Stage::Latch);
    core.queue.push(Waiting::Job(Box::new(Job {
        requests,
        deadline: call.deadline,
        progress: progress.clone(),
        timeline: Timeline::current(),
        attempts: 0,
        answers: sender,
        _permit: permit,
        _running: core.tasks.enter(),
    })));
    answered(answers, &progress, call.deadline).await
}

/// Waits until the work is done, but not beyond the deadline. In that case, the failure says
/// whether a proposal had been made by then.
async fn answered<T>(
    answer: oneshot::Receiver<T>,
    progress: &Progress,
    deadline: Deadline,
) -> Result<T, Failure> {
    let without_effect = match tokio::time::timeout(deadline.left(), answer).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(_)) => Failure::new(Reason::NodeNotServing, "this node is stopping; use another node"),
        Err(_) => Problem::deadline(OutcomeView::NotApplied).into(),
    };
    Err(match progress.abandon() {
        OutcomeView::NotApplied => without_effect,
        // Most likely the proposal is waiting for a quorum.
        OutcomeView::Unknown => Problem::outcome_unknown().into(),
    })
}

async fn attempts(
    core: &Core,
    request: &Request,
    deadline: Deadline,
    progress: &Progress,
) -> Result<Done, Failure> {
    // Whether a quorum has followed this leader since the call began. A leader that was deposed
    // without noticing may lack the record of this request, or later changes of its account.
    let mut confirmed = false;
    let mut attempt = 0;
    while attempt < ATTEMPTS {
        let latches = latch(core, request, deadline).await?;
        let term = leading(core)?;
        let Evaluated { rows, evaluation } = evaluate(core, request)?;
        let plan = match evaluation {
            Ok(Evaluation::Propose(plan)) => *plan,
            _ if !confirmed => {
                reached!("write.answer-confirmed");
                drop(latches);
                confirm_leadership(core, deadline).await?;
                confirmed = true;
                continue;
            }
            Ok(Evaluation::Replay(record)) => {
                if attempt > 0 {
                    reached!("write.twin-won");
                }
                count("replayed");
                return replayed(core, &rows, request, record);
            }
            Err(rejection) => {
                count("rejected");
                return Err(rejected(core, request, &rejection));
            }
        };
        attempt += 1;
        // Checked only now, because the outcome of an earlier call must be returned even if the
        // disk is full.
        room_for(core, request)?;
        let mutation = encode_plan(&rows, &plan).map_err(|error| core.stop_on_unreadable_row(&error))?;
        if !progress.propose() {
            return Err(Problem::deadline(OutcomeView::NotApplied).into());
        }
        match proposal_outcome(propose(core, mutation, term, latches).await)? {
            ProposalOutcome::Applied { index } => {
                let answer = applied(plan, request, index);
                count(outcome(&answer));
                return answer;
            }
            ProposalOutcome::LookAgain => {
                reached!("write.evaluated-again");
                count("guard_failed");
                progress.undo();
                // The proposal was committed, so a quorum follows this leader.
                confirmed = true;
            }
        }
    }
    Err(contended())
}

/// The failure of a request that was evaluated too often.
pub(crate) fn contended() -> Failure {
    count("contended");
    Failure::new(
        Reason::Contention,
        "other requests kept changing the same records; this request had no effect",
    )
}

/// Refuses a request that adds data while the disks are nearly full.
pub(crate) fn room_for(core: &Core, request: &Request) -> Result<(), Failure> {
    match request.operation {
        Operation::Create(_) | Operation::Import { .. } | Operation::Restore { .. } => core.room_to_grow(),
        _ => Ok(()),
    }
}

pub(crate) fn count(outcome: &'static str) {
    metrics::counter!(EVALUATIONS_TOTAL, "outcome" => outcome).increment(1);
}

/// Takes the latches of all keys that the request is known to touch.
async fn latch(core: &Core, request: &Request, deadline: Deadline) -> Result<LatchGuard, Failure> {
    stages::enter(Stage::Latch);
    let began = Instant::now();
    let realm = realms::by_number(core, &core.group.view(), request.realm)?;
    // The simulation skips latches now and then, because correctness must depend on guards only.
    let keys = if unlucky!("write.latches-skipped") {
        Vec::new()
    } else {
        accounts::latch_keys(request, &realm.value.config)
    };
    let keys = keys.into_iter().map(|key| (request.realm, key));
    let latches = tokio::time::timeout(deadline.left(), core.latches.acquire(keys)).await;
    handle!(histogram LATCH_WAIT_SECONDS).record(began.elapsed().as_secs_f64());
    latches.map_err(|_| Problem::deadline(OutcomeView::NotApplied).into())
}

/// The term in which this node may evaluate and propose.
pub(crate) fn leading(core: &Core) -> Result<u64, Failure> {
    let leadership = core.leadership();
    if !leadership.is_me || !leadership.ready {
        return Err(core.not_leader());
    }
    let log_clock = core.group.state().stamp.millis();
    if !core.clock_guard.may_stamp(core.clock.now(), log_clock) {
        reached!("clock.refused-to-stamp");
        return Err(Failure::new(
            Reason::ClockSkew,
            "the leader's clock differs too much from its peers' clocks, or has not been compared with them yet",
        ));
    }
    Ok(leadership.term)
}

async fn confirm_leadership(core: &Core, deadline: Deadline) -> Result<(), Failure> {
    stages::enter(Stage::Confirm);
    match core.group.read_barrier(deadline.at()).await {
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::no_leader(error)),
    }
}

/// A request, evaluated on the state at one log index.
struct Evaluated {
    rows: RowView,
    evaluation: Result<Evaluation, Rejection>,
}

/// Evaluates the request on the current applied state.
fn evaluate(core: &Core, request: &Request) -> Result<Evaluated, Failure> {
    stages::enter(Stage::Evaluate);
    let state = core.group.state();
    let view = core.group.view();
    let realm = realms::by_number(core, &view, request.realm)?;
    let rows = RowView::new(view, realm)
        .for_a_plan(&state)
        .sharing(core.realms.inhabited(request.realm));
    let evaluation = evaluate_on(core, &rows, core.wall(), state.stamp.millis(), request)?;
    Ok(Evaluated { rows, evaluation })
}

/// Evaluates the request on these rows, at this time. Fails if its caller lacks the rights for what
/// it would do.
pub(crate) fn evaluate_on(
    core: &Core,
    rows: &RowView,
    wall: Millis,
    log_clock: Millis,
    request: &Request,
) -> Result<Result<Evaluation, Rejection>, Failure> {
    let context = accounts::Context {
        realm: rows.realm(),
        now: wall.max(log_clock),
        log_clock,
    };
    match accounts::evaluate(rows, &context, request) {
        Ok(evaluation) => {
            if let Evaluation::Propose(plan) = &evaluation {
                allow(core, request, plan)?;
            }
            Ok(Ok(evaluation))
        }
        Err(EvaluateError::Rejected(rejection)) => Ok(Err(rejection)),
        Err(EvaluateError::View(error)) => Err(core.stop_on_unreadable_row(&error)),
        Err(EvaluateError::Inconsistent(what)) => {
            let trace_id = &request.actor.trace_id;
            tracing::error!(what, trace_id, "stored rows contradict each other");
            Err(Failure::new(
                Reason::Internal,
                "stored rows contradict each other; see the node's log",
            ))
        }
    }
}

/// Refuses a plan whose effects need a role that its caller lacks. Every change of an account
/// passes here, so no method is a detour around the role of another.
fn allow(core: &Core, request: &Request, plan: &Plan) -> Result<(), Failure> {
    plan.rights.iter().try_for_each(|right| {
        let roles: &[Role] = match right {
            Right::LetIn => &[Role::Login],
            Right::Hold => &[],
        };
        access::require(core, &request.caller, roles)
    })
}

/// The failure for a rejected request. If the request id is expired or from the future, the failure
/// includes the creation time in the id and this node's time. With these, the caller can find out
/// whether the clock of its machine is wrong.
pub(crate) fn rejected(core: &Core, request: &Request, rejection: &Rejection) -> Failure {
    let problem = Problem::rejected(rejection);
    match (rejection, request.request_id) {
        (Rejection::RequestIdExpired { .. } | Rejection::RequestIdFromFuture { .. }, Some(id)) => problem
            .fact("birth_ms", id.birth().0)
            .fact("now_ms", core.wall().0)
            .into(),
        _ => problem.into(),
    }
}

/// Proposes a mutation and waits for its outcome. The latches are released when the mutation is
/// applied or the term is over.
pub(crate) async fn propose<L>(
    core: &Core,
    mutation: Mutation,
    term: u64,
    latches: L,
) -> Result<Committed, ProposeError> {
    stages::enter(Stage::Commit);
    let mut proposal = std::pin::pin!(async {
        if core.uses_sequencer() {
            return core.queue.propose(mutation, term).await;
        }
        let command = Command {
            epoch: core.group.state().epoch,
            wall: core.wall(),
            body: Body::Mutate(mutation),
        };
        let encoded = EncodedCommand(command::encode(&command));
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        core.group.propose(encoded, term, deadline).await
    });
    let mut leadership = core.group.leadership();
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

/// The definite outcome of a proposal.
pub(crate) enum ProposalOutcome {
    /// The proposal took effect at this index.
    Applied {
        /// The log index.
        index: u64,
    },
    /// The proposal had no effect, because another change came first. The request must be evaluated
    /// again.
    LookAgain,
}

/// The definite outcome of a proposal, or the failure for the caller.
pub(crate) fn proposal_outcome(result: Result<Committed, ProposeError>) -> Result<ProposalOutcome, Failure> {
    match result {
        Ok(Committed {
            index,
            reply: Reply::Applied { .. },
        }) => Ok(ProposalOutcome::Applied { index }),
        Ok(Committed {
            reply: Reply::GuardFailed { .. } | Reply::WrongEpoch { .. },
            ..
        }) => Ok(ProposalOutcome::LookAgain),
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

/// The answer to a request whose plan is applied at `index`.
pub(crate) fn applied(plan: Plan, request: &Request, index: u64) -> Result<Done, Failure> {
    match (plan.outcome, plan.account_after) {
        (Outcome::Done { revision, action, .. }, Some(account)) => Ok(Done {
            account,
            revision,
            action,
            realm: request.realm,
            index,
        }),
        (Outcome::Refused { refusal, .. }, _) => Err(Problem::refused(&refusal, &request.operation).into()),
        (Outcome::Done { .. }, None) => Err(Failure::new(
            Reason::Internal,
            "an accepted change has no account; see the node's log",
        )),
    }
}

/// The outcome of an evaluation with this answer from [`applied`], for the metrics.
pub(crate) fn outcome(answer: &Answer) -> &'static str {
    match answer {
        Ok(_) => "applied",
        Err(_) => "refused",
    }
}

/// The answer to a request that an earlier call carried out.
pub(crate) fn replayed(
    core: &Core,
    rows: &RowView,
    request: &Request,
    record: accounts::RequestRecord,
) -> Result<Done, Failure> {
    let (account, revision, action) = match record.outcome {
        Outcome::Refused { refusal, .. } => {
            return Err(Problem::refused(&refusal, &request.operation).into());
        }
        Outcome::Done {
            account,
            revision,
            action,
        } => (account, revision, action),
    };
    let found =
        accounts::View::account(rows, &account).map_err(|error| core.stop_on_unreadable_row(&error))?;
    let Some(found) = found else {
        return Err(Failure::new(
            Reason::Internal,
            "a recorded change has no account; see the node's log",
        ));
    };
    // This view is `rows` or a later one, so its log index includes everything in `rows`.
    let (_, index) = core
        .group
        .view_at()
        .map_err(|error| core.stop_on_unreadable_row(&error))?;
    Ok(Done {
        account: found.value,
        revision,
        action,
        realm: request.realm,
        index,
    })
}
