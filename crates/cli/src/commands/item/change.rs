//! `holdfast item put`, `update`, `delete`, `take` and `add`

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use holdfast_accounts::limits::ITEM_VALUE_BYTES_MAX;
use holdfast_client::v1;
use holdfast_client::v1::put_item_request::Value;
use holdfast_formats::json::{self, time_text};
use holdfast_wire::convert::time;
use prost_types::Timestamp;
use serde_json::json;

use super::{ItemRef, collection_resource_name, open_input, print_item};
use crate::terminal::args::{ChangeArgs, Global, consistency_token_text, duration_with_unit, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// When an item expires.
#[derive(Debug, Args)]
struct Expiry {
    /// The item expires after this time, such as 10m or 30d.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit)]
    ttl: Option<Duration>,
    /// The item expires at this time, such as 2027-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = json::time, conflicts_with = "ttl")]
    expire_time: Option<Timestamp>,
}

/// Where the value of an item comes from.
#[derive(Debug, Args)]
struct ValueSource {
    /// The value, as JSON.
    #[arg(long, value_name = "TEXT", group = "value", allow_hyphen_values = true)]
    json: Option<String>,
    /// A file with the value as JSON (`-`: standard input).
    #[arg(long, value_name = "FILE", group = "value")]
    json_from: Option<PathBuf>,
    /// A file whose bytes are the value (`-`: standard input).
    #[arg(long, value_name = "FILE", group = "value")]
    data_from: Option<PathBuf>,
}

impl ValueSource {
    fn read_value(&self) -> Result<Option<Value>, Failure> {
        Ok(match (&self.json_from, &self.data_from) {
            (Some(path), _) => Some(Value::Json(read_json_file(path)?)),
            (_, Some(path)) => Some(Value::Data(read_value_file(path)?.into())),
            _ => self.json.clone().map(Value::Json),
        })
    }
}

/// Store an item. It replaces the one with the same key.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("value").required(true)))]
pub(crate) struct Put {
    #[command(flatten)]
    item: ItemRef,
    #[command(flatten)]
    source: ValueSource,
    #[command(flatten)]
    expiry: Expiry,
    /// Store only if the item has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    /// Store only if there is no such item.
    #[arg(long, conflicts_with = "etag")]
    if_absent: bool,
    /// For a new session: the session stamp of the account's login record.
    #[arg(long, value_name = "STAMP", value_parser = not_empty)]
    session_stamp: Option<String>,
    /// Why the new session needs no second factor, such as impersonation.
    #[arg(long, value_name = "REASON", requires = "session_stamp", value_parser = not_empty)]
    second_factor_waiver: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Put {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::PutItemRequest {
            name: self.item.resource_name(global),
            value: self.source.read_value()?,
            ttl: self.expiry.ttl.map(time::duration),
            expire_time: self.expiry.expire_time,
            etag: self.etag.clone().unwrap_or_default(),
            if_absent: self.if_absent,
            restored_update_time: None,
            session_stamp: self.session_stamp.clone().unwrap_or_default(),
            second_factor_waiver: self.second_factor_waiver.clone().unwrap_or_default(),
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
        };
        let response = global.client()?.put_item(request, &global.call_options()).await?;
        print_stored_item(
            global,
            &response.etag,
            response.expire_time,
            &response.consistency_token,
        )
    }
}

/// Change the value or the expiry of an existing item.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("value")))]
#[command(group(ArgGroup::new("new").required(true).multiple(true).args(UPDATE_OPTIONS)))]
pub(crate) struct Update {
    #[command(flatten)]
    item: ItemRef,
    #[command(flatten)]
    source: ValueSource,
    #[command(flatten)]
    expiry: Expiry,
    /// The item no longer expires.
    #[arg(long, conflicts_with_all = ["value", "ttl", "expire_time"])]
    remove_expiry: bool,
    /// Change only if the item has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The options of `item update`, of which at least one is required.
const UPDATE_OPTIONS: [&str; 6] = [
    "remove_expiry",
    "json",
    "json_from",
    "data_from",
    "ttl",
    "expire_time",
];

impl Update {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::UpdateItemRequest {
            remove_expiry: self.remove_expiry,
            name: self.item.resource_name(global),
            value: self.source.read_value()?.map(|value| match value {
                Value::Data(data) => v1::update_item_request::Value::Data(data),
                Value::Json(text) => v1::update_item_request::Value::Json(text),
            }),
            ttl: self.expiry.ttl.map(time::duration),
            expire_time: self.expiry.expire_time,
            etag: self.etag.clone().unwrap_or_default(),
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
        };
        let response = global
            .client()?
            .update_item(request, &global.call_options())
            .await?;
        print_stored_item(
            global,
            &response.etag,
            response.expire_time,
            &response.consistency_token,
        )
    }
}

fn print_stored_item(
    global: &Global,
    etag: &str,
    expire_time: Option<Timestamp>,
    token: &[u8],
) -> Result<(), Failure> {
    let expires = expire_time.map(time_text);
    let document =
        json!({ "etag": etag, "expire_time": expires, "consistency_token": consistency_token_text(token) });
    let until = expires.map(|time| format!(", until {time}")).unwrap_or_default();
    let shown = output::print_result(global.output, &document, || {
        format!("stored with etag {etag}{until}")
    });
    shown.map_err(|failure| failure.after_successful_change("the item was stored"))
}

/// Reads an item value from a file. Reading stops as soon as the size limit is exceeded.
fn read_value_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = open_input(path).and_then(|file| {
        file.take(u64::from(ITEM_VALUE_BYTES_MAX) + 1)
            .read_to_end(&mut bytes)
    });
    if read.map_err(|error| Failure::io(path.display(), &error))? > ITEM_VALUE_BYTES_MAX as usize {
        return Err(Failure::usage(format!(
            "{}: a value has at most {ITEM_VALUE_BYTES_MAX} bytes",
            path.display()
        )));
    }
    Ok(bytes)
}

fn read_json_file(path: &Path) -> Result<String, Failure> {
    holdfast_text::read(&*read_value_file(path)?)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

/// Delete an item, or all items of an account or the realm in a collection.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// ID of the account. Use `-` for a realm-owned collection, or to find the account by a unique
    /// key.
    account: String,
    /// The collection.
    collection: String,
    /// The item's key.
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// Delete all items of the collection instead.
    #[arg(long, conflicts_with_all = ["key", "etag"])]
    all: bool,
    /// Delete only if the item has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Delete {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let (client, options) = (global.client()?, global.call_options());
        let name = collection_resource_name(global, &self.account, &self.collection);
        let (request_id, context) = (self.change.request_id(), self.change.why.request_context());
        let token = match &self.key {
            Some(key) => {
                let request = v1::DeleteItemRequest {
                    name: format!("{name}/items/{key}"),
                    etag: self.etag.clone().unwrap_or_default(),
                    allow_missing: false,
                    request_id,
                    context,
                };
                client.delete_item(request, &options).await?.consistency_token
            }
            None => {
                let request = v1::DeleteCollectionRequest {
                    name,
                    request_id,
                    context,
                };
                client
                    .delete_collection(request, &options)
                    .await?
                    .consistency_token
            }
        };
        let document = json!({ "consistency_token": consistency_token_text(&token) });
        output::print_result(global.output, &document, || "deleted".to_owned())
            .map_err(|failure| failure.after_successful_change("it was deleted"))
    }
}

/// Read and delete an item atomically, so that only one request gets it.
#[derive(Debug, Args)]
pub(crate) struct Take {
    #[command(flatten)]
    item: ItemRef,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Take {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::TakeItemRequest {
            name: self.item.resource_name(global),
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
        };
        let again = format!(
            "the item was taken, and `--request-id {}` shows it again",
            request.request_id
        );
        let response = global
            .client()?
            .take_item(request, &global.call_options())
            .await?;
        let state = (self.item.account == "-").then(|| response.account_state());
        print_item(global, response.item, state, &response.consistency_token)
            .map_err(|failure| failure.after_successful_change(again))
    }
}

/// Add to a counter atomically, and show its value. An absent item counts as 0.
///
/// An existing counter keeps its expiry.
#[derive(Debug, Args)]
pub(crate) struct Add {
    #[command(flatten)]
    item: ItemRef,
    /// What to add. May be negative.
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    delta: i64,
    /// Fail and change nothing if the result would be less than this.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    minimum: Option<i64>,
    /// Fail and change nothing if the result would be greater than this.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    maximum: Option<i64>,
    #[command(flatten)]
    expiry: Expiry,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Add {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let Add {
            delta,
            minimum,
            maximum,
            ..
        } = *self;
        let increment = minimum.or(maximum).map(|_| v1::ItemIncrement {
            delta,
            minimum,
            maximum,
        });
        let request = v1::IncrementItemRequest {
            name: self.item.resource_name(global),
            delta: increment.map_or(delta, |_| 0),
            increment,
            ttl: self.expiry.ttl.map(time::duration),
            expire_time: self.expiry.expire_time,
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
        };
        let response = global
            .client()?
            .increment_item(request, &global.call_options())
            .await?;
        let document = json!({
            "value": response.value,
            "etag": response.etag,
            "expire_time": response.expire_time.map(time_text),
            "consistency_token": consistency_token_text(&response.consistency_token),
        });
        let shown = output::print_result(global.output, &document, || response.value.to_string());
        shown.map_err(|failure| failure.after_successful_change("the counter was changed"))
    }
}
