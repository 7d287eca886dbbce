//! `holdfast item …`

mod change;
mod journal;
mod read;
mod transact;
mod transfer;

use std::io::Read;
use std::path::Path;

use clap::{Args, Subcommand};
use holdfast_client::v1;
use holdfast_formats::files;
use holdfast_formats::json::ItemJson;
use serde_json::json;

use crate::terminal::args::{Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Read, write, export and import the items that services keep under accounts or the realm.
#[derive(Debug, Subcommand)]
pub(crate) enum Item {
    Get(read::Get),
    Lookup(read::Lookup),
    List(read::List),
    Put(change::Put),
    Update(change::Update),
    Delete(change::Delete),
    Take(change::Take),
    Add(change::Add),
    Transact(transact::Transact),
    Export(transfer::Export),
    Import(transfer::Import),
}

/// Runs the command.
pub(crate) async fn run(command: &Item, global: &Global) -> Result<(), Failure> {
    match command {
        Item::Get(get) => get.run(global).await,
        Item::Lookup(lookup) => lookup.run(global).await,
        Item::List(list) => list.run(global).await,
        Item::Put(put) => put.run(global).await,
        Item::Update(update) => update.run(global).await,
        Item::Delete(delete) => delete.run(global).await,
        Item::Take(take) => take.run(global).await,
        Item::Add(add) => add.run(global).await,
        Item::Transact(transact) => transact.run(global).await,
        Item::Export(export) => export.run(global).await,
        Item::Import(import) => import.run(global).await,
    }
}

/// The arguments that name an item.
#[derive(Debug, Args)]
struct ItemRef {
    /// ID of the account. Use `-` for a realm-owned collection, or to find the account by a unique
    /// key.
    account: String,
    /// The collection.
    collection: String,
    /// The item's key.
    key: String,
}

impl ItemRef {
    fn resource_name(&self, global: &Global) -> String {
        format!(
            "{}/items/{}",
            collection_resource_name(global, &self.account, &self.collection),
            self.key
        )
    }
}

fn collection_resource_name(global: &Global, account: &str, collection: &str) -> String {
    format!("{}/collections/{collection}", global.account_name(account))
}

/// Opens a file, or standard input.
fn open_input(path: &Path) -> std::io::Result<Box<dyn Read>> {
    Ok(if files::is_stdin(path) {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    })
}

/// Escapes the control characters in a key or value, which applications control, for display in a
/// terminal.
fn escape_control_chars(text: &str) -> String {
    let escaped = |c: char| {
        if c.is_control() {
            c.escape_default().to_string()
        } else {
            c.to_string()
        }
    };
    text.chars().map(escaped).collect()
}

pub(super) fn value_text(item: &ItemJson) -> String {
    let data = item.data.as_ref().map(|data| format!("base64:{data}"));
    item.json
        .as_deref()
        .map(escape_control_chars)
        .or(data)
        .unwrap_or_default()
}

/// Prints the item of a response. `state` is the state of its account, if the item was found by its
/// key alone.
fn print_item(
    global: &Global,
    item: Option<v1::Item>,
    state: Option<v1::AccountState>,
    token: &[u8],
) -> Result<(), Failure> {
    let item = ItemJson::from(item.unwrap_or_default());
    let mut document = json!({ "item": item, "consistency_token": consistency_token_text(token) });
    let mut fields = Vec::new();
    if let Some(state) = state.filter(|state| *state != v1::AccountState::Unspecified) {
        let state = state.as_str_name().trim_start_matches("ACCOUNT_STATE_");
        document["account_id"] = item.account_id.clone().into();
        document["account_state"] = state.into();
        fields = vec![("account", item.account_id.clone()), ("state", state.to_owned())];
    }
    fields.extend([
        ("key", escape_control_chars(&item.key)),
        ("value", value_text(&item)),
        ("etag", item.etag.clone()),
        ("updated", item.update_time.clone().unwrap_or_default()),
        ("expires", item.expire_time.clone().unwrap_or_default()),
    ]);
    output::print_result(global.output, &document, || output::format_fields(&fields))
}
