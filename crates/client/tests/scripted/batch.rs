//! Calls that handle many accounts at once.

use holdfast_api::v1::batched_change::Change;

use super::*;

/// The server checks that each change has a request id.
#[tokio::test]
async fn a_batch_of_changes_gets_request_ids_and_is_repeated() {
    let server = Scripted::start([unknown()]).await;
    let client = client(&[&server.address]);
    let create = |id: &str| v1::BatchedChange {
        change: Some(Change::Create(v1::CreateAccountRequest {
            account_id: id.into(),
            ..v1::CreateAccountRequest::default()
        })),
    };
    let request = v1::BatchChangeAccountsRequest {
        changes: vec![create("ann"), create("taken")],
        ..v1::BatchChangeAccountsRequest::default()
    };
    let answer = client
        .batch_change_accounts(request, &CallOptions::default())
        .await;
    let results = answer.unwrap().results;
    assert_eq!(server.calls(), 2);
    assert_eq!((results[0].revision, &results[0].error), (1, &None));
    assert_eq!(results[1].error.as_ref().unwrap().reason, "ACCOUNT_EXISTS");
}

#[tokio::test]
async fn a_batch_of_lookups_needs_no_request_id() {
    let server = Scripted::start([unknown()]).await;
    let client = client(&[&server.address]);
    let request = v1::BatchLookupAccountsRequest::default();
    client
        .batch_lookup_accounts(request, &CallOptions::default())
        .await
        .unwrap();
    assert_eq!(server.calls(), 2);
}
