//! Exports, also those whose streams end too early.

use super::*;

#[tokio::test]
async fn an_export_is_retried_only_before_its_first_answer() {
    let server = ScriptedServer::start([
        fail_with(Reason::NodeNotServing),
        Behavior::Answer,
        Behavior::BreakAfter(0),
    ])
    .await;
    let client = client(&[&server.address]);
    let request = v1::ExportAccountsRequest {
        parent: "realms/default".into(),
        ..Default::default()
    };
    let mut export = client
        .export_accounts(request.clone(), &CallOptions::default())
        .await
        .unwrap();
    assert_eq!(
        export.next_batch().await.unwrap().map(|batch| batch.len()),
        Some(2)
    );
    assert_eq!(export.next_batch().await.unwrap(), None);

    let mut export = client
        .export_accounts(request, &CallOptions::default())
        .await
        .unwrap();
    assert!(export.next_batch().await.unwrap().is_some());
    let error = export.next_batch().await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (Code::Unavailable, Outcome::NotApplied)
    );
    assert!(
        server.seen.lock().unwrap().iter().all(|call| !call.has_timeout),
        "an export must not have a deadline, because it may take long"
    );
}

#[tokio::test]
async fn a_stream_without_a_first_message_is_opened_again() {
    let server = ScriptedServer::start([Behavior::EndAtOnce]).await;
    let client = client(&[&server.address]);
    let request = v1::ExportAccountsRequest::default();
    let mut export = client
        .export_accounts(request, &CallOptions::default())
        .await
        .unwrap();
    assert_eq!(server.calls(), 2);
    assert!(export.next_batch().await.unwrap().is_some());
}

#[tokio::test]
async fn a_service_that_sends_no_first_message_is_unavailable() {
    let server = ScriptedServer::start(vec![Behavior::EndAtOnce; 2]).await;
    let options = CallOptions {
        attempts_max: Some(2),
        ..CallOptions::default()
    };
    let request = v1::ExportAccountsRequest::default();
    let opened = client(&[&server.address])
        .export_accounts(request, &options)
        .await;
    let Err(error) = opened else {
        panic!("an export needs its header");
    };
    assert_eq!(
        (error.code, error.outcome, server.calls()),
        (Code::Unavailable, Outcome::NotApplied, 2)
    );
}
