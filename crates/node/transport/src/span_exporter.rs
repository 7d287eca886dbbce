//! Sends the spans of requests to a collector, with OTLP over gRPC.
//!
//! No request waits for the collector. A request that has ended puts its spans into a queue, and a
//! task sends them. If the collector is down, too slow or refuses them, the queue fills, and
//! further spans are dropped. They are counted, and the log says why.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_node_base::metric_definitions::TRACE_SPANS_DROPPED_TOTAL;
use holdfast_node_base::spans::RequestSpans;
use holdfast_node_config::{Config, TracesSection};
use holdfast_wire::status::code_name;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Status};

use super::certificates::Certificates;
use super::{TransportError, otlp};

/// Maximum number of requests in the queue. Most have a handful of spans, so they take a few MB.
const QUEUE_LENGTH_MAX: usize = 4_096;
/// A message is sent once it has this many spans. It is then much smaller than 4 MiB, the limit of
/// most collectors.
const SPANS_PER_MESSAGE: usize = 2_048;
/// A message with fewer spans is sent after this time.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
/// The timeout for connecting to the collector.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the collector may take for one message.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a message is retried while the collector is unreachable. It may just be restarting.
const RETRY_WINDOW: Duration = Duration::from_secs(30);
/// The pause before the first retry. It doubles each time.
const RETRY_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The minimum time between two warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Exports the spans of this node.
pub struct SpanExporter {
    /// The queue of finished requests. `None` once the node shuts down.
    queue: Mutex<Option<mpsc::Sender<RequestSpans>>>,
    /// The task that sends the queued spans.
    task: Mutex<Option<JoinHandle<()>>>,
    dropped: Arc<DroppedSpans>,
}

impl SpanExporter {
    /// Validates the `[traces]` settings without starting the exporter.
    ///
    /// # Errors
    /// If the address or the CA certificate cannot be used.
    pub fn check(config: &Config) -> Result<(), TransportError> {
        endpoint(&config.traces).map(drop).map_err(TransportError::Traces)
    }

    /// Starts the task that sends spans. `None`: no collector is configured. The collector need not
    /// be there yet.
    ///
    /// # Errors
    /// As for [`SpanExporter::check`].
    pub fn start(config: &Config) -> Result<Option<Self>, TransportError> {
        let Some(endpoint) = endpoint(&config.traces).map_err(TransportError::Traces)? else {
            return Ok(None);
        };
        let (queue, requests) = mpsc::channel(QUEUE_LENGTH_MAX);
        let dropped = Arc::new(DroppedSpans::default());
        let delivery = ExportTask {
            section: config.traces.clone(),
            resource: otlp::resource(config),
            client: client(&endpoint),
            dropped: dropped.clone(),
            warned: None,
        };
        Ok(Some(SpanExporter {
            queue: Mutex::new(Some(queue)),
            task: Mutex::new(Some(tokio::spawn(delivery.run(requests)))),
            dropped,
        }))
    }

    /// Puts the spans of a request into the queue, or drops them if it is full.
    pub fn send(&self, request: RequestSpans) {
        let queue = self.queue.lock();
        let Some(queue) = &*queue else { return };
        let spans = request.count();
        if queue.try_send(request).is_err() {
            self.dropped.add(spans);
        }
    }

    /// Sends what is left in the queue, but takes no longer than `within`.
    pub async fn finish(&self, within: Duration) {
        // Without a sender, the task ends as soon as the queue is empty.
        drop(self.queue.lock().take());
        let task = self.task.lock().take();
        let Some(mut task) = task else { return };
        if timeout(within, &mut task).await.is_err() {
            task.abort();
            tracing::warn!("the collector did not accept the last traces in time; they are lost");
        }
    }
}

/// The number of dropped spans since the last warning.
#[derive(Default)]
struct DroppedSpans(AtomicU64);

impl DroppedSpans {
    fn add(&self, spans: usize) {
        self.0.fetch_add(spans as u64, Ordering::Relaxed);
        metrics::counter!(TRACE_SPANS_DROPPED_TOTAL).increment(spans as u64);
    }
}

/// How to reach the collector. `None`: none is configured.
fn endpoint(section: &TracesSection) -> Result<Option<Endpoint>, String> {
    let Some(address) = &section.endpoint else {
        return Ok(None);
    };
    let endpoint = Endpoint::from_shared(address.clone())
        .map_err(|error| format!("traces.endpoint is not valid: {error}"))?
        .connect_timeout(CONNECT_TIMEOUT);
    let Some(path) = &section.ca else {
        return Ok(Some(endpoint));
    };
    let what = format!("traces.ca ({})", path.display());
    let pem = fs::read_to_string(path).map_err(|error| format!("cannot read {what}: {error}"))?;
    let authority = Certificates::read(what, &pem)?;
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&pem));
    endpoint
        .tls_config(tls)
        .map(Some)
        .map_err(|error| format!("{} cannot be used: {error}", authority.what))
}

fn client(endpoint: &Endpoint) -> TraceServiceClient<Channel> {
    TraceServiceClient::new(tonic::connect_lazy(endpoint))
}

/// Collects the requests for the next message. `None`: the node is shutting down, and the queue is
/// empty.
async fn next_span_batch(queue: &mut mpsc::Receiver<RequestSpans>) -> Option<Vec<RequestSpans>> {
    let first = queue.recv().await?;
    let due = Instant::now() + BATCH_WINDOW;
    let mut spans = first.count();
    let mut requests = vec![first];
    while spans < SPANS_PER_MESSAGE
        && let Ok(Some(next)) = timeout_at(due, queue.recv()).await
    {
        spans += next.count();
        requests.push(next);
    }
    Some(requests)
}

/// Whether the error is retryable. This follows OTLP, except that `Unknown` is retried too, because
/// it mostly means a broken connection.
fn is_retryable(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss
    )
}

/// The task that sends spans.
struct ExportTask {
    section: TracesSection,
    resource: Resource,
    client: TraceServiceClient<Channel>,
    dropped: Arc<DroppedSpans>,
    /// The time of the last warning.
    warned: Option<Instant>,
}

impl ExportTask {
    async fn run(mut self, mut queue: mpsc::Receiver<RequestSpans>) {
        while let Some(requests) = next_span_batch(&mut queue).await {
            self.send_with_retries(&requests).await;
        }
    }

    /// Sends a message, and retries while the collector is unreachable.
    async fn send_with_retries(&mut self, requests: &[RequestSpans]) {
        let spans: usize = requests.iter().map(RequestSpans::count).sum();
        let message = otlp::export_request(&self.resource, requests);
        let give_up = Instant::now() + RETRY_WINDOW;
        let mut pause = RETRY_BACKOFF_MIN;
        loop {
            let status = match self.send(message.clone()).await {
                Ok(response) => return self.handle_response(response),
                Err(status) => status,
            };
            let is_last = !is_retryable(status.code()) || Instant::now() + pause > give_up;
            if is_last {
                self.dropped.add(spans);
            }
            self.log_warning(&format!("{}: {}", code_name(status.code()), status.message()));
            self.reconnect().await;
            if is_last {
                return;
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    async fn send(
        &mut self,
        message: ExportTraceServiceRequest,
    ) -> Result<ExportTraceServiceResponse, Status> {
        match timeout(RESPONSE_TIMEOUT, self.client.export(message)).await {
            Ok(answer) => answer.map(tonic::Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("the collector does not answer")),
        }
    }

    /// Handles a successful response, which may still reject some of the spans.
    fn handle_response(&mut self, response: ExportTraceServiceResponse) {
        let partial = response.partial_success.unwrap_or_default();
        let rejected = usize::try_from(partial.rejected_spans).unwrap_or(0);
        if rejected > 0 {
            self.dropped.add(rejected);
            self.log_warning(&format!(
                "the collector rejected spans: {}",
                partial.error_message
            ));
        } else if self.dropped.0.load(Ordering::Relaxed) > 0 {
            self.log_warning("the collector is too slow, or was unreachable");
        }
    }

    /// Reconnects after an error, and reads the CA certificate again, which may have been renewed.
    async fn reconnect(&mut self) {
        let section = self.section.clone();
        // Runs on a thread for blocking work, because a network file system may hang.
        let endpoint = tokio::task::spawn_blocking(move || endpoint(&section)).await;
        if let Ok(Ok(Some(endpoint))) = endpoint {
            self.client = client(&endpoint);
        }
    }

    /// Logs why spans do not arrive, at most once per [`WARN_INTERVAL`].
    fn log_warning(&mut self, why: &str) {
        if self.warned.is_some_and(|at| at.elapsed() < WARN_INTERVAL) {
            return;
        }
        self.warned = Some(Instant::now());
        let dropped = self.dropped.0.swap(0, Ordering::Relaxed);
        tracing::warn!(why, dropped, "the collector does not accept all traces");
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::otlp::tests::sample_forwarded_spans;

    #[tokio::test]
    async fn a_full_queue_drops_spans_and_counts_them() {
        let (queue, mut requests) = mpsc::channel(2);
        let exporter = SpanExporter {
            queue: Mutex::new(Some(queue)),
            task: Mutex::new(None),
            dropped: Arc::default(),
        };
        for _ in 0..5 {
            exporter.send(sample_forwarded_spans());
        }
        let spans = sample_forwarded_spans().count() as u64;
        assert_eq!(exporter.dropped.0.load(Ordering::Relaxed), 3 * spans);
        exporter.finish(Duration::ZERO).await;
        exporter.send(sample_forwarded_spans());
        assert_eq!(next_span_batch(&mut requests).await.unwrap().len(), 2);
        assert!(next_span_batch(&mut requests).await.is_none(), "the node stops");
    }

    #[test]
    fn a_missing_certificate_of_the_authority_is_named() {
        let section = TracesSection {
            endpoint: Some("https://otel.internal:4317".into()),
            ca: Some(PathBuf::from("no/such/ca.pem")),
            ..TracesSection::default()
        };
        let error = endpoint(&section).unwrap_err();
        assert!(error.contains("traces.ca (no/such/ca.pem)"), "{error}");
    }
}
