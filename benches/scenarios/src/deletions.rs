//! Deletes many Holdfast accounts at once, so that their grace periods all end together, and counts
//! how many of them have been purged.

use std::time::Duration;

use clap::Args;
use holdfast_bench::Population;
use holdfast_client::{CallOptions, Client, v1};
use tonic::Code;

use crate::each_account::for_each_account;
use crate::{TargetArgs, holdfast};

/// Time limit for one call.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// Which accounts to delete or count.
#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of accounts: those with the numbers from 0.
    #[arg(long)]
    accounts: u64,
    /// Seed of the accounts.
    #[arg(long)]
    seed: u32,
    /// Delete nothing, but print how many accounts have been purged.
    #[arg(long)]
    count_purged: bool,
}

/// Deletes the accounts, or counts the purged ones.
pub(crate) async fn run(args: &DeleteArgs) -> Result<(), String> {
    let client = holdfast::client(&args.target.setup(1))?;
    let population = Population {
        seed: args.seed,
        payload_bytes: 0,
    };
    let count = args.count_purged;
    let purged = for_each_account(args.accounts, move |number| {
        let client = client.clone();
        let name = format!("realms/default/accounts/{}", population.id(number));
        async move {
            if count {
                is_purged(&client, name).await.map(u64::from)
            } else {
                delete(&client, name).await.map(|()| 0)
            }
        }
    });
    let purged = purged.await?;
    if count {
        println!("{purged}");
    }
    Ok(())
}

async fn delete(client: &Client, name: String) -> Result<(), String> {
    let request = v1::DeleteAccountRequest {
        name,
        ..v1::DeleteAccountRequest::default()
    };
    let deleted = client
        .delete_account(request, &CallOptions::deadline(CALL_LIMIT))
        .await;
    deleted.map(drop).map_err(|why| why.to_string())
}

/// Whether an account is purged. Accounts that are deleted but not yet purged are still found.
async fn is_purged(client: &Client, name: String) -> Result<bool, String> {
    let request = v1::GetAccountRequest {
        name,
        ..v1::GetAccountRequest::default()
    };
    match client
        .get_account(request, &CallOptions::deadline(CALL_LIMIT))
        .await
    {
        Ok(_) => Ok(false),
        Err(error) if error.code == Code::NotFound || error.reason == "ACCOUNT_PURGED" => Ok(true),
        Err(error) => Err(error.to_string()),
    }
}
