//! `holdfast collection empty`

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_client::{Client, ClientError, v1};
use holdfast_types::counted;
use holdfast_wire::convert::items::account_of;
use serde_json::json;

use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Maximum number of items in one page of the scan.
const PAGE_ITEMS_MAX: i32 = 1_000;
/// Maximum number of concurrent delete requests.
const DELETES_IN_FLIGHT_MAX: usize = 64;

/// Delete the items of all accounts in a collection, or those of the realm.
///
/// This ends the sessions in a plain collection. The command scans all items of the realm, and can
/// miss one that is written during the scan. After an interruption, run it again.
#[derive(Debug, Args)]
pub(crate) struct Empty {
    /// Name of the collection.
    name: String,
    /// The collection's name again, as a confirmation.
    #[arg(long, value_name = "NAME")]
    confirm: String,
    #[command(flatten)]
    why: AuditArgs,
}

impl Empty {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        // Refuse `-`, because the API treats it as a wildcard for all collections.
        if self.name == "-" {
            return Err(Failure::usage("name one collection"));
        }
        if self.confirm != self.name {
            return Err(Failure::usage("--confirm: must be the name of the collection"));
        }
        let (client, mut emptied) = (global.client()?, 0);
        self.delete_all(&client, global, &mut emptied)
            .await
            .map_err(|error| {
                let mut failure = Failure::from(error);
                // Replace the default hint. It names one request ID, but each account's deletion
                // has its own request ID.
                if emptied > 0 || failure.exit == Exit::UnknownOutcome {
                    failure.message += "; some items may be deleted already";
                    failure = failure.hint("run the same command again");
                }
                failure
            })?;
        let document = json!({ "collection": self.name, "owners": emptied });
        output::print_result(global.output, &document, || {
            format!(
                "deleted the items of {} in {}",
                counted(emptied, "owner", "owners"),
                self.name
            )
        })
    }

    async fn delete_all(
        &self,
        client: &Client,
        global: &Global,
        emptied: &mut u64,
    ) -> Result<(), ClientError> {
        let mut request = v1::ListItemsRequest {
            parent: format!("{}/collections/{}", global.account_name("-"), self.name),
            page_size: PAGE_ITEMS_MAX,
            ..Default::default()
        };
        loop {
            let page = client.list_items(request.clone(), &global.call_options()).await?;
            let mut owners: Vec<_> = page.items.iter().map(|item| account_of(&item.name)).collect();
            owners.dedup();
            let deletions = stream::iter(owners).map(|owner| self.delete_owner_items(client, global, owner));
            let mut deletions = deletions.buffer_unordered(DELETES_IN_FLIGHT_MAX);
            while deletions.try_next().await?.is_some() {
                *emptied += 1;
            }
            if page.next_page_token.is_empty() {
                return Ok(());
            }
            request.page_token.clone_from(&page.next_page_token);
        }
    }

    async fn delete_owner_items(
        &self,
        client: &Client,
        global: &Global,
        owner: &str,
    ) -> Result<(), ClientError> {
        let request = v1::DeleteCollectionRequest {
            name: format!("{owner}/collections/{}", self.name),
            context: self.why.request_context(),
            ..Default::default()
        };
        match client.delete_collection(request, &global.call_options()).await {
            Err(error) if error.reason == "ACCOUNT_PURGED" => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}
