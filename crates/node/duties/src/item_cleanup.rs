//! The cleanup that removes and moves the items of an account. Each step is a separate request,
//! whose items are found here with a scan. `due` executes the steps that are due.

use std::sync::Arc;

use holdfast_accounts::{self as accounts, Operation, Request};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::CLUSTER_CALLER;
use holdfast_node_shard::realms;
use holdfast_node_shard::write::{self, Writer};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountId, Actor, Caller, RealmNumber};

/// Builds an internal request, which has no request ID.
pub(super) fn internal_request(
    realm: RealmNumber,
    account: &AccountId,
    operation: Operation,
    reason: &str,
) -> Request {
    Request {
        realm,
        caller: Caller::new(CLUSTER_CALLER),
        actor: Actor {
            reason: reason.into(),
            ..Actor::default()
        },
        request_id: None,
        account: account.clone(),
        operation,
    }
}

/// Moves the remaining items after a merge of this account, or after its undoing. Returns the log
/// index of the last step. If this stops early, the scheduled cleanup finishes the work.
pub async fn finish_moving_items(
    writer: &Arc<Writer>,
    realm: RealmNumber,
    merged: &AccountId,
    deadline: Deadline,
) -> Option<u64> {
    let mut index = None;
    while let Ok(Some(request)) = next_item_move_request(writer, realm, merged)
        && let Ok(done) = write::run(writer, request, deadline, None).await
    {
        index = Some(done.index);
    }
    index
}

fn next_item_move_request(
    writer: &Writer,
    number: RealmNumber,
    merged: &AccountId,
) -> Result<Option<Request>, Failure> {
    let shard = &writer.shard;
    let view: Arc<dyn View> = shard.group.view();
    let safe_time = shard.safe_time(&*view)?;
    let rows = RowView::new(view.clone(), realms::by_number(shard, &view, number)?);
    let step = || -> Result<Option<Request>, EngineError> {
        let Some(merged) = accounts::find_account(&rows, merged)?.map(|row| row.value.id) else {
            return Ok(None);
        };
        let step = schema::item::next_item_move_step(&rows, &shard.keys.ring, &merged, safe_time)?;
        Ok(step.map(|(from, step)| internal_request(number, &from, Operation::Tidy(step), "")))
    };
    step().map_err(|error| shard.stop_on_unreadable_row(&error))
}
