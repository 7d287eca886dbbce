//! The errors for calls that never reach a method: raw HTTP/2 against a node in this process.
//!
//! Every answer has the code that says which side is at fault, and exactly one
//! `google.rpc.ErrorInfo`.

use std::net::SocketAddr;

use holdfast_wire::status::{ErrorView, OutcomeView};
use holdfast_wire::v1;
use prost::Message;
use tokio::net::TcpStream;
use tonic::codegen::http::{HeaderMap, Request};
use tonic::{Code, Status};

use crate::common::Cluster;

const CREATE: &str = "/holdfast.v1.AccountService/CreateAccount";
const BATCH: &str = "/holdfast.v1.AccountService/BatchChangeAccounts";
const IMPORT: &str = "/holdfast.v1.AccountService/ImportAccounts";

/// One call as it is sent over the network.
struct Raw {
    path: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
    /// Whether the body ends.
    ends: bool,
}

impl Raw {
    fn new(path: &'static str, body: Vec<u8>) -> Self {
        Raw {
            path,
            headers: vec![("content-type", "application/grpc")],
            body,
            ends: true,
        }
    }

    fn header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.retain(|(known, _)| *known != name);
        self.headers.push((name, value));
        self
    }
}

/// A gRPC frame: not compressed, the length, the bytes.
fn frame(bytes: &[u8]) -> Vec<u8> {
    let mut frame = vec![0];
    frame.extend((bytes.len() as u32).to_be_bytes());
    frame.extend(bytes);
    frame
}

/// Sends the call and reads the status from the headers or the trailers.
async fn send(address: SocketAddr, raw: Raw) -> (HeaderMap, Status) {
    let socket = TcpStream::connect(address).await.unwrap();
    // The kernel would hold back small writes for some real time.
    socket.set_nodelay(true).unwrap();
    let (client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let mut request = Request::post(format!("http://{address}{}", raw.path));
    for (name, value) in raw.headers {
        request = request.header(name, value);
    }
    let mut client = client.ready().await.unwrap();
    let (response, mut body) = client.send_request(request.body(()).unwrap(), false).unwrap();
    // The node may have answered and reset the stream before all of it was sent.
    let _ = body.send_data(raw.body.into(), raw.ends);
    let response = tokio::time::timeout(std::time::Duration::from_secs(10), response)
        .await
        .expect("an answer")
        .unwrap();
    assert_eq!(response.status(), 200);
    let headers = response.headers().clone();
    if let Some(status) = Status::from_header_map(&headers) {
        return (headers, status);
    }
    let mut answer = response.into_body();
    while let Some(data) = answer.data().await {
        let _ = answer.flow_control().release_capacity(data.unwrap().len());
    }
    let trailers = answer.trailers().await.unwrap().expect("a status");
    (headers, Status::from_header_map(&trailers).unwrap())
}

/// Asserts what every error must have, and returns the details.
fn checked_details(what: &str, status: &Status, code: Code) -> ErrorView {
    assert_eq!(status.code(), code, "{what}: {status:?}");
    let details = tonic_types::pb::Status::decode(status.details()).unwrap();
    assert_eq!(details.code, code as i32, "{what}");
    let infos = details
        .details
        .iter()
        .filter(|detail| detail.type_url.ends_with("/google.rpc.ErrorInfo"));
    assert_eq!(infos.count(), 1, "{what}: {status:?}");
    let view = ErrorView::of(status).unwrap();
    if code == Code::InvalidArgument {
        assert!(!view.violations.is_empty(), "{what}: {status:?}");
    }
    view
}

fn not_utf8() -> Vec<u8> {
    // Invalid UTF-8 in the field `CreateAccountRequest.parent`.
    frame(&[0x0a, 0x02, 0xff, 0xfe])
}

/// What is wrong with a call, the call, and its error: code, reason and field of the violation.
type ErrorCase = (&'static str, Raw, Code, &'static str, &'static str);

fn invalid(what: &'static str, raw: Raw, field: &'static str) -> ErrorCase {
    (what, raw, Code::InvalidArgument, "INVALID_FIELD", field)
}

fn too_large(what: &'static str, raw: Raw) -> ErrorCase {
    (what, raw, Code::InvalidArgument, "LIMIT_EXCEEDED", "message")
}

fn unimplemented(what: &'static str, raw: Raw) -> ErrorCase {
    (what, raw, Code::Unimplemented, "UNIMPLEMENTED", "")
}

/// One byte longer than the name of a caller may be.
const LONG_NAME: &str = concat!(
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    "x",
);

#[tokio::test(start_paused = true)]
async fn errors_before_any_method_runs_have_details_too() {
    let cluster = Cluster::started(1).await;
    let client = cluster.configs[&1].listen_client();
    let admin = cluster.configs[&1].listen_admin();
    let good = || frame(&v1::CreateAccountRequest::default().encode_to_vec());
    let table = [
        invalid("garbage", Raw::new(CREATE, frame(&[0xff; 7])), "message"),
        invalid("invalid UTF-8", Raw::new(CREATE, not_utf8()), "parent"),
        invalid("no message", Raw::new(CREATE, vec![]), "message"),
        invalid(
            "half a frame",
            Raw::new(CREATE, vec![0, 0, 0, 0, 9, 1]),
            "message",
        ),
        invalid("a strange flag", Raw::new(CREATE, vec![9, 0, 0, 0, 0]), "message"),
        invalid(
            "gRPC-Web",
            Raw::new(CREATE, good()).header("content-type", "application/grpc-web"),
            "content-type",
        ),
        too_large("too large", Raw::new(CREATE, vec![0, 0, 0x50, 0, 0])),
        unimplemented(
            "a compression",
            Raw::new(CREATE, good()).header("grpc-encoding", "snappy"),
        ),
        invalid(
            "a deadline",
            Raw::new(CREATE, good()).header("grpc-timeout", "5 minutes"),
            "grpc-timeout",
        ),
        invalid(
            "JSON",
            Raw::new(CREATE, frame(b"{}")).header("content-type", "application/grpc+json"),
            "content-type",
        ),
        unimplemented(
            "a method",
            Raw::new("/holdfast.v1.AccountService/BlessAccount", good()),
        ),
        unimplemented(
            "a service",
            Raw::new("/holdfast.v9.AccountService/CreateAccount", good()),
        ),
        invalid(
            "a long name",
            Raw::new(CREATE, good()).header("holdfast-caller", LONG_NAME),
            "holdfast-caller",
        ),
        invalid(
            "garbage in a stream",
            Raw::new(IMPORT, frame(&[0xff; 7])),
            "message",
        ),
        too_large("too large in a stream", Raw::new(IMPORT, vec![0, 0, 0x50, 0, 0])),
    ];
    for (what, raw, code, reason, field) in table {
        let (headers, status) = send(client, raw).await;
        let view = checked_details(what, &status, code);
        assert_eq!(view.reason, reason, "{what}: {status:?}");
        assert_eq!(view.outcome, OutcomeView::NotApplied, "{what}");
        let named = view.violations.first().map_or("", |violation| &*violation.field);
        assert_eq!(named, field, "{what}: {status:?}");
        if what == "a compression" {
            assert_eq!(headers["grpc-accept-encoding"], "identity");
        }
        if what.starts_with("too large") {
            assert_eq!(view.metadata["limit"], (4 * 1024 * 1024).to_string(), "{what}");
        }
    }
    let garbage = Raw::new("/holdfast.v1.ClusterService/AddLearner", frame(&[0xff; 7]));
    checked_details("admin", &send(admin, garbage).await.1, Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_million_empty_items_are_refused_before_they_are_decoded() {
    let cluster = Cluster::started(1).await;
    let client = cluster.configs[&1].listen_client();
    // BatchChangeAccountsRequest.changes. Decoded, these 2 MB would take more than a gigabyte.
    let changes = [0x12, 0].repeat(1_000_000);
    let (_, status) = send(client, Raw::new(BATCH, frame(&changes))).await;
    let view = checked_details("a batch", &status, Code::InvalidArgument);
    assert_eq!(view.outcome, OutcomeView::NotApplied);
    assert_eq!(
        status.message(),
        "changes: cannot be read: the request has more than 10000 items"
    );
}

#[tokio::test(start_paused = true)]
async fn a_deadline_holds_while_the_request_is_still_arriving() {
    let cluster = Cluster::started(1).await;
    for given in ["300m", "1n"] {
        let raw = Raw {
            ends: false,
            ..Raw::new(CREATE, vec![0, 0, 0, 0, 9]).header("grpc-timeout", given)
        };
        let (_, status) = send(cluster.configs[&1].listen_client(), raw).await;
        let view = checked_details(given, &status, Code::DeadlineExceeded);
        assert_eq!(view.outcome, OutcomeView::Unknown);
    }
}

/// Clients of the standard health service do not know the details of Holdfast's errors.
#[tokio::test(start_paused = true)]
async fn the_standard_services_return_standard_errors() {
    let cluster = Cluster::started(1).await;
    // HealthCheckRequest.service = "x"
    let raw = Raw::new("/grpc.health.v1.Health/Check", frame(&[0x0a, 0x01, b'x']));
    let (_, status) = send(cluster.configs[&1].listen_client(), raw).await;
    assert_eq!(status.code(), Code::NotFound);
    assert!(status.details().is_empty());
}
