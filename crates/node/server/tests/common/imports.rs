//! A test helper that imports accounts with any import options.

use holdfast_wire::v1;
use holdfast_wire::v1::account_service_client::AccountServiceClient;
use holdfast_wire::v1::import_accounts_request::Payload;
use tonic::Status;
use tonic::transport::Channel;

use super::request_id;

/// Imports accounts into the default realm, and waits for the end of the stream.
pub(crate) async fn import_all(
    mut accounts: AccountServiceClient<Channel>,
    options: v1::ImportOptions,
    items: Vec<v1::ImportItem>,
) -> Result<(), Status> {
    let options = v1::ImportOptions {
        parent: "realms/default".into(),
        import_id: request_id(),
        ..options
    };
    let payloads = [
        Payload::Options(options),
        Payload::Batch(v1::ImportBatch { items }),
    ];
    let messages = payloads.map(|payload| v1::ImportAccountsRequest {
        payload: Some(payload),
    });
    let mut answers = accounts
        .import_accounts(futures::stream::iter(messages))
        .await?
        .into_inner();
    while answers.message().await?.is_some() {}
    Ok(())
}
