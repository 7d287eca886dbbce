//! Changes that the client combines into batches.

use futures::future::join_all;
use holdfast_api::v1::batched_change::Change;
use holdfast_wire::convert::batch;
use tonic::Response;

use super::*;

/// Answers as the service does: an account for each create, except that ids with "taken" exist.
/// Accounts with "large" do not fit into the answer.
pub(crate) fn answer(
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
        account: Some(account).filter(|account| !account.name.contains("large")),
        revision: 1,
        error: None,
    }
}

fn create(account_id: String) -> v1::CreateAccountRequest {
    v1::CreateAccountRequest {
        account_id,
        ..v1::CreateAccountRequest::default()
    }
}

#[tokio::test]
async fn concurrent_changes_share_batches_and_get_their_own_results() {
    let server = Scripted::start([]).await;
    let gather = client(&[&server.address]).gather("realms/default", CallOptions::default());
    let ids: Vec<String> = (0..300)
        .map(|number| match number % 3 {
            0 => format!("taken{number}"),
            _ => format!("account{number}"),
        })
        .collect();
    let answers = join_all(ids.iter().map(|id| gather.create_account(create(id.clone())))).await;
    for (id, answer) in ids.iter().zip(answers) {
        match answer {
            // A change may be the only one that waits. The server answers it without an account.
            Ok(created) => assert!(created.account.is_none_or(|account| account.name == *id)),
            Err(error) => {
                assert!(id.starts_with("taken"), "{error:?}");
                assert_eq!(
                    (error.reason.as_str(), error.outcome),
                    ("ACCOUNT_EXISTS", Outcome::NotApplied)
                );
                assert!(error.request_id.is_some());
            }
        }
    }
    assert!((3..=20).contains(&server.calls()), "{} calls", server.calls());
}

/// It has the same request id, so it has no second effect, and the answer has the account.
#[tokio::test]
async fn a_change_whose_account_did_not_fit_is_sent_again_alone() {
    let server = Scripted::start([]).await;
    let gather = client(&[&server.address]).gather("realms/default", CallOptions::default());
    let answers =
        join_all((0..10).map(|number| gather.create_account(create(format!("large{number}"))))).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    let seen = server.seen.lock().unwrap().clone();
    let alone = seen.iter().filter(|call| !call.request_id.is_empty());
    assert_eq!(alone.count(), 10);
}

#[tokio::test]
async fn changes_are_sent_alone_to_an_earlier_release() {
    let unimplemented = Act::Fail(Status::unimplemented("it does not know batches"));
    let server = Scripted::start([unimplemented]).await;
    let gather = client(&[&server.address]).gather("realms/default", CallOptions::default());
    let answers =
        join_all((0..20).map(|number| gather.create_account(create(format!("account{number}"))))).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    assert_eq!(server.calls(), 21);
}
