//! The leader's part of an import: executes items. [`super::progress`] stores the position.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use crate::Calls;
use crate::call::Call;
use crate::mutations::{PreparedRequest, execute_all, prepare_requests};
use crate::router::ExecuteOnLeader;
use holdfast_accounts::{ImportAction, ImportMode};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::yield_cpu;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::{Answer, Done};
use holdfast_types::Millis;
use holdfast_wire::convert::accounts;
use holdfast_wire::convert::import::{self, ImportOptions};
use holdfast_wire::internal::ImportSteps;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use tokio::time::Instant;
use tonic::Code;

use crate::streams::Streams;

/// After this long, the leader returns a job's partial results, so that a throttled import does not
/// miss the job's deadline.
const JOB_TIME_MAX: Duration = Duration::from_secs(1);

/// Executes the job's items in steps, sized by the CPU budget for bulk work. Returns the results of
/// a prefix of the items. The sending node must send the rest again.
impl ExecuteOnLeader<Streams> for ImportSteps {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ImportResultBatch, Failure> {
        let options = Arc::new(import::options(self.options.unwrap_or_default())?);
        let (budget, birth) = (&calls.node.budget, Millis(self.birth_ms));
        let (mut items, mut results, began) = (self.items.into_iter(), Vec::new(), Instant::now());
        // Stop at the first item without a final result, because later items must not take effect
        // before it.
        while items.len() > 0
            && (results.is_empty() || began.elapsed() < JOB_TIME_MAX)
            && results.iter().all(Result::is_ok)
        {
            let _step_permit = budget.acquire_step_permit(&budget.imports).await;
            let step = items.by_ref().take(budget.accounts_per_step()).collect();
            match execute_in_one_entry(&options, birth, step, calls, call, permit.clone(), ready(())).await {
                Ok(more) => results.extend(more),
                Err(failure) => results.push(Err(failure)),
            }
        }
        results_before_failure(results)
    }
}

/// Evaluates all items of a job now, on this node, which must be the leader. Their writes are
/// queued only once `turn` completes, that is, after all earlier jobs.
pub(super) async fn evaluate_job_early(
    steps: ImportSteps,
    calls: &Calls,
    call: &Call,
    permit: Option<Arc<Permit>>,
    turn: impl Future<Output = ()> + Send,
) -> Result<v1::ImportResultBatch, Failure> {
    let options = Arc::new(import::options(steps.options.unwrap_or_default())?);
    results_before_failure(
        execute_in_one_entry(
            &options,
            Millis(steps.birth_ms),
            steps.items,
            calls,
            call,
            permit,
            turn,
        )
        .await?,
    )
}

/// The results before the first failure, or the failure if there are none.
fn results_before_failure(
    results: Vec<Result<v1::ImportItemResult, Failure>>,
) -> Result<v1::ImportResultBatch, Failure> {
    let mut first = Vec::with_capacity(results.len());
    for result in results {
        match result {
            Ok(result) => first.push(result),
            Err(failure) if first.is_empty() => return Err(failure),
            Err(_) => break,
        }
    }
    Ok(v1::ImportResultBatch { results: first })
}

/// Executes items in one log entry. Returns their results up to the first item without a final one.
async fn execute_in_one_entry(
    options: &Arc<ImportOptions>,
    birth: Millis,
    items: Vec<v1::ImportItem>,
    calls: &Calls,
    call: &Call,
    permit: Option<Arc<Permit>>,
    turn: impl Future<Output = ()> + Send,
) -> Result<Vec<Result<v1::ImportItemResult, Failure>>, Failure> {
    let indexes: Vec<_> = items.iter().map(|item| item.index).collect();
    let budget = &calls.node.budget;
    let converted = budget.run(budget.priority(), options.clone(), move |options| {
        items
            .into_iter()
            .inspect(|_| yield_cpu())
            .map(|item| import::item(options, birth, item))
            .collect()
    });
    let mut requests = prepare_requests(&calls.writer, converted.await.1, call).await?;
    // An item without a final result is retried, so later items must not take effect before it.
    let has_result = |failure: &Failure| matches!(failure, Failure::Local(problem) if is_permanent(problem));
    let unfinished = |request: &PreparedRequest| request.as_ref().is_err_and(|failure| !has_result(failure));
    if let Some(at) = requests.iter().position(unfinished) {
        requests.truncate(at + 1);
    }
    let answers = execute_all(calls, requests, call, permit, Box::pin(turn)).await?;
    let results = indexes.into_iter().zip(answers);
    let results =
        results.map(|(index, answer)| final_item_result(index, answer.map(|(_, done)| done), options));
    Ok(results.collect())
}

/// The final result of an item. An error means that the item must be retried.
fn final_item_result(
    index: u64,
    answer: Answer,
    options: &ImportOptions,
) -> Result<v1::ImportItemResult, Failure> {
    match answer {
        Ok(done) => Ok(v1::ImportItemResult {
            index,
            action: import_action_of(&done, options.mode).into(),
            name: accounts::account_name(&options.realm, &done.account.id),
            revision: done.revision,
            credentials_ignored: done.credentials_ignored,
            ..v1::ImportItemResult::default()
        }),
        // The account exists neither in the source database nor in the realm, so there is nothing
        // to do.
        Err(failure)
            if failure.reason() == Reason::AccountNotFound
                && matches!(options.mode, ImportMode::Mirror | ImportMode::Compare) =>
        {
            Ok(v1::ImportItemResult {
                index,
                action: v1::ImportAction::Skipped.into(),
                ..v1::ImportItemResult::default()
            })
        }
        Err(Failure::Local(problem)) if is_permanent(&problem) => Ok(import::rejected(index, &problem)),
        Err(failure) => Err(failure),
    }
}

/// Whether the item created, updated or skipped its account. Results stored by older releases do
/// not say, so it is then derived from the account's revision and the import mode.
fn import_action_of(done: &Done, mode: ImportMode) -> v1::ImportAction {
    match (done.action, mode) {
        (Some(ImportAction::Created), _) => v1::ImportAction::Created,
        (Some(ImportAction::Updated), _) => v1::ImportAction::Updated,
        (Some(ImportAction::Skipped), _) => v1::ImportAction::Skipped,
        (None, _) if done.revision == 1 => v1::ImportAction::Created,
        (None, ImportMode::Skip) => v1::ImportAction::Skipped,
        (None, _) => v1::ImportAction::Updated,
    }
}

/// Whether the item itself causes the problem, so that a retry would have the same result.
fn is_permanent(problem: &Problem) -> bool {
    let own = matches!(
        problem.code(),
        Code::InvalidArgument | Code::NotFound | Code::AlreadyExists | Code::FailedPrecondition
    ) || problem.reason == Reason::EtagMismatch;
    // These errors are not caused by the item, and a later attempt can succeed. An expired request
    // ID ends the stream, and the next stream gives the item a new ID. An unfinished upgrade can be
    // finalized.
    own && !matches!(
        problem.reason,
        Reason::RealmNotFound | Reason::RequestIdExpired | Reason::UpgradeUnfinished | Reason::RealmMirrored
    )
}
