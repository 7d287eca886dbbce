//! Finds an account by its email address.

use std::time::Duration;

use holdfast_client::v1::{IdentifierKind, IdentifierReference, LookupAccountRequest};
use holdfast_client::{CallOptions, Client, ClientConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // By default, three nodes on this machine. Set `endpoints` for other clusters.
    let client = Client::connect(ClientConfig::default())?;
    let email = IdentifierReference {
        kind: IdentifierKind::Email.into(),
        value: "ada@example.com".into(),
        ..Default::default()
    };
    let request = LookupAccountRequest {
        parent: "realms/default".into(),
        identifier: Some(email),
        ..Default::default()
    };
    let options = CallOptions::deadline(Duration::from_secs(2));
    let found = client.lookup_account(request, &options).await?;
    println!("{}", found.account.unwrap_or_default().display_name);
    Ok(())
}
