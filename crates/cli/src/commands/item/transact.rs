//! `holdfast item transact`

use std::io::Read;

use clap::{ArgGroup, Args};
use holdfast_client::v1;
use holdfast_formats::json::ItemJson;
use holdfast_wire::json::Method;
use prost::Message;
use serde_json::json;

use super::{escape_control_chars, open_input, value_text};
use crate::terminal::args::{ChangeArgs, Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Maximum size of a request in JSON. It allows the largest values with every byte escaped.
const REQUEST_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Run a transaction: check conditions, then change items and fields of up to 25 accounts
/// atomically.
///
/// The transaction is a request of ItemService/Transact as JSON. It may have IDs in place of the
/// names of accounts, and needs no `parent`. Its request ID and context come from the options.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("transaction").required(true)))]
pub(crate) struct Transact {
    /// The transaction.
    #[arg(long, value_name = "TEXT", group = "transaction")]
    json: Option<String>,
    /// A file with the transaction (`-`: standard input).
    #[arg(long, value_name = "FILE", group = "transaction")]
    json_from: Option<std::path::PathBuf>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Transact {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let mut request = self.read_request()?;
        if !request.request_id.is_empty() || request.context.is_some() {
            let why = "the transaction cannot have `requestId` or `context`; use --request-id, --actor and --reason";
            return Err(Failure::usage(why));
        }
        (request.request_id, request.context) = (self.change.request_id(), self.change.why.request_context());
        if !request.parts.is_empty() && request.parent.is_empty() {
            request.parent = global.realm_name();
        }
        let names = request.parts.iter_mut().map(|part| &mut part.name);
        for name in names.chain([&mut request.name]).filter(|name| !name.is_empty()) {
            *name = global.account_name(name);
        }
        let creates = request.parts.iter().any(|part| part.new_account.is_some());
        let mut response = Box::pin(global.client()?.transact(request, &global.call_options())).await?;
        if response.parts.is_empty() {
            let (item_etag, revision) = (response.item_etag, response.revision);
            response
                .parts
                .push(v1::TransactionPartResult { item_etag, revision });
        }
        let parts = response.parts.iter();
        let parts = parts.map(|part| json!({ "item_etag": part.item_etag, "revision": part.revision }));
        let mut document = json!({
            "parts": parts.collect::<Vec<_>>(),
            "counters": response.counters,
            "consistency_token": consistency_token_text(&response.consistency_token),
        });
        let mut lines = vec!["done".to_owned()];
        if !response.counters.is_empty() {
            let counters: Vec<String> = response.counters.iter().map(i64::to_string).collect();
            lines[0] += &format!("; counters: {}", counters.join(", "));
        }
        if let Some(account) = response.account.filter(|_| creates) {
            lines.push(format!("created {}", account.account_id));
            document["account_id"] = account.account_id.into();
        }
        if !response.taken.is_empty() {
            let taken: Vec<ItemJson> = response.taken.into_iter().map(Into::into).collect();
            lines.extend(
                taken
                    .iter()
                    .map(|item| format!("took {}: {}", escape_control_chars(&item.key), value_text(item))),
            );
            document["taken"] = json!(taken);
        }
        let shown = output::print_result(global.output, &document, || lines.join("\n"));
        shown.map_err(|failure| failure.after_successful_change("the transaction took effect"))
    }

    fn read_request(&self) -> Result<v1::TransactRequest, Failure> {
        let mut text = self.json.clone().unwrap_or_default().into_bytes();
        if let Some(path) = &self.json_from {
            let read =
                open_input(path).and_then(|file| file.take(REQUEST_BYTES_MAX + 1).read_to_end(&mut text));
            if read.map_err(|error| Failure::io(path.display(), &error))? as u64 > REQUEST_BYTES_MAX {
                return Err(Failure::usage(format!("{}: has more than 8 MiB", path.display())));
            }
        }
        let method = Method::at("/holdfast.v1.ItemService/Transact").expect("the API has this method");
        let encoded = method
            .request_from_json(&text)
            .map_err(|problem| Failure::usage(problem.message))?;
        v1::TransactRequest::decode(&encoded[..]).map_err(|error| Failure::usage(error.to_string()))
    }
}
