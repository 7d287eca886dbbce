//! The stream of changes against servers that follow a script: where it continues after a failure.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use futures::{Stream, StreamExt, stream};
use holdfast_api::v1::change_service_server::{ChangeService, ChangeServiceServer};
use holdfast_api::v1::watch_accounts_request::Start;
use holdfast_client::{CallOptions, Client, ClientConfig, v1};
use holdfast_wire::status::{Problem, Reason};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

/// The cursors of the messages in one stream, and the error that ends it. Without `end`, the stream
/// stays open.
#[derive(Clone)]
struct Script {
    cursors: Vec<&'static str>,
    end: Option<Status>,
}

/// A server that answers each new stream with its next script.
#[derive(Clone, Default)]
struct ScriptedServer {
    scripts: Arc<Mutex<VecDeque<Script>>>,
    /// Where each stream was asked to begin.
    starts: Arc<Mutex<Vec<Option<Start>>>>,
    leads: bool,
    address: String,
}

impl ScriptedServer {
    async fn start(leads: bool, scripts: impl IntoIterator<Item = Script>) -> Self {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let scripted = ScriptedServer {
            scripts: Arc::new(Mutex::new(scripts.into_iter().collect())),
            address: incoming.local_addr().unwrap().to_string(),
            leads,
            ..Self::default()
        };
        let service = ChangeServiceServer::new(scripted.clone());
        tokio::spawn(
            Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming),
        );
        scripted
    }

    fn start_positions(&self) -> Vec<Option<Start>> {
        self.starts.lock().unwrap().clone()
    }
}

#[tonic::async_trait]
impl ChangeService for ScriptedServer {
    type WatchAccountsStream = Pin<Box<dyn Stream<Item = Result<v1::WatchAccountsResponse, Status>> + Send>>;

    async fn watch_accounts(
        &self,
        request: Request<v1::WatchAccountsRequest>,
    ) -> Result<Response<Self::WatchAccountsStream>, Status> {
        self.starts.lock().unwrap().push(request.into_inner().start);
        let script = self.scripts.lock().unwrap().pop_front();
        let Some(Script { cursors, end }) = script else {
            return Err(Status::unimplemented("not in the script"));
        };
        let from_leader = self.leads;
        let messages = cursors.into_iter().map(move |cursor| {
            Ok(v1::WatchAccountsResponse {
                cursor: cursor.into(),
                from_leader,
                ..v1::WatchAccountsResponse::default()
            })
        });
        let end = match end {
            Some(status) => stream::iter([Err(status)]).boxed(),
            None => stream::pending().boxed(),
        };
        let mut response: Response<Self::WatchAccountsStream> =
            Response::new(Box::pin(stream::iter(messages).chain(end)));
        if self.leads {
            let leader = self.address.parse().unwrap();
            response.metadata_mut().insert("holdfast-leader", leader);
        }
        Ok(response)
    }

    async fn list_account_changes(
        &self,
        _: Request<v1::ListAccountChangesRequest>,
    ) -> Result<Response<v1::ListAccountChangesResponse>, Status> {
        Ok(Response::new(v1::ListAccountChangesResponse::default()))
    }
}

fn client(servers: &[&ScriptedServer]) -> Client {
    Client::connect(ClientConfig {
        endpoints: servers.iter().map(|server| server.address.clone()).collect(),
        admin_endpoints: Vec::new(),
        ..ClientConfig::default()
    })
    .unwrap()
}

fn start_after(cursor: &'static str) -> Option<Start> {
    Some(Start::Cursor(cursor.into()))
}

#[tokio::test]
async fn a_broken_stream_continues_after_its_last_message() {
    let expired = Problem::new(Reason::CursorExpired, "too old").to_status();
    let scripts = [
        Script {
            cursors: vec!["a", "b"],
            end: Some(Status::unavailable("connection lost")),
        },
        Script {
            cursors: vec!["c"],
            end: Some(expired),
        },
    ];
    let server = ScriptedServer::start(false, scripts).await;
    let request = v1::WatchAccountsRequest::default();
    let options = CallOptions::default();
    let mut watch = client(&[&server])
        .watch_accounts(request, &options)
        .await
        .unwrap();
    for cursor in ["a", "b", "c"] {
        assert_eq!(watch.next().await.unwrap().cursor, cursor);
    }
    // An expired cursor cannot be resumed, so the error reaches the caller.
    let error = watch.next().await.unwrap_err();
    assert_eq!(
        (error.code, error.reason.as_str()),
        (Code::OutOfRange, "CURSOR_EXPIRED")
    );
    assert_eq!(server.start_positions(), [None, start_after("b")]);
}

#[tokio::test]
async fn a_stream_leaves_the_leader() {
    let open = |cursor| Script {
        cursors: vec![cursor],
        end: None,
    };
    let leader = ScriptedServer::start(true, [open("a")]).await;
    let follower = ScriptedServer::start(false, [open("b")]).await;
    let client = client(&[&leader, &follower]);
    let request = v1::WatchAccountsRequest {
        start: start_after("0"),
        ..v1::WatchAccountsRequest::default()
    };
    let mut watch = client
        .watch_accounts(request, &CallOptions::default())
        .await
        .unwrap();
    // The client picks its first node at random.
    let first = watch.next().await.unwrap();
    if first.from_leader {
        assert_eq!(first.cursor, "a");
        assert_eq!(watch.next().await.unwrap().cursor, "b");
        assert_eq!(follower.start_positions(), [start_after("a")]);
    } else {
        assert_eq!(first.cursor, "b");
        assert!(leader.start_positions().is_empty());
    }
}
