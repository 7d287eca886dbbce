//! Traces that nodes export, against a collector in this process.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_wire::v1;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use prost::Message;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic::{Code, Request, Response, Status};

use crate::common::http::send_request;
use crate::common::secured::Authority;
use crate::common::{Cluster, create, eventually, request_id};

const SAMPLED_TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const UNSAMPLED_TRACE: &str = "5cf92f3577b34da6a3ce929d0e0e4737";
/// A marker that occurs in all personal data and secrets of these tests.
const PII_MARKER: &str = "planted";

/// What a collector does with spans.
#[derive(Debug, Clone, Copy)]
enum CollectorMode {
    Accepts,
    Refuses,
    NeverAnswers,
}

#[derive(Clone)]
struct Collector {
    behaviour: CollectorMode,
    received: Arc<Mutex<Vec<ExportTraceServiceRequest>>>,
}

/// A span, and the node that exported it.
#[derive(Debug, Clone)]
struct ExportedSpan {
    node: String,
    span: Span,
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        match self.behaviour {
            CollectorMode::Accepts => {
                self.received.lock().unwrap().push(request.into_inner());
                Ok(Response::new(ExportTraceServiceResponse::default()))
            }
            CollectorMode::Refuses => Err(Status::permission_denied("no")),
            CollectorMode::NeverAnswers => std::future::pending().await,
        }
    }
}

impl Collector {
    /// Starts a collector. Returns it with its address.
    fn start(behaviour: CollectorMode) -> (Self, String) {
        let (collector, address) = Self::start_with(Server::builder(), behaviour);
        (collector, format!("http://{address}"))
    }

    fn start_with(mut server: Server, behaviour: CollectorMode) -> (Self, String) {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        let collector = Collector {
            behaviour,
            received: Arc::default(),
        };
        let service = TraceServiceServer::new(collector.clone());
        tokio::spawn(server.add_service(service).serve_with_incoming(incoming));
        (collector, address)
    }

    fn spans_of(&self, trace_id: &str) -> Vec<ExportedSpan> {
        let trace_id = u128::from_str_radix(trace_id, 16).unwrap().to_be_bytes();
        let mut spans = Vec::new();
        let received = self.received.lock().unwrap();
        for of_node in received.iter().flat_map(|message| &message.resource_spans) {
            let resource = of_node.resource.as_ref().unwrap();
            let node = attribute_text(&resource.attributes, "service.instance.id");
            let of_node = of_node.scope_spans.iter().flat_map(|scope| &scope.spans);
            spans.extend(of_node.map(|span| ExportedSpan {
                node: node.clone(),
                span: span.clone(),
            }));
        }
        spans.retain(|one| one.span.trace_id == trace_id);
        spans
    }
}

fn attribute_value<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a Value> {
    let attribute = attributes.iter().find(|attribute| attribute.key == key)?;
    attribute.value.as_ref()?.value.as_ref()
}

fn attribute_text(attributes: &[KeyValue], key: &str) -> String {
    match attribute_value(attributes, key) {
        Some(Value::StringValue(text)) => text.clone(),
        other => panic!("{key}: {other:?}"),
    }
}

/// Starts a cluster whose nodes export to this address.
async fn start_exporting(nodes: u64, endpoint: &str) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    for config in cluster.configs.values_mut() {
        config.traces.endpoint = Some(endpoint.to_owned());
    }
    for id in 1..=nodes {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    cluster
}

/// A request of a caller that traces it in a span with this number.
fn traced_request<T>(message: T, trace_id: &str, span: u64, flags: &str) -> Request<T> {
    let mut request = Request::new(message);
    let traceparent = format!("00-{trace_id}-{span:016x}-{flags}");
    request
        .metadata_mut()
        .insert("traceparent", traceparent.parse().unwrap());
    request
}

/// A CreateAccount request with personal data.
fn create_with_pii() -> v1::CreateAccountRequest {
    let mut create = create(&format!("{PII_MARKER}@example.com"));
    create.account_id = PII_MARKER.into();
    create.account.as_mut().unwrap().display_name = PII_MARKER.into();
    create
}

/// A create, a credential and a refused create, sent to a follower. The leader executes them.
#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_is_one_trace_without_personal_data() {
    let (collector, endpoint) = Collector::start(CollectorMode::Accepts);
    let cluster = start_exporting(3, &endpoint).await;
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let mut accounts = cluster.accounts(follower);

    let unsampled = traced_request(create("bob@example.com"), UNSAMPLED_TRACE, 1, "00");
    accounts.create_account(unsampled).await.unwrap();
    let created = accounts
        .create_account(traced_request(create_with_pii(), SAMPLED_TRACE, 1, "01"))
        .await;
    let name = created.unwrap().into_inner().account.unwrap().name;
    let hash = v1::PasswordHash {
        hash: fake_password_hash(PII_MARKER),
    };
    let add = v1::AddCredentialRequest {
        name,
        credential: Some(v1::Credential {
            value: Some(v1::credential::Value::PasswordHash(hash)),
            ..v1::Credential::default()
        }),
        request_id: request_id(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
        end_sessions: false,
    };
    let mut credentials = cluster.credentials(follower);
    credentials
        .add_credential(traced_request(add, SAMPLED_TRACE, 2, "01"))
        .await
        .unwrap();
    let refused = accounts
        .create_account(traced_request(create_with_pii(), SAMPLED_TRACE, 3, "01"))
        .await;
    assert_eq!(refused.unwrap_err().code(), Code::AlreadyExists);

    eventually("both nodes have exported the three requests", || async {
        let spans = collector.spans_of(SAMPLED_TRACE);
        let requests = spans.iter().filter(|one| one.span.kind() == SpanKind::Server);
        requests.count() >= 6
    })
    .await;
    check_create_spans(&collector.spans_of(SAMPLED_TRACE), leader, follower);
    assert!(collector.spans_of(UNSAMPLED_TRACE).is_empty());
    for message in collector.received.lock().unwrap().iter() {
        let bytes = message.encode_to_vec();
        let found = String::from_utf8_lossy(&bytes)
            .to_lowercase()
            .contains(PII_MARKER);
        assert!(!found, "personal data: {message:?}");
    }
}

/// Checks the spans of the create, whose caller has span 1.
fn check_create_spans(spans: &[ExportedSpan], leader: u64, follower: u64) {
    let below = |parent: &[u8]| -> Vec<ExportedSpan> {
        let children = spans.iter().filter(|one| one.span.parent_span_id == parent);
        children.cloned().collect()
    };
    let only = |mut found: Vec<ExportedSpan>| -> ExportedSpan {
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    };
    let received = only(below(&1_u64.to_be_bytes()));
    assert_eq!(received.node, follower.to_string());
    assert_eq!(received.span.name, "holdfast.v1.AccountService/CreateAccount");
    let attributes = &received.span.attributes;
    assert_eq!(attribute_text(attributes, "rpc.system"), "grpc");
    assert_eq!(
        attribute_text(attributes, "rpc.service"),
        "holdfast.v1.AccountService"
    );
    assert_eq!(attribute_text(attributes, "rpc.method"), "CreateAccount");
    assert_eq!(
        attribute_value(attributes, "rpc.grpc.status_code"),
        Some(&Value::IntValue(0))
    );

    let mut steps = below(&received.span.span_id);
    steps.retain(|step| step.span.name == "forward");
    let forwarding = only(steps);
    assert_eq!(forwarding.span.kind(), SpanKind::Client);
    let carried_out = only(below(&forwarding.span.span_id));
    assert_eq!(carried_out.node, leader.to_string());
    assert_eq!(carried_out.span.kind(), SpanKind::Server);
    assert_eq!(
        attribute_value(&carried_out.span.attributes, "holdfast.forwarded"),
        Some(&Value::BoolValue(true))
    );
    let steps = below(&carried_out.span.span_id);
    for stage in ["latch", "evaluate", "commit"] {
        assert!(steps.iter().any(|step| step.span.name == stage), "{steps:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_do_not_wait_for_a_collector_that_is_down_or_silent() {
    let (_, silent) = Collector::start(CollectorMode::NeverAnswers);
    let unused = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let down = format!("http://{}", unused.local_addr().unwrap());
    drop(unused);
    for endpoint in [silent, down] {
        let mut cluster = start_exporting(1, &endpoint).await;
        let mut accounts = cluster.accounts(1);
        let requests = async {
            for number in 0..100 {
                let create = create(&format!("ann{number}@example.com"));
                accounts.create_account(create).await.unwrap();
            }
        };
        // If any request waited for the collector even once, this timeout would expire.
        timeout(Duration::from_secs(9), requests).await.expect(&endpoint);
        drop(accounts);
        timeout(Duration::from_secs(20), cluster.stop(1))
            .await
            .expect(&endpoint);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_spans_are_counted() {
    let (_, endpoint) = Collector::start(CollectorMode::Refuses);
    let cluster = start_exporting(1, &endpoint).await;
    let created = cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await;
    created.unwrap();
    let address = cluster.configs[&1].listen_metrics();
    eventually("the metric counts them", || async move {
        let connection = TcpStream::connect(address).await.unwrap();
        let scrape = send_request(connection, "GET /metrics", &[], b"").await;
        let scrape = String::from_utf8(scrape.body).unwrap();
        let mut lines = scrape.lines();
        let dropped = lines.find_map(|line| line.strip_prefix("holdfast_trace_spans_dropped_total "));
        dropped.is_some_and(|dropped| dropped != "0")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_sends_its_last_spans_over_tls() {
    let authority = Authority::new();
    let (certificate, key) = authority.sign(&["127.0.0.1"]);
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(certificate, key));
    let server = Server::builder().tls_config(tls).unwrap();
    let (collector, address) = Collector::start_with(server, CollectorMode::Accepts);
    let ca = std::env::temp_dir().join(format!("holdfast-collector-{}.pem", std::process::id()));
    std::fs::write(&ca, &authority.pem).unwrap();

    let mut cluster = Cluster::new(1);
    let traces = &mut cluster.configs.get_mut(&1).unwrap().traces;
    traces.endpoint = Some(format!("https://{address}"));
    traces.ca = Some(ca.clone());
    cluster.start(1).await;
    cluster.wait_ready().await;
    let last = traced_request(create("ann@example.com"), SAMPLED_TRACE, 1, "01");
    cluster.accounts(1).create_account(last).await.unwrap();
    cluster.stop(1).await;
    assert!(!collector.spans_of(SAMPLED_TRACE).is_empty());
    std::fs::remove_file(ca).unwrap();
}
