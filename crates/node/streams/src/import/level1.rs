//! Imports before the upgrade from release 0.1.0 is finalized (feature level 1, see
//! [`holdfast_node_write::level1`]). Each item is a message of its own, which a leader of 0.1.0
//! understands, and many are in progress at the same time.

use std::sync::Arc;

use futures::FutureExt;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_write::level1::import_order::ItemDependencies;
use holdfast_types::Millis;
use holdfast_wire::convert::import::{self, ImportOptions};
use holdfast_wire::internal::{ExtendedImportStep, ImportStep};
use holdfast_wire::v1;

use super::Import;
use super::attempts::{ITEM_RETRY_WINDOW, ItemResults, ItemSender, expired_result, pause_before_retry};
use super::items::final_item_result;
use crate::Streams;

/// Until the upgrade from release 0.1.0 is finalized, a job's items are executed one at a time.
/// This many are executed before the results are returned.
const SERIAL_ITEMS_PER_CALL: usize = 8;
/// Maximum number of items in progress. Each of them is a call of its own for the leader.
pub(super) const ITEMS_IN_PROGRESS_MAX: usize = 256;

impl Import<'_> {
    /// Starts items that are sent separately.
    pub(super) fn start_items_separately(
        &mut self,
        attempts: ItemSender,
        birth_ms: u64,
        items: Vec<v1::ImportItem>,
    ) {
        for item in items {
            let (index, turn) = (item.index, self.order.add(&item));
            let restore = self.options.restore;
            let is_extended = restore || !item.credentials.is_empty();
            let step = ImportStep {
                parent: self.options.parent.clone(),
                import_id: self.options.import_id.clone(),
                mode: self.options.mode,
                context: self.options.context.clone(),
                birth_ms,
                item: Some(item),
            };
            let attempts = attempts.clone();
            self.steps.push_back(if is_extended {
                let step = ExtendedImportStep {
                    step: Some(step),
                    restore,
                };
                attempts.retry_item(step, index, turn).boxed()
            } else {
                attempts.retry_item(step, index, turn).boxed()
            });
        }
    }
}

impl ItemSender {
    /// Waits for earlier conflicting items, then retries this item until it has a final result.
    async fn retry_item<M>(self, step: M, index: u64, mut turn: ItemDependencies) -> ItemResults
    where
        M: ExecuteOnLeader<Streams, Response = v1::ImportItemResult>,
    {
        turn.wait().await;
        let give_up = Deadline::after(ITEM_RETRY_WINDOW);
        let result = loop {
            match self.send_once(&step, give_up).await {
                Ok(result) => break result,
                Err(failure) if self.is_finished_with_expired_id(index, &failure) => {
                    break expired_result(index);
                }
                Err(failure) if self.is_retryable(&failure, give_up) => pause_before_retry().await,
                Err(failure) => {
                    return ItemResults {
                        results: Vec::new(),
                        failure: Some(failure),
                    };
                }
            }
        };
        turn.finish();
        ItemResults {
            results: vec![result],
            failure: None,
        }
    }
}

impl ExecuteOnLeader<Streams> for ImportStep {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ImportItemResult, Failure> {
        execute_step(self, false, calls, call, permit).await
    }
}

impl ExecuteOnLeader<Streams> for ExtendedImportStep {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ImportItemResult, Failure> {
        execute_step(self.step.unwrap_or_default(), self.restore, calls, call, permit).await
    }
}

/// Executes the first items of a job one at a time. This is needed if the sending node already
/// knows that the upgrade is finalized, and this node does not yet.
pub(super) async fn execute_serially(
    options: &ImportOptions,
    birth: Millis,
    items: Vec<v1::ImportItem>,
    calls: &Calls,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Vec<Result<v1::ImportItemResult, Failure>> {
    let mut results = Vec::with_capacity(SERIAL_ITEMS_PER_CALL);
    for item in items.into_iter().take(SERIAL_ITEMS_PER_CALL) {
        let result = execute_item(options, birth, item, calls, call, permit.clone()).await;
        let has_failed = result.is_err();
        results.push(result);
        if has_failed {
            break;
        }
    }
    results
}

/// Imports the one account in `step`, on the leader.
async fn execute_step(
    step: ImportStep,
    restore: bool,
    calls: &Calls,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<v1::ImportItemResult, Failure> {
    let options = import::options(v1::ImportOptions {
        mirror_generation: 0,
        parent: step.parent,
        import_id: step.import_id,
        mode: step.mode,
        context: step.context,
        restore,
    })?;
    let item = step.item.unwrap_or_default();
    execute_item(&options, Millis(step.birth_ms), item, calls, call, permit).await
}

/// Executes one item.
async fn execute_item(
    options: &ImportOptions,
    birth: Millis,
    item: v1::ImportItem,
    calls: &Calls,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<v1::ImportItemResult, Failure> {
    let index = item.index;
    let answer = match import::item(options, birth, item) {
        Ok(mutation) => execute(calls, mutation, call, permit).await.map(|(_, done)| done),
        Err(rejection) => Err(rejection.into()),
    };
    final_item_result(index, answer, options)
}
