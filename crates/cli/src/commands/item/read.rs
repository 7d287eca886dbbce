//! `holdfast item get`, `lookup` and `list`

use std::io::Write;

use clap::Args;
use holdfast_client::{Client, v1};
use holdfast_formats::json::ItemJson;
use serde_json::json;

use super::{ItemRef, collection_resource_name, escape_control_chars, print_item, value_text};
use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Maximum number of characters of a value that the table shows.
const VALUE_COLUMN_WIDTH: usize = 60;

/// Show an item.
#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    item: ItemRef,
    /// Write only the value, exactly as it is stored.
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    freshness: Freshness,
}

impl Get {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::GetItemRequest {
            name: self.item.resource_name(global),
            consistency: self.freshness.consistency()?,
        };
        let response = global.client()?.get_item(request, &global.call_options()).await?;
        if !self.raw {
            return print_item(global, response.item, None, &response.consistency_token);
        }
        let bytes = match response.item.and_then(|item| item.value) {
            Some(v1::item::Value::Json(text)) => text.into(),
            Some(v1::item::Value::Data(bytes)) => bytes,
            None => Default::default(),
        };
        let mut out = std::io::stdout().lock();
        let written = out.write_all(&bytes).and_then(|()| out.flush());
        written.map_err(|error| Failure::io("standard output", &error))
    }
}

/// Find an item by its key alone, and show it with the ID and the state of its account.
#[derive(Debug, Args)]
pub(crate) struct Lookup {
    /// A collection with unique keys.
    collection: String,
    /// The item's key.
    key: String,
    /// Also find the item if its account is banned or waits for its purge.
    #[arg(long)]
    include_inactive: bool,
    #[command(flatten)]
    freshness: Freshness,
}

impl Lookup {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::LookupItemRequest {
            parent: global.realm_name(),
            collection: self.collection.clone(),
            key: self.key.clone(),
            read_mask: None,
            include_inactive: self.include_inactive,
            consistency: self.freshness.consistency()?,
        };
        let response = global
            .client()?
            .lookup_item(request, &global.call_options())
            .await?;
        let state = Some(response.account_state());
        print_item(global, response.item, state, &response.consistency_token)
    }
}

/// List the items of an account, sorted by collection and key.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID of the account, or `-` for all accounts or a collection of the realm.
    account: String,
    /// Only this collection. `_held` has the items that a legal hold keeps.
    #[arg(default_value = "-")]
    collection: String,
    /// Only items whose keys begin with this text. Needs a collection.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Only items with this key or a greater one. Needs a collection.
    #[arg(long, value_name = "KEY")]
    start_key: Option<String>,
    /// Only items with a key less than this one. Needs a collection.
    #[arg(long, value_name = "KEY")]
    end_key: Option<String>,
    /// Begin with the greatest key. Needs one collection of one account, or of the realm.
    #[arg(long)]
    descending: bool,
    /// With `-` and no collection: also list the realm's own items.
    #[arg(long)]
    include_realm_items: bool,
    /// Maximum number of items to show. 0 shows all.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    freshness: Freshness,
}

impl List {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::ListItemsRequest {
            parent: collection_resource_name(global, &self.account, &self.collection),
            prefix: self.prefix.clone().unwrap_or_default(),
            start_key: self.start_key.clone().unwrap_or_default(),
            end_key: self.end_key.clone().unwrap_or_default(),
            descending: self.descending,
            include_realm_items: self.include_realm_items,
            consistency: self.freshness.consistency()?,
            ..v1::ListItemsRequest::default()
        };
        let limit = Some(self.limit).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        // The ACCOUNT column is shown only when listing the items of all accounts.
        let first_column = usize::from(self.account != "-");
        let mut rows = Vec::new();
        let show = |item: ItemJson| match global.output {
            Format::Json => output::print_line(&json!(item).to_string()),
            Format::Human => {
                rows.push(item_row(item).split_off(first_column));
                Ok(())
            }
        };
        let has_more = for_each_item(&global.client()?, global, request, limit, show).await?;
        if !rows.is_empty() {
            output::print_line(&output::format_table(
                &["ACCOUNT", "COLLECTION", "KEY", "ETAG", "EXPIRES", "VALUE"][first_column..],
                rows,
            ))?;
        }
        if has_more {
            note!("there may be more items; --limit 0 shows all");
        }
        Ok(())
    }
}

fn item_row(item: ItemJson) -> Vec<String> {
    let mut value = value_text(&item);
    if let Some((at, _)) = value.char_indices().nth(VALUE_COLUMN_WIDTH) {
        value.replace_range(at.., "…");
    }
    vec![
        item.account_id,
        item.collection,
        escape_control_chars(&item.key),
        item.etag,
        item.expire_time.unwrap_or_default(),
        value,
    ]
}

/// Calls a function for each of the first `limit` items of a list. Returns whether there may be
/// more.
pub(super) async fn for_each_item(
    client: &Client,
    global: &Global,
    mut request: v1::ListItemsRequest,
    mut limit: usize,
    mut visit: impl FnMut(ItemJson) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    loop {
        request.page_size = i32::try_from(limit).unwrap_or(i32::MAX);
        let page = client.list_items(request.clone(), &global.call_options()).await?;
        limit = limit.saturating_sub(page.items.len());
        page.items.into_iter().try_for_each(|item| visit(item.into()))?;
        if limit == 0 || page.next_page_token.is_empty() {
            return Ok(!page.next_page_token.is_empty());
        }
        request.page_token = page.next_page_token;
    }
}
