//! MergeAccounts and UndoMerge. A merge may first have to compare the items of its accounts. Both
//! move items before they answer.

use std::sync::Arc;

use holdfast_accounts::{self as accounts, Found, Lifecycle, Operation, SharedItems};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::random::random;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_duties::item_cleanup;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::write::Done;
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountId, Inventory, RealmId, Secret};
use holdfast_wire::convert::accounts::to_message;
use holdfast_wire::convert::lifecycle;
use holdfast_wire::convert::mutations::TargetAccount;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;

use super::Service;

/// Maximum number of times that a merge compares the accounts' items while they keep changing.
const COMPARISONS_MAX: u32 = 16;

impl ExecuteOnLeader<Service> for v1::MergeAccountsRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (mut request, mut comparisons) = (lifecycle::merge_accounts(self)?, 0);
        loop {
            let (
                TargetAccount::Named(survivor),
                Operation::Lifecycle(Lifecycle::MergeAccount {
                    merged,
                    key_seed,
                    shared_items,
                    ..
                }),
            ) = (&request.account, &mut request.operation)
            else {
                unreachable!("the request was converted to a merge of two named accounts")
            };
            *key_seed = Some(Secret(random()?));
            // Most merges need no comparison, so the first attempt has none.
            if comparisons > 0 {
                let both = [&*merged, survivor];
                *shared_items = Box::pin(compare_items(calls, call, &request.realm, both)).await?;
            }
            let merged = merged.clone();
            match execute(calls, request.clone(), call, permit.clone()).await {
                Err(failure) if failure.reason() == Reason::Contention && comparisons < COMPARISONS_MAX => {
                    comparisons += 1;
                }
                ended => {
                    let (realm, mut done) = ended?;
                    Box::pin(move_items(calls, call, &merged, &mut done)).await;
                    return Ok(v1::MergeAccountsResponse {
                        account: Some(request.mask.apply(to_message(&realm, done.account))),
                        revision: done.revision,
                        consistency_token: calls.shard.token(done.realm, done.index),
                    });
                }
            }
        }
    }
}

impl ExecuteOnLeader<Service> for v1::UndoMergeRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let request = lifecycle::undo_merge(self)?;
        let mask = request.mask.clone();
        let (realm, mut done) = execute(calls, request, call, permit).await?;
        let merged = done.account.id.clone();
        Box::pin(move_items(calls, call, &merged, &mut done)).await;
        Ok(v1::UndoMergeResponse {
            account: Some(mask.apply(to_message(&realm, done.account))),
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

/// Compares all items of the merged account and the survivor that could share a key. `None`: one of
/// the accounts has no readable items, which the merge itself will report.
async fn compare_items(
    calls: &Calls,
    call: &Call,
    realm: &RealmId,
    ids: [&AccountId; 2],
) -> Result<Option<SharedItems>, Failure> {
    let shard = &calls.shard;
    let fresh = fresh_rows(shard, realm, &Freshness::default(), call.deadline).await?;
    let find = |rows: &RowView| {
        let [merged, survivor] = ids.map(|id| accounts::find_inventory(rows, rows.realm(), id));
        Ok((merged?, survivor?))
    };
    let (Found::In(merged, of_merged), Found::In(survivor, of_survivor)) = fresh.read(find).await? else {
        return Ok(None);
    };
    let mut shared = SharedItems::new(&fresh.realm().config, &of_merged, &of_survivor);
    let both = Arc::new([(merged, of_merged), (survivor, of_survivor)]);
    for collection in shared.collections.clone() {
        let mut after = None;
        while !shared.is_decided() {
            if call.deadline.has_passed() {
                return Err(Problem::deadline(OutcomeView::NotApplied).into());
            }
            let (rows, ring) = (fresh.realm_rows_in(fresh.view.clone()), shard.keys.ring.clone());
            let (both, name, from) = (both.clone(), collection.clone(), after.take());
            let step = move |shared: &mut SharedItems| {
                let count = |all: &Inventory| all.collections.get(&name).map(|tally| tally.items);
                let mut fewest_first = both.each_ref();
                fewest_first.sort_by_key(|(_, inventory)| count(inventory));
                schema::item::compare_items((&rows, &ring), fewest_first, &name, from, shared)
            };
            let position;
            (shared, position) = shard.node.budget.run(Priority::Normal, shared, step).await;
            after = position.map_err(|error| shard.stop_on_unreadable_row(&error))?;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(Some(shared))
}

/// Moves the merged account's items before the call is answered, for up to half of the call's
/// remaining time. A background task on the leader moves the rest.
async fn move_items(calls: &Calls, call: &Call, merged: &AccountId, done: &mut Done) {
    let deadline = call.deadline.at_most(call.deadline.remaining() / 2);
    if let Some(index) = item_cleanup::finish_moving_items(&calls.writer, done.realm, merged, deadline).await
    {
        done.index = done.index.max(index);
    }
}
