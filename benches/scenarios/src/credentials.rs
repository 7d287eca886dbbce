//! Gives accounts a password hash, so that their login records have what a login needs.

use std::time::Duration;

use clap::Args;
use holdfast_bench::Population;
use holdfast_client::v1::credential::Value;
use holdfast_client::{CallOptions, Client, v1};

use crate::each_account::for_each_account;
use crate::{TargetArgs, holdfast};

/// Time limit for one call.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// An invented hash with the length of a real one. Holdfast stores hashes but does not verify them.
const HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$c2FsdCBvZiAxNiBieXRlcw$c3RhbmRzIGZvciBhIGRpZ2VzdCBvZiAzMiBieXRlcyE";

/// Which accounts get a password hash.
#[derive(Debug, Args)]
pub(crate) struct CredentialsArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of accounts: those with the numbers from 0.
    #[arg(long)]
    accounts: u64,
    /// Seed of the accounts.
    #[arg(long, default_value_t = 1)]
    seed: u32,
}

/// Adds the hashes. Accounts that have one keep it.
pub(crate) async fn run(args: &CredentialsArgs) -> Result<(), String> {
    let client = holdfast::client(&args.target.setup(1))?;
    let population = Population {
        seed: args.seed,
        payload_bytes: 0,
    };
    let added = for_each_account(args.accounts, move |number| {
        let client = client.clone();
        let name = format!("realms/default/accounts/{}", population.id(number));
        async move { add(&client, name).await }
    });
    println!("{} password hashes added", added.await?);
    Ok(())
}

async fn add(client: &Client, name: String) -> Result<u64, String> {
    let hash = v1::PasswordHash {
        hash: HASH.to_owned(),
    };
    let request = v1::AddCredentialRequest {
        name,
        credential: Some(v1::Credential {
            value: Some(Value::PasswordHash(hash)),
            ..v1::Credential::default()
        }),
        ..v1::AddCredentialRequest::default()
    };
    match client
        .add_credential(request, &CallOptions::deadline(CALL_LIMIT))
        .await
    {
        Ok(_) => Ok(1),
        Err(error) if error.reason == "CREDENTIAL_EXISTS" => Ok(0),
        Err(error) => Err(error.to_string()),
    }
}
