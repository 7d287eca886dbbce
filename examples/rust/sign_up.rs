//! Creates an account from Rust, and retries while the cluster is unavailable.
//!
//! Usage: `sign_up HOST:PORT,HOST:PORT,... EMAIL`. `examples/README.md` says how to build it.
//!
//! Set `HOLDFAST_TLS_CA` to use TLS, and `HOLDFAST_TLS_CERT` and `HOLDFAST_TLS_KEY` if the nodes
//! require a client certificate.
//!
//! The client finds the leader, and retries a call with the same request id until its deadline. It
//! needs no service config.

use std::error::Error;
use std::time::Duration;
use std::{env, fs};

use holdfast_client::v1::{Account, CreateAccountRequest, Identifier, IdentifierKind};
use holdfast_client::{CallOptions, Client, ClientConfig, TlsOptions, new_request_id};

/// Opens connections to all nodes. The addresses are `HOST:PORT,HOST:PORT,...`.
fn connect(addresses: &str) -> Result<Client, Box<dyn Error>> {
    let tls = match env::var("HOLDFAST_TLS_CA") {
        Err(_) => None,
        Ok(ca) => Some(TlsOptions {
            ca_pem: fs::read_to_string(ca)?,
            identity_pem: match (env::var("HOLDFAST_TLS_CERT"), env::var("HOLDFAST_TLS_KEY")) {
                (Ok(cert), Ok(key)) => Some((fs::read_to_string(cert)?, fs::read_to_string(key)?)),
                _ => None,
            },
            // Every node's certificate contains this name. Client certificates must not.
            server_name: Some("node.holdfast.internal".to_owned()),
        }),
    };
    let config = ClientConfig {
        endpoints: addresses.split(',').map(str::to_owned).collect(),
        tls,
        ..ClientConfig::default()
    };
    Ok(Client::connect(config)?)
}

/// Creates the request for an account with one email address and a generated id.
fn sign_up_request(email: &str) -> CreateAccountRequest {
    let identifier = Identifier {
        kind: IdentifierKind::Email.into(),
        value: email.to_owned(),
        primary: Some(true),
        ..Identifier::default()
    };
    CreateAccountRequest {
        parent: "realms/default".to_owned(),
        account: Some(Account {
            identifiers: vec![identifier],
            ..Account::default()
        }),
        // A UUIDv7. If it is empty, the client generates one, and errors contain it as
        // `request_id`.
        request_id: new_request_id().to_string(),
        ..CreateAccountRequest::default()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [addresses, email] = arguments.as_slice() else {
        return Err("usage: sign_up HOST:PORT,HOST:PORT,... EMAIL".into());
    };
    let client = connect(addresses)?;
    let options = CallOptions::deadline(Duration::from_secs(60));
    match client.create_account(sign_up_request(email), &options).await {
        Ok(created) => println!("created {}", created.account.unwrap_or_default().name),
        Err(error) => {
            // A name of `Reason` in holdfast/v1/errors.proto. Empty if the error did not come from
            // a node.
            let reason = match error.reason.as_str() {
                "" => &error.message,
                reason => reason,
            };
            return Err(format!("{:?}: {reason}, {:?}", error.code, error.outcome).into());
        }
    }
    Ok(())
}
