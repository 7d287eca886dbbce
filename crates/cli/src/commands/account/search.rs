//! `holdfast account search`

use clap::Args;
use holdfast_client::v1;
use holdfast_client::v1::search_accounts_request::Query;
use holdfast_formats::json::state;
use prost_types::Timestamp;

use super::list::{TABLE_FIELDS, print_pages};
use crate::terminal::args::{Freshness, Global, parse_time_or_age};
use crate::terminal::exit::Failure;
use crate::terminal::fields::Fields;

/// The largest number of accounts per request.
const PAGE_SIZE_MAX: i32 = 500;

/// Find accounts by a prefix of a name or identifier, by an attribute, a label or a time.
///
/// The realm needs an index of the field: `holdfast realm update --add-search-index FIELD`.
#[derive(Debug, Args)]
pub(crate) struct Search {
    /// Field to search: email, phone, username, display_name, create_time, update_time,
    /// attributes.NAME or labels.NAME.
    #[arg(value_name = "FIELD")]
    field: String,
    /// Prefix to search for, ignoring case and accents. If it is omitted, every account that has
    /// the field is found.
    #[arg(value_name = "TEXT", conflicts_with_all = ["since", "until"])]
    text: Option<String>,
    /// Find only accounts with exactly this text.
    #[arg(long, requires = "text")]
    exact: bool,
    /// Earliest time, such as 2026-01-31T12:00:00Z, or an age, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    since: Option<Timestamp>,
    /// End of the time range, exclusive.
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    until: Option<Timestamp>,
    /// Find only accounts in this state (active, suspended, pending-deletion). May be repeated.
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<v1::AccountState>,
    /// Maximum number of accounts to list. 0 lists all.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u64,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    freshness: Freshness,
}

impl Search {
    fn query(&self) -> Option<Query> {
        match &self.text {
            Some(text) if self.exact => Some(Query::Value(text.clone())),
            Some(text) => Some(Query::Prefix(text.clone())),
            None if self.since.is_none() && self.until.is_none() => None,
            None => Some(Query::Time(v1::TimeRange {
                start_time: self.since,
                end_time: self.until,
            })),
        }
    }
}

/// Runs the command.
pub(crate) async fn run(search: &Search, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let read_mask = search.fields.table_read_mask(global, &TABLE_FIELDS)?;
    print_pages(
        global.output,
        search.limit,
        PAGE_SIZE_MAX,
        async |page_size, page_token| {
            let request = v1::SearchAccountsRequest {
                parent: global.realm_name(),
                field: search.field.clone(),
                query: search.query(),
                states: search.state.iter().map(|state| (*state).into()).collect(),
                page_size,
                page_token,
                consistency: search.freshness.consistency()?,
                read_mask: read_mask.clone(),
            };
            let page = client.search_accounts(request, &global.call_options()).await?;
            Ok((page.accounts, page.next_page_token))
        },
    )
    .await
}
