//! SearchAccounts: pages of accounts in the order of an index.
//!
//! In each state, the accounts that match are neighbours in the index. So a page reads little more
//! than it returns, whatever the size of the realm. As with lists, a page ends after a limited
//! number of rows, and its token says where the next one continues.

use std::time::Duration;

use bytes::Bytes;
use holdfast_accounts::View as _;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{Realm, SearchField};
use holdfast_wire::convert::accounts as messages;
use holdfast_wire::convert::search::SearchAccounts;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use prost::Message;

use super::account::ANSWER_BYTES;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::shard::reads::{ROWS_PER_TURN, fresh_view};
use crate::shard::{Shard, realms};

/// How long a client waits before it looks again whether an index is complete.
const BUILDING: Duration = Duration::from_secs(5);

/// One page.
pub(super) async fn page(
    shard: &Shard,
    request: SearchAccounts,
    deadline: Deadline,
) -> Result<v1::SearchAccountsResponse, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let fresh = fresh_view(shard, &request.freshness, deadline).await?;
    let realm = realms::by_name(shard, &fresh.view, &request.realm)?;
    require_index(shard, &*fresh.view, &realm.value, &request.search.field)?;
    let accounts = RowView::new(fresh.view.clone(), realm.clone());
    let mut answer = v1::SearchAccountsResponse {
        consistency_token: shard.token(realm.value.number, fresh.index),
        ..v1::SearchAccountsResponse::default()
    };
    let mut bytes = 0;
    let mut scanned = 0_usize;
    let mut last: Option<Bytes> = None;
    let (number, after) = (realm.value.number, request.after.as_deref());
    let mut rows = schema::index::find(&*fresh.view, number, &request.search, after).peekable();
    while let Some(row) = rows.next() {
        let row = row.map_err(unreadable)?;
        scanned += 1;
        if !row.is_repeated
            && let Some(account) = accounts.account(&row.account).map_err(unreadable)?
        {
            let message = request
                .mask
                .apply(messages::to_message(&realm.value.id, account.value));
            bytes += message.encoded_len();
            if bytes > ANSWER_BYTES
                && !answer.accounts.is_empty()
                && let Some(last) = &last
            {
                answer.next_page_token = request.token_after(last);
                break;
            }
            answer.accounts.push(message);
        }
        let full = answer.accounts.len() >= request.page_size;
        let spent = scanned >= shard.node.config.limits.scan_budget_rows || deadline.passed();
        if (full || spent) && rows.peek().is_some() {
            answer.next_page_token = request.token_after(&row.position);
            break;
        }
        last = Some(row.position);
        if scanned.is_multiple_of(ROWS_PER_TURN) {
            tokio::task::yield_now().await;
        }
    }
    Ok(answer)
}

/// Refuses a search unless the realm has a complete index of the field.
fn require_index(shard: &Shard, view: &dyn View, realm: &Realm, field: &SearchField) -> Result<(), Failure> {
    let indexes = &realm.config.search;
    if indexes.ready.contains(field) {
        return Ok(());
    }
    let problem = if indexes.fields.contains(field) {
        let percent = percent(shard, view, realm)?;
        let message = format!("the index of {field} is being built ({percent} % done); try again later");
        Problem::new(Reason::IndexNotReady, message)
            .retry_after(BUILDING)
            .fact("progress_percent", percent)
    } else {
        let message = format!(
            "the realm has no index of {field}; declare it with `holdfast realm update --add-search-index {field}`, or \
             add it to `config.search_indexes` with UpdateRealm"
        );
        Problem::new(Reason::IndexNotReady, message)
    };
    Err(problem.fact("field", field).into())
}

/// How much of the indexes that are being built is done.
fn percent(shard: &Shard, view: &dyn View, realm: &Realm) -> Result<u32, Failure> {
    schema::sweep::percent(view, realm).map_err(|error| shard.stop_on_unreadable_row(&error))
}

/// Adds to a realm how much of its indexes is done.
pub(super) fn add_progress(
    shard: &Shard,
    view: &dyn View,
    realm: &Realm,
    message: &mut v1::Realm,
) -> Result<(), Failure> {
    if realm.config.search.sweeping {
        let percent = percent(shard, view, realm)?;
        let building = message.search_indexes.iter_mut().filter(|index| !index.ready);
        building.for_each(|index| index.progress_percent = percent);
    }
    Ok(())
}
