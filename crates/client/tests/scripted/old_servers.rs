//! A server that is older than this client: each call says so, and none goes on with a weaker
//! meaning.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use holdfast_client::{CallOptions, ClientError, ImportOptions, Sessions, new_request_id, v1};
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

use super::client;
use super::server::{Behavior, ScriptedServer};

fn assert_says_too_old(error: &ClientError) {
    assert_eq!(error.code, Code::Unimplemented, "{error:?}");
    let advice = "the server is older than this client; upgrade the servers first";
    assert!(error.to_string().ends_with(advice), "{error}");
    assert!(!error.is_retryable());
}

/// An ItemService that answers each call with a session that has no ID.
#[derive(Clone)]
struct SessionsWithoutIds;

impl NamedService for SessionsWithoutIds {
    const NAME: &'static str = "holdfast.v1.ItemService";
}

impl UnaryService<v1::LookupItemRequest> for SessionsWithoutIds {
    type Response = v1::LookupItemResponse;
    type Future = Ready<Result<Response<Self::Response>, Status>>;

    fn call(&mut self, _: Request<v1::LookupItemRequest>) -> Self::Future {
        ready(Ok(Response::new(v1::LookupItemResponse {
            item: Some(v1::Item::default()),
            is_session: true,
            ..Default::default()
        })))
    }
}

impl Service<http::Request<tonic::body::Body>> for SessionsWithoutIds {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let mut grpc = Grpc::new(tonic_prost::ProstCodec::default());
        Box::pin(async move { Ok(grpc.unary(SessionsWithoutIds, request).await) })
    }
}

fn sessions_without_ids() -> Sessions {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = incoming.local_addr().unwrap().to_string();
    let server = Server::builder().add_service(SessionsWithoutIds);
    tokio::spawn(server.serve_with_incoming(incoming));
    client(&[&address]).sessions("realms/default", "sessions", CallOptions::default())
}

#[tokio::test]
async fn a_session_is_neither_begun_nor_kept_nor_required() {
    let sessions = sessions_without_ids();
    let without_factors = v1::GetLoginRecordResponse {
        session_stamp: "1".into(),
        ..Default::default()
    };
    assert_says_too_old(
        &sessions
            .begin(&without_factors, Default::default())
            .await
            .unwrap_err(),
    );
    assert_says_too_old(&sessions.check("token", &[]).await.unwrap_err());
    assert_says_too_old(&sessions.end_others("token").await.unwrap_err());
    assert_says_too_old(&sessions.required("token").await.unwrap_err());
}

#[tokio::test]
async fn a_missing_method_fails_the_call() {
    // The server has neither batches nor changes.
    let server = ScriptedServer::start([]).await;
    let (client, options) = (client(&[&server.address]).gathering(), CallOptions::default());
    let created = client.create_account(Default::default(), &options).await;
    assert_says_too_old(&created.unwrap_err());
    assert_eq!(server.calls(), 0);
    let watch = client.watch_accounts(Default::default(), &options).await;
    assert_says_too_old(&watch.err().unwrap());
}

#[tokio::test]
async fn an_import_sends_no_item() {
    let server = ScriptedServer::start([Behavior::IgnoreEdits]).await;
    let options = ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Upsert);
    let item = v1::ImportItem {
        index: 1,
        etag: "1".into(),
        ..Default::default()
    };
    let mut import = client(&[&server.address]).import_accounts(options, futures::stream::iter([item]));
    assert_says_too_old(&import.next().await.unwrap().unwrap_err());
    assert!(import.next().await.is_none());
    assert!(server.settled.lock().unwrap().is_empty());
}

#[tokio::test]
async fn an_export_does_not_leave_out_the_secrets() {
    let server = ScriptedServer::start([]).await;
    let request = v1::ExportAccountsRequest {
        include_secrets: true,
        ..Default::default()
    };
    let client = client(&[&server.address]);
    let export = client.export_accounts(request, &Default::default()).await;
    assert_says_too_old(&export.err().unwrap());
}
