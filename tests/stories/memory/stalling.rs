//! A thousand callers that stall. Each function returns once the node has taken or refused all that
//! they send. They stall until its result is dropped.

use std::future::poll_fn;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use holdfast_tests::api;
use prost::Message;
use prost::bytes::Bytes;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::codegen::http::{Request, Response};

const CALLS: usize = 1_000;
const UPLOAD_BYTES: usize = 3_900_000;
/// Only a node that hangs takes this long.
const LIMIT: Duration = Duration::from_secs(300);

async fn within_limit<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, work).await.expect("the node hangs")
}

async fn connect(address: &str, count: usize) -> Vec<TcpStream> {
    // Many systems allow a process only 1,024 files unless it asks for more.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    let mut sockets = Vec::new();
    for _ in 0..count {
        // Otherwise the kernel would take whole answers, as if their callers had read them.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(32 << 10).unwrap();
        sockets.push(socket.connect(address.parse().unwrap()).await.unwrap());
    }
    sockets
}

/// Calls in gRPC.
#[derive(Default)]
pub(super) struct Stalled {
    connections: JoinSet<Result<(), h2::Error>>,
    uploads: Vec<(ResponseFuture, SendStream<Bytes>)>,
    answers: Vec<Response<RecvStream>>,
}

impl Stalled {
    /// Begins the calls, without their messages.
    async fn begin(address: &str, method: &str, connections: usize) -> Self {
        let mut stalled = Stalled::default();
        let mut clients: Vec<SendRequest<Bytes>> = Vec::new();
        for socket in connect(address, connections).await {
            // One unread stream must not hold up the others of its connection.
            let mut settings = h2::client::Builder::new();
            settings.initial_connection_window_size(1 << 30);
            let (client, connection) = settings.handshake(socket).await.unwrap();
            stalled.connections.spawn(connection);
            clients.push(client);
        }
        for client in clients.iter().cycle().take(CALLS) {
            let head = Request::post(format!("http://{address}/{method}"))
                .header("content-type", "application/grpc")
                .header("grpc-timeout", "60S")
                .header("holdfast-caller", "stories");
            let mut client = client.clone().ready().await.unwrap();
            let call = client.send_request(head.body(()).unwrap(), false);
            stalled.uploads.push(call.unwrap());
        }
        stalled
    }

    /// Asserts that a call that the node had accepted has given way, and learns why.
    pub(super) async fn assert_some_were_told_to_retry(self) {
        let uploads = self
            .uploads
            .into_iter()
            .map(async |(response, _request)| Status::from_header_map(response.await.ok()?.headers()));
        let answers = self.answers.into_iter().map(async |response| {
            let mut body = response.into_body();
            while let Some(data) = body.data().await {
                body.flow_control().release_capacity(data.ok()?.len()).ok()?;
            }
            Status::from_header_map(&body.trailers().await.ok()??)
        });
        let ends = uploads.map(futures::future::Either::Left);
        let ends = ends.chain(answers.map(futures::future::Either::Right));
        let failures = ends.map(|end| {
            Box::pin(async {
                end.await
                    .filter(|status| status.code() != tonic::Code::Ok)
                    .ok_or(())
            })
        });
        let (status, _) = within_limit(select_ok(failures))
            .await
            .expect("no call was cut off");
        assert_eq!(api::reason(&status), "OVERLOADED", "{status:?}");
    }
}

fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], message].concat().into()
}

/// Sends all but the last byte of large requests. Keeps those that the node has not refused.
pub(super) async fn stall_grpc_uploads(address: &str, method: &str, connections: usize) -> Stalled {
    let message = framed(&vec![0; UPLOAD_BYTES]);
    let mut stalled = Stalled::begin(address, method, connections).await;
    let uploads = stalled.uploads.drain(..).map(|(response, mut request)| {
        let mut rest = message.slice(..message.len() - 1);
        async move {
            while !rest.is_empty() {
                request.reserve_capacity(rest.len());
                let room = poll_fn(|context| request.poll_capacity(context)).await?.ok()?;
                request
                    .send_data(rest.split_to(room.min(rest.len())), false)
                    .ok()?;
            }
            Some((response, request))
        }
    });
    stalled.uploads = within_limit(join_all(uploads))
        .await
        .into_iter()
        .flatten()
        .collect();
    assert!(!stalled.uploads.is_empty(), "the node has refused all uploads");
    stalled
}

/// Makes calls, and reads only the heads of their answers. Keeps those that have a message.
pub(super) async fn unread_grpc_answers(
    address: &str,
    method: &str,
    request: &impl Message,
    connections: usize,
) -> Stalled {
    let message = framed(&request.encode_to_vec());
    let mut stalled = Stalled::begin(address, method, connections).await;
    let heads = stalled.uploads.drain(..).map(|(response, mut request)| {
        let sent = request.send_data(message.clone(), true);
        async move { sent.and(response.await) }
    });
    let heads = within_limit(join_all(heads)).await.into_iter().flatten();
    stalled.answers = heads
        .filter(|head| !head.headers().contains_key("grpc-status"))
        .collect();
    assert!(!stalled.answers.is_empty(), "the node has refused all calls");
    stalled
}

fn json_head(method: &str, length: usize) -> String {
    format!(
        "POST /{method} HTTP/1.1\r\nHost: node\r\nHoldfast-Caller: stories\r\nConnect-Timeout-Ms: 60000\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
    )
}

/// Sends all but the last byte of large requests, each on its own connection.
pub(super) async fn stall_json_uploads(address: &str, method: &str) -> Vec<TcpStream> {
    let request = json_head(method, UPLOAD_BYTES) + &" ".repeat(UPLOAD_BYTES - 1);
    let mut sockets = connect(address, CALLS).await;
    let sent = sockets
        .iter_mut()
        .map(|socket| socket.write_all(request.as_bytes()));
    let sent = within_limit(join_all(sent)).await;
    assert!(sent.iter().any(Result::is_ok), "the node has refused all uploads");
    sockets
}

/// Makes calls, each on its own connection, and reads nothing.
pub(super) async fn unread_json_answers(address: &str, method: &str, request: &str) -> Vec<TcpStream> {
    let request = json_head(method, request.len()) + request;
    let mut sockets = connect(address, CALLS).await;
    let succeeded = sockets.iter_mut().map(async |socket| {
        let mut status = [0; 12];
        socket.write_all(request.as_bytes()).await.unwrap();
        socket.peek(&mut status).await.is_ok() && &status == b"HTTP/1.1 200"
    });
    let succeeded = within_limit(join_all(succeeded)).await;
    assert!(succeeded.contains(&true), "the node has refused all calls");
    sockets
}

/// Requests in HTTP/1 whose heads never end.
pub(super) async fn stall_heads(address: &str) -> Vec<TcpStream> {
    let head = format!("POST / HTTP/1.1\r\ncookie: {}", "a".repeat(400_000));
    let mut sockets = connect(address, CALLS).await;
    let sent = sockets.iter_mut().map(|socket| socket.write_all(head.as_bytes()));
    within_limit(join_all(sent)).await;
    sockets
}
