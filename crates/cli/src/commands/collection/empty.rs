//! `holdfast collection empty`

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_client::{Client, ClientError, v1};
use holdfast_types::counted;
use holdfast_wire::convert::items::account_of;
use serde_json::json;

use crate::terminal::args::{Global, Why};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// The most items of a page.
const PAGE_ITEMS: i32 = 1_000;
/// The most deletions in flight.
const IN_FLIGHT: usize = 64;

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
    why: Why,
}

impl Empty {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        // `-` would list all collections.
        if self.name == "-" {
            return Err(Failure::usage("name one collection"));
        }
        if self.confirm != self.name {
            return Err(Failure::usage("--confirm: must be the name of the collection"));
        }
        let (client, mut emptied) = (global.client()?, 0);
        self.walk(&client, global, &mut emptied).await.map_err(|error| {
            let mut failure = Failure::from(error);
            // The usual hint names a request ID, and each account has its own.
            if emptied > 0 || failure.exit == Exit::UnknownOutcome {
                failure.message += "; some items may be deleted already";
                failure = failure.hint("run the same command again");
            }
            failure
        })?;
        let document = json!({ "collection": self.name, "owners": emptied });
        output::result(global.output, &document, || {
            format!(
                "deleted the items of {} in {}",
                counted(emptied, "owner", "owners"),
                self.name
            )
        })
    }

    async fn walk(&self, client: &Client, global: &Global, emptied: &mut u64) -> Result<(), ClientError> {
        let mut request = v1::ListItemsRequest {
            parent: format!("{}/collections/{}", global.account_name("-"), self.name),
            page_size: PAGE_ITEMS,
            ..Default::default()
        };
        loop {
            let page = client.list_items(request.clone(), &global.call()).await?;
            let mut owners: Vec<_> = page.items.iter().map(|item| account_of(&item.name)).collect();
            owners.dedup();
            let deletions = stream::iter(owners).map(|owner| self.delete(client, global, owner));
            let mut deletions = deletions.buffer_unordered(IN_FLIGHT);
            while deletions.try_next().await?.is_some() {
                *emptied += 1;
            }
            if page.next_page_token.is_empty() {
                return Ok(());
            }
            request.page_token.clone_from(&page.next_page_token);
        }
    }

    async fn delete(&self, client: &Client, global: &Global, owner: &str) -> Result<(), ClientError> {
        let request = v1::DeleteCollectionRequest {
            name: format!("{owner}/collections/{}", self.name),
            context: self.why.context(),
            ..Default::default()
        };
        match client.delete_collection(request, &global.call()).await {
            Err(error) if error.reason == "ACCOUNT_PURGED" => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}
