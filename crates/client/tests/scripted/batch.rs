//! Calls that handle many accounts at once.

use holdfast_api::v1::batched_change::Change;
use holdfast_wire::convert::batch;
use tonic::Response;

use super::*;

/// Answers as the service does: an account for each create, except that ids with "taken" exist.
pub(crate) fn batch_response(
    request: v1::BatchChangeAccountsRequest,
    template: Response<v1::BatchChangeAccountsResponse>,
) -> Response<v1::BatchChangeAccountsResponse> {
    let count = request.changes.len();
    assert!((2..=100).contains(&count), "{count} changes in one batch");
    let mut template = template;
    template.get_mut().results = request.changes.into_iter().map(result_of).collect();
    template
}

fn result_of(change: v1::BatchedChange) -> v1::BatchChangeResult {
    let Some(Change::Create(create)) = change.change else {
        panic!("only creates are sent");
    };
    assert!(holdfast_types::RequestId::parse(&create.request_id).is_ok());
    if create.account_id.contains("taken") {
        let problem = Problem::new(Reason::AccountExists, "scripted");
        return v1::BatchChangeResult {
            error: Some(batch::error(&problem)),
            ..v1::BatchChangeResult::default()
        };
    }
    let account = v1::Account {
        name: create.account_id,
        ..v1::Account::default()
    };
    v1::BatchChangeResult {
        account: Some(account),
        revision: 1,
        error: None,
    }
}

/// The server checks that each change has a request id.
#[tokio::test]
async fn a_batch_of_changes_gets_request_ids_and_is_repeated() {
    let server = ScriptedServer::start([fail_unknown_outcome()]).await;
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
    let server = ScriptedServer::start([fail_unknown_outcome()]).await;
    let client = client(&[&server.address]);
    let request = v1::BatchLookupAccountsRequest::default();
    client
        .batch_lookup_accounts(request, &CallOptions::default())
        .await
        .unwrap();
    assert_eq!(server.calls(), 2);
}
