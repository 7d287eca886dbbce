//! Evaluates a request on the leader, and builds its answer.

use std::collections::BTreeSet;

use crate::node::Node;
use crate::{Shard, collections, rules};
use holdfast_accounts::{
    self as accounts, EvaluateError, Evaluation, ItemStepResults, Outcome, Plan, Request, RequiredRight,
    View as _,
};
use holdfast_markers::planted;
use holdfast_node_base::clock::EXPIRY_GRACE_MS_MAX;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::EVALUATIONS_TOTAL;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::RowView;
use holdfast_types::{
    AccessRules, Account, ClockUncertainty, Millis, Realm, Rejection, Role, Stamp, approximate_duration_text,
};
use holdfast_wire::convert::time::timestamp;
use holdfast_wire::status::{Problem, Reason};

use crate::write::jobs::{Answer, Done};

/// How many times a request is evaluated before it fails because of contention.
pub(crate) const EVALUATION_ATTEMPTS_MAX: u32 = 6;

/// Why the evaluation of a request produced no planned writes.
pub(crate) enum NoPlanReason {
    /// An earlier call has executed the request, with this answer.
    Replayed(Box<Answer>),
    Rejected(Rejection),
    /// Stored rows contradict each other.
    Inconsistent(String),
}

/// The timestamp at which a request is evaluated. It is normally `last`, the newest timestamp in
/// the log. After an outage, `last` lags behind `wall`, so the timestamp is advanced. Otherwise the
/// request could use data that expired during the outage. The request's log entry gets a later
/// timestamp still, so the log clock catches up when the entry is applied.
pub(crate) fn evaluation_stamp(last: Stamp, wall: Millis) -> Stamp {
    let is_behind = last.millis().plus(EXPIRY_GRACE_MS_MAX) < wall;
    if is_behind && !planted!("expiry-by-stale-clock") {
        last.next(wall)
    } else {
        last
    }
}

/// Evaluates the request on these rows, at this time. This has no side effects.
pub(crate) fn evaluate_on_rows(
    rows: &RowView,
    wall: Millis,
    log_clock: Millis,
    doubt: ClockUncertainty,
    request: &Request,
) -> Result<Result<Plan, NoPlanReason>, EngineError> {
    let context = accounts::Context {
        realm: rows.realm(),
        now: wall.max(log_clock),
        log_clock,
        doubt,
    };
    Ok(match accounts::evaluate(rows, &context, request) {
        Ok(Evaluation::Propose(plan)) => Ok(*plan),
        Ok(Evaluation::Replay(record)) => Err(answer_for_retry(rows, request, record)?),
        Err(EvaluateError::Rejected(rejection)) => Err(NoPlanReason::Rejected(rejection)),
        Err(EvaluateError::Inconsistent(what)) => Err(NoPlanReason::Inconsistent(what)),
        Err(EvaluateError::View(error)) => return Err(error),
    })
}

impl NoPlanReason {
    /// The metric label and the answer for a request without a plan. Fails if the request could not
    /// be evaluated.
    pub(crate) fn into_label_and_answer(
        self,
        shard: &Shard,
        request: &Request,
    ) -> Result<(&'static str, Answer), Failure> {
        match self {
            NoPlanReason::Replayed(answer) => Ok(("replayed", *answer)),
            NoPlanReason::Rejected(Rejection::SessionsUntrimmed) => {
                Ok(("rejected", Err(Failure::Untrimmed(Box::new(request.clone())))))
            }
            NoPlanReason::Rejected(rejection) => {
                Ok(("rejected", Err(rejection_error(shard, request, &rejection))))
            }
            NoPlanReason::Inconsistent(what) => {
                let trace_id = &request.actor.trace_id;
                tracing::error!(what, trace_id, "stored rows contradict each other");
                Err(Failure::new(
                    Reason::Internal,
                    "stored rows contradict each other; see the node's log",
                ))
            }
        }
    }
}

/// Refuses planned writes that need a role that the caller lacks. Every change of an account is
/// checked here, so an effect needs the same role whichever method causes it.
pub(crate) fn require_rights(
    shard: &Shard,
    request: &Request,
    realm: &Realm,
    rights: &BTreeSet<RequiredRight>,
) -> Result<(), Failure> {
    let caller = &request.caller;
    // Check access again, because the realm's collection rules may have changed since the call was
    // admitted.
    if let Some(transaction) = request.operation.transaction() {
        collections::require_access_for_steps(shard, caller, realm, transaction)?;
    }
    rights.iter().try_for_each(|right| match right {
        RequiredRight::LetIn => rules::require(shard, caller, Some(&realm.id), &[Role::Login]),
        RequiredRight::Hold => rules::require(shard, caller, Some(&realm.id), &[]),
        RequiredRight::Exceed { what, limit, actual } => rules::require(shard, caller, Some(&realm.id), &[]).map_err(|_| {
            let why = format!("{what} would be {actual}, but the collection allows {limit}; only an operator can restore more");
            let problem = Problem::over_limit("name", why);
            problem.fact("what", what).fact("limit", limit).fact("actual", actual).into()
        }),
        RequiredRight::EmptyItems(name) => {
            collections::require(shard, caller, realm, name, collections::CollectionAccess::Write)
        }
        RequiredRight::MergeItems(name) => collections::require_merge_access(shard, caller, realm, name),
    })
}

/// Refuses a new write by a caller whose writes an operator has stopped. A retry of an executed
/// request does not get here, and so still gets its result. Internal requests have no request ID,
/// and are exempt.
pub(crate) fn refuse_if_caller_writes_stopped(rules: &AccessRules, request: &Request) -> Result<(), Problem> {
    let caller = request.caller.as_str();
    if !rules.stopped.contains_key(caller)
        || request.request_id.is_none()
        || planted!("stopped-caller-writes")
    {
        return Ok(());
    }
    let why = format!("an operator has stopped the writes of {caller:?}");
    Err(Problem::new(Reason::CallerStopped, why).fact("caller", caller))
}

/// Refuses a request that adds data while the disks are nearly full.
pub(crate) fn require_disk_space_for(node: &Node, request: &Request) -> Result<(), Failure> {
    match request.operation.creates() {
        true => node.require_disk_space(),
        false => Ok(()),
    }
}

/// The answer to a request whose plan is applied at `index`.
pub(crate) fn answer_from_applied_plan(plan: Plan, request: &Request, index: u64) -> Result<Done, Failure> {
    let (revision, action, items) = split_outcome(plan.outcome, request)?;
    let account = plan.account_after.ok_or_else(|| {
        Failure::new(
            Reason::Internal,
            "an accepted change has no account; see the node's log",
        )
    })?;
    Ok(Done {
        account,
        revision,
        action,
        items,
        taken: plan.taken,
        credentials_ignored: plan.credentials_ignored,
        realm: request.realm,
        index,
    })
}

/// Splits an outcome into the account's revision and the results of an import or a transaction.
fn split_outcome(
    outcome: Outcome,
    request: &Request,
) -> Result<(u64, Option<accounts::ImportAction>, ItemStepResults), Problem> {
    match outcome {
        Outcome::Done { revision, action, .. } => Ok((revision, action, ItemStepResults::default())),
        Outcome::Transacted { revision, items, .. } => Ok((revision, None, items)),
        Outcome::Refused { refusal, .. } => Err(Problem::refused(&refusal, &request.operation)),
    }
}

/// Builds the answer to a retry of a request that was already executed. The answer's log index is
/// filled in later.
fn answer_for_retry(
    rows: &RowView,
    request: &Request,
    record: accounts::RequestRecord,
) -> Result<NoPlanReason, EngineError> {
    let failed = |problem: Problem| Ok(NoPlanReason::Replayed(Box::new(Err(problem.into()))));
    let (Outcome::Done { account, .. }
    | Outcome::Transacted { account, .. }
    | Outcome::Refused { account, .. }) = &record.outcome;
    let id = account.clone();
    let (revision, action, items) = match split_outcome(record.outcome, request) {
        Ok(parts) => parts,
        Err(refused) => return failed(refused),
    };
    let account = match id.is_realm() {
        true => Some(Account::of_realm()),
        false => rows.account(&id)?.map(|found| found.value),
    };
    let Some(account) = account else {
        return Ok(NoPlanReason::Inconsistent(
            "a recorded change has no account".into(),
        ));
    };
    let taken = match request.operation.transaction() {
        Some(all) => accounts::read_taken_items(rows, all, &id, &items)?,
        None => Some(Vec::new()),
    };
    let Some(taken) = taken else {
        let why = "this request has taken the item, but its value is no longer kept";
        return failed(Problem::new(Reason::RequestIdExpired, why).covering_earlier_attempts());
    };
    Ok(NoPlanReason::Replayed(Box::new(Ok(Done {
        account,
        revision,
        action,
        items,
        taken,
        credentials_ignored: 0,
        realm: request.realm,
        index: 0,
    }))))
}

/// The failure for a rejected request. If the request ID is expired or from the future, the failure
/// includes the creation time in the ID and this node's time. With these, the caller can find out
/// whether the clock of its machine is wrong.
pub(super) fn rejection_error(shard: &Shard, request: &Request, rejection: &Rejection) -> Failure {
    let (Rejection::RequestIdExpired { .. } | Rejection::RequestIdFromFuture { .. }, Some(id)) =
        (rejection, request.request_id)
    else {
        return Problem::rejected(rejection).into();
    };
    let now = shard.time();
    let problem = match rejection {
        Rejection::RequestIdExpired { oldest } if *oldest > now.time || now.backward_jump_ms() > 0 => {
            let ahead_ms = now.backward_jump_ms().max(oldest.0.saturating_sub(now.time.0));
            let why = format!(
                "request ids from before {} are refused, because the cluster's time is or was {} ahead of its \
                 machines' clocks; the alarm CLOCK_LEAPT says what to do",
                timestamp(*oldest),
                approximate_duration_text(ahead_ms)
            );
            let problem = Problem::new(Reason::RequestIdExpired, why).fact("oldest_birth_ms", oldest.0);
            problem
                .fact("cluster_ahead_ms", ahead_ms)
                .covering_earlier_attempts()
        }
        _ => Problem::rejected(rejection),
    };
    problem
        .fact("birth_ms", id.birth().0)
        .fact("now_ms", now.time.0)
        .into()
}

/// The failure of a request that has used up its attempts because of conflicts.
pub(crate) fn contention_error() -> Failure {
    count_evaluation("contended");
    Failure::new(
        Reason::Contention,
        "other requests kept changing the same records; this request had no effect",
    )
}

/// The metric label for an answer from [`answer_from_applied_plan`].
pub(crate) fn outcome_label(answer: &Answer) -> &'static str {
    match answer {
        Ok(_) => "applied",
        Err(_) => "refused",
    }
}

pub(crate) fn count_evaluation(outcome: &'static str) {
    metrics::counter!(EVALUATIONS_TOTAL, "outcome" => outcome).increment(1);
}
