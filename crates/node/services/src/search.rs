//! SearchAccounts: pages of accounts in the order of an index.
//!
//! In each state, the accounts that match are neighbours in the index. So a page reads little more
//! than it returns, whatever the size of the realm. As with lists, a page ends after a limited
//! number of rows, and its token says where the next one continues.

use std::time::Duration;

use bytes::Bytes;
use holdfast_accounts::View as _;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::reading::READINGS_PER_FETCH;
use holdfast_storage::schema;
use holdfast_types::{Realm, SearchField};
use holdfast_wire::convert::accounts as messages;
use holdfast_wire::convert::search::SearchAccounts;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use prost::Message;

use super::account::RESPONSE_BYTES_MAX;

/// The retry hint while an index is being built.
const INDEX_BUILD_RETRY_AFTER: Duration = Duration::from_secs(5);

/// Reads one page of search results.
pub(super) async fn read_page(
    shard: &Shard,
    request: SearchAccounts,
    deadline: Deadline,
) -> Result<v1::SearchAccountsResponse, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let fresh = fresh_rows(shard, &request.realm, &request.freshness, deadline).await?;
    let realm = fresh.realm();
    require_index(shard, &*fresh.view, realm, &request.search.field)?;
    let mut answer = v1::SearchAccountsResponse {
        consistency_token: fresh.token(),
        ..v1::SearchAccountsResponse::default()
    };
    let mut bytes = 0;
    let mut rows_left = shard.node.config.limits.scan_budget_rows;
    let mut last: Option<Bytes> = None;
    let after = request.after.as_deref();
    let mut rows = schema::index::find(&*fresh.view, realm.number, &request.search, after).peekable();
    loop {
        let room = request.page_size.saturating_sub(answer.accounts.len());
        let next = rows
            .by_ref()
            .take(room.min(rows_left).clamp(1, READINGS_PER_FETCH));
        let next = next.collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
        rows_left = rows_left.saturating_sub(next.len());
        let accounts = fresh.read_each(&next, |rows, row| match row.is_repeated {
            true => Ok(None),
            false => rows.account(&row.account),
        });
        for (account, row) in accounts.await?.into_iter().zip(next) {
            if let Some(account) = account {
                let message = request.mask.apply(messages::to_message(&realm.id, account.value));
                bytes += message.encoded_len();
                if bytes > RESPONSE_BYTES_MAX
                    && !answer.accounts.is_empty()
                    && let Some(last) = &last
                {
                    answer.next_page_token = request.token_after(last);
                    return Ok(answer);
                }
                answer.accounts.push(message);
            }
            last = Some(row.position);
        }
        let Some(last) = last.as_ref().filter(|_| rows.peek().is_some()) else {
            return Ok(answer);
        };
        if answer.accounts.len() >= request.page_size || rows_left == 0 || deadline.has_passed() {
            answer.next_page_token = request.token_after(last);
            return Ok(answer);
        }
        fresh.yield_now(bytes).await?;
    }
}

/// Refuses a search unless the realm has a complete index of the field.
fn require_index(shard: &Shard, view: &dyn View, realm: &Realm, field: &SearchField) -> Result<(), Failure> {
    let indexes = &realm.config.search;
    if indexes.ready.contains(field) {
        return Ok(());
    }
    let problem = if indexes.fields.contains(field) {
        let percent = index_build_percent(shard, view, realm)?;
        let message = format!("the index of {field} is being built ({percent} % done); try again later");
        Problem::new(Reason::IndexNotReady, message)
            .retry_after(INDEX_BUILD_RETRY_AFTER)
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

/// The progress of the index build, in percent.
fn index_build_percent(shard: &Shard, view: &dyn View, realm: &Realm) -> Result<u32, Failure> {
    schema::sweep::percent(view, realm).map_err(|error| shard.stop_on_unreadable_row(&error))
}

/// Adds the progress of the index build to a realm's message.
pub(super) fn add_index_progress(
    shard: &Shard,
    view: &dyn View,
    realm: &Realm,
    message: &mut v1::Realm,
) -> Result<(), Failure> {
    if realm.config.search.sweeping {
        let percent = index_build_percent(shard, view, realm)?;
        let building = message.search_indexes.iter_mut().filter(|index| !index.ready);
        building.for_each(|index| index.progress_percent = percent);
    }
    Ok(())
}
