//! ListAccounts: pages in (slot, ID) order.
//!
//! A page is a range of keys in one view. So each page is as fresh as requested, and the node keeps
//! nothing between two pages. A page ends after a limited number of records, even if few or none of
//! them match the filter. So a filter with few matches does not make a call slow. The page's token
//! says where the next page continues. A page also ends before an account that would make the
//! answer too large for clients.

use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::reads::ROWS_PER_YIELD;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_storage::schema;
use holdfast_types::AccountId;
use holdfast_wire::convert::accounts as messages;
use holdfast_wire::convert::page::{self, Position};
use holdfast_wire::convert::reads::ListAccounts;
use holdfast_wire::v1;
use prost::Message;

use super::account::RESPONSE_BYTES_MAX;

/// Reads one page of accounts.
pub(crate) async fn read_page(
    shard: &Shard,
    list: ListAccounts,
    deadline: Deadline,
) -> Result<v1::ListAccountsResponse, Failure> {
    let fresh = fresh_rows(shard, &list.parameters.realm, &list.freshness, deadline).await?;
    let realm = fresh.realm();
    let after = list.after.as_ref().map(|position| &position.account);
    let mut answer = v1::ListAccountsResponse {
        consistency_token: fresh.token(),
        ..v1::ListAccountsResponse::default()
    };
    let token_after = |id: AccountId| {
        let slot = schema::account::slot(realm, &id);
        page::encode(&list.parameters, &Position { slot, account: id })
    };
    let mut bytes = 0;
    let mut scanned = 0_usize;
    let mut last = None;
    let mut rows = schema::account::accounts_after(&*fresh.view, realm, after).peekable();
    while let Some(row) = rows.next() {
        let account = row.map_err(|error| shard.stop_on_unreadable_row(&error))?.value;
        scanned += 1;
        let id = account.id.clone();
        if list.parameters.states.contains(&account.state()) {
            let message = list.mask.apply(messages::to_message(&realm.id, account));
            bytes += message.encoded_len();
            if bytes > RESPONSE_BYTES_MAX
                && !answer.accounts.is_empty()
                && let Some(last) = last
            {
                answer.next_page_token = token_after(last);
                break;
            }
            answer.accounts.push(message);
        }
        let full = answer.accounts.len() >= list.page_size;
        let spent = scanned >= shard.node.config.limits.scan_budget_rows || deadline.has_passed();
        if (full || spent) && rows.peek().is_some() {
            answer.next_page_token = token_after(id);
            break;
        }
        last = Some(id);
        if scanned.is_multiple_of(ROWS_PER_YIELD) {
            fresh.yield_now(bytes).await?;
        }
    }
    answer.scanned_records = u32::try_from(scanned).unwrap_or(u32::MAX);
    Ok(answer)
}
