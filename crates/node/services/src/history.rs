//! ListAccountChanges: one account's changes, newest first.
//!
//! The changes form a linked list: the account's row has the stamp of its last change, and each
//! change has the stamp of the previous one. Changes recorded by release 0.1.0 lack this link, so
//! the change log is scanned for them, a limited number of rows per page. The changes of the
//! account's items form a second list, which begins at the account's item metadata row (inventory).

use holdfast_accounts::{self as accounts, Versioned, View as _, kind};
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::streams::changes::to_message;
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_node_shard::reads::ROWS_PER_YIELD;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::{SHARD, Shard};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::change::{ChangeLog, Found};
use holdfast_types::{Account, PreviousChangeLocation};
use holdfast_wire::convert::changes::ListAccountChanges;
use holdfast_wire::convert::cursor;
use holdfast_wire::status::Problem;
use holdfast_wire::v1;
use prost::Message;

use super::account::RESPONSE_BYTES_MAX;

/// Reads one page of an account's changes.
pub(super) async fn read_page(
    shard: &Shard,
    list: ListAccountChanges,
    call: &Call,
) -> Result<v1::ListAccountChangesResponse, Failure> {
    let deadline = call.deadline;
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let fresh = fresh_rows(shard, &list.realm, &list.freshness, deadline).await?;
    let found = fresh
        .read(|rows| accounts::find_account(rows, &list.account))
        .await?;
    let (account, stamp) = match found {
        Some(Versioned { value, stamp }) => (value, Some(stamp)),
        None if list.account.is_realm() => (Account::of_realm(), None),
        None => return Err(Problem::account_not_readable(None).into()),
    };
    let account = fresh
        .read(|rows| accounts::clear_obsolete_undo_time(rows, account.clone()))
        .await?;
    let realm = fresh.realm();
    let log = ChangeLog::open(&*fresh.view, SHARD, fresh.index).map_err(unreadable)?;
    let mut answer = v1::ListAccountChangesResponse {
        consistency_token: fresh.token(),
        ..v1::ListAccountChangesResponse::default()
    };
    let mut bytes = 0;
    let mut searches = shard.node.config.limits.scan_budget_rows / ROWS_PER_YIELD;
    let newest = if list.of_items {
        let inventory = fresh
            .read(|rows| rows.get::<kind::Inventory>(&account.id))
            .await?;
        inventory.and_then(|row| row.value.newest_event_stamp(row.stamp))
    } else {
        stamp
    };
    let mut next = list.place.or(newest.map(PreviousChangeLocation::At));
    let may_read = |collection: &str| {
        collections::require(shard, &call.caller, realm, collection, CollectionAccess::Read).is_ok()
    };
    while let Some(place) = next {
        let full = answer.changes.len() >= list.page_size || bytes >= RESPONSE_BYTES_MAX;
        if full || searches == 0 || deadline.has_passed() {
            answer.next_page_token = cursor::encode_history_page_token(&list.name, place);
            break;
        }
        let older = log.older(realm.number, &account.id, list.of_items, place, ROWS_PER_YIELD);
        next = match older.map_err(unreadable)? {
            Found::Change(change, older) => {
                let mut change = to_message(&realm.id, *change, Some(&account));
                change.items.retain(|item| may_read(&item.collection));
                bytes += change.encoded_len();
                answer.changes.push(change);
                older
            }
            Found::NotYet(older) => {
                searches -= 1;
                Some(older)
            }
            Found::Expired => {
                answer.earlier_changes_expired = true;
                None
            }
        };
        fresh.yield_now(bytes).await?;
    }
    Ok(answer)
}
