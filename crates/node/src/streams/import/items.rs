//! The leader's part of an import: carries out items. [`super::progress`] stores the
//! position.

use std::sync::Arc;

use holdfast_accounts::{ImportAction, ImportMode};
use holdfast_types::Millis;
use holdfast_wire::convert::accounts;
use holdfast_wire::convert::import::{self, ImportOptions};
use holdfast_wire::internal::{ExtendedImportStep, ImportStep, ImportSteps};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use tonic::Code;

use crate::base::admission::{Permit, Work};
use crate::base::failure::Failure;
use crate::calls::call::Call;
use crate::calls::router::Mutation;
use crate::core::Core;
use crate::services::mutations::{Prepared, carry_out, carry_out_all, requests_of};
use crate::write::jobs::Answer;
use crate::write::write_path::Done;

/// Until an upgrade from the first release is final here, items that arrive together are carried
/// out one after the other. This is the number of results that the sender waits for.
const ALONE_MAX: usize = 8;

impl Mutation for ImportStep {
    type Response = v1::ImportItemResult;
    const REPEATABLE: bool = true;
    const WORK: Option<Work> = Some(Work::Item);

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ImportItemResult, Failure> {
        carry_out_step(self, false, core, call, permit).await
    }
}

impl Mutation for ExtendedImportStep {
    type Response = v1::ImportItemResult;
    const REPEATABLE: bool = true;
    const WORK: Option<Work> = Some(Work::Item);

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ImportItemResult, Failure> {
        carry_out_step(self.step.unwrap_or_default(), self.restore, core, call, permit).await
    }
}

/// The results are those of the first items. The others have to be sent again.
impl Mutation for ImportSteps {
    type Response = v1::ImportResultBatch;
    const REPEATABLE: bool = true;
    const WORK: Option<Work> = Some(Work::Item);

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ImportResultBatch, Failure> {
        let options = import::options(self.options.unwrap_or_default())?;
        let birth = Millis(self.birth_ms);
        let results = if core.uses_sequencer() {
            carry_out_together(&options, birth, self.items, core, call, permit).await?
        } else {
            // The sender has applied the end of an upgrade a moment before this node.
            let mut results = Vec::with_capacity(ALONE_MAX);
            for item in self.items.into_iter().take(ALONE_MAX) {
                let result = carry_out_item(&options, birth, item, core, call, permit.clone()).await;
                let has_failed = result.is_err();
                results.push(result);
                if has_failed {
                    break;
                }
            }
            results
        };
        first_of(results).map(|results| v1::ImportResultBatch { results })
    }
}

/// The results before the first failure, or the failure if there are none.
fn first_of(
    results: Vec<Result<v1::ImportItemResult, Failure>>,
) -> Result<Vec<v1::ImportItemResult>, Failure> {
    let mut first = Vec::with_capacity(results.len());
    for result in results {
        match result {
            Ok(result) => first.push(result),
            Err(failure) if first.is_empty() => return Err(failure),
            Err(_) => break,
        }
    }
    Ok(first)
}

/// Carries out items in one log entry. Returns their results up to the first item without a final
/// one.
async fn carry_out_together(
    options: &ImportOptions,
    birth: Millis,
    items: Vec<v1::ImportItem>,
    core: &Arc<Core>,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<Vec<Result<v1::ImportItemResult, Failure>>, Failure> {
    let indexes: Vec<_> = items.iter().map(|item| item.index).collect();
    let mutations = items.into_iter().map(|item| import::item(options, birth, item));
    let mut requests = requests_of(core, mutations.collect(), call).await?;
    // An item without a final result is sent again. So the ones after it must not take effect
    // before.
    let has_result = |failure: &Failure| matches!(failure, Failure::Here(problem) if is_final(problem));
    let unfinished = |request: &Prepared| request.as_ref().is_err_and(|failure| !has_result(failure));
    if let Some(at) = requests.iter().position(unfinished) {
        requests.truncate(at + 1);
    }
    let answers = carry_out_all(core, requests, call, permit).await?;
    let results = indexes.into_iter().zip(answers);
    let results = results.map(|(index, answer)| result_of(index, answer.map(|(_, done)| done), options));
    Ok(results.collect())
}

/// Carries out the item of a step.
async fn carry_out_step(
    step: ImportStep,
    restore: bool,
    core: &Arc<Core>,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<v1::ImportItemResult, Failure> {
    let options = import::options(v1::ImportOptions {
        parent: step.parent,
        import_id: step.import_id,
        mode: step.mode,
        context: step.context,
        restore,
    })?;
    let item = step.item.unwrap_or_default();
    carry_out_item(&options, Millis(step.birth_ms), item, core, call, permit).await
}

/// Carries an item out.
async fn carry_out_item(
    options: &ImportOptions,
    birth: Millis,
    item: v1::ImportItem,
    core: &Arc<Core>,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<v1::ImportItemResult, Failure> {
    let index = item.index;
    let answer = match import::item(options, birth, item) {
        Ok(mutation) => carry_out(core, mutation, call, permit)
            .await
            .map(|(_, done)| done),
        Err(rejection) => Err(rejection.into()),
    };
    result_of(index, answer, options)
}

/// The result of an item. A failure says that the item has none yet.
fn result_of(index: u64, answer: Answer, options: &ImportOptions) -> Result<v1::ImportItemResult, Failure> {
    match answer {
        Ok(done) => Ok(v1::ImportItemResult {
            index,
            action: action(&done, options.mode).into(),
            name: accounts::account_name(&options.realm, &done.account.id),
            revision: done.revision,
            ..v1::ImportItemResult::default()
        }),
        Err(Failure::Here(problem)) if is_final(&problem) => Ok(import::rejected(index, &problem)),
        Err(failure) => Err(failure),
    }
}

/// What was done with an item. The request records of older releases do not say this, so it is
/// derived from the revision.
fn action(done: &Done, mode: ImportMode) -> v1::ImportAction {
    match (done.action, mode) {
        (Some(ImportAction::Created), _) => v1::ImportAction::Created,
        (Some(ImportAction::Updated), _) => v1::ImportAction::Updated,
        (Some(ImportAction::Skipped), _) => v1::ImportAction::Skipped,
        (None, _) if done.revision == 1 => v1::ImportAction::Created,
        (None, ImportMode::Skip) => v1::ImportAction::Skipped,
        (None, ImportMode::Create | ImportMode::Upsert | ImportMode::Patch) => v1::ImportAction::Updated,
    }
}

/// Whether the item itself causes the problem, so that a retry would have the same result.
fn is_final(problem: &Problem) -> bool {
    let own = matches!(
        problem.code(),
        Code::InvalidArgument | Code::NotFound | Code::AlreadyExists | Code::FailedPrecondition
    );
    // An expired request id says nothing about the item. The stream ends, and the next stream gives
    // the item a new request id. Nor does an unfinished upgrade, after which the import can go on.
    own && !matches!(
        problem.reason,
        Reason::RealmNotFound | Reason::RequestIdExpired | Reason::UpgradeUnfinished
    )
}
