//! Sends the spans of requests to a collector, with `opentelemetry-otlp` over gRPC.
//!
//! No request waits for the collector. A request that has ended puts its spans into a queue, and a
//! task exports them. If the collector is down, too slow or refuses them, spans are dropped and
//! counted. The queue is ours, because the SDK's does not tell how many spans it drops.

use std::time::Duration;

use crate::config::{Config, TracesSection};
use crate::metric_definitions::TRACE_SPANS_DROPPED_TOTAL;
use crate::spans::RequestSpans;
use opentelemetry_otlp::{RetryPolicy, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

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
/// The minimum time between two warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Exports the spans of this node.
pub struct SpanExporter {
    /// The queue of finished requests. `None` once the node shuts down.
    queue: Mutex<Option<mpsc::Sender<RequestSpans>>>,
    /// The task that sends the queued spans.
    task: Mutex<Option<JoinHandle<()>>>,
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
        let resource = otlp::resource(config);
        let Some(exporter) = exporter(&config.traces, &resource).map_err(TransportError::Traces)? else {
            return Ok(None);
        };
        let (queue, requests) = mpsc::channel(QUEUE_LENGTH_MAX);
        let task = export_all(requests, exporter, config.traces.clone(), resource);
        Ok(Some(SpanExporter {
            queue: Mutex::new(Some(queue)),
            task: Mutex::new(Some(tokio::spawn(task))),
        }))
    }

    /// Puts the spans of a request into the queue, or drops them if it is full.
    pub fn send(&self, request: RequestSpans) {
        let queue = self.queue.lock();
        let Some(queue) = &*queue else { return };
        let spans = request.count();
        if queue.try_send(request).is_err() {
            count_dropped(spans);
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

fn count_dropped(spans: usize) {
    metrics::counter!(TRACE_SPANS_DROPPED_TOTAL).increment(spans as u64);
}

/// How to reach the collector. `None`: none is configured.
fn endpoint(section: &TracesSection) -> Result<Option<Endpoint>, String> {
    let Some(address) = &section.endpoint else {
        return Ok(None);
    };
    let endpoint = Endpoint::from_shared(address.clone())
        .map_err(|error| format!("traces.endpoint is not valid: {error}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(RESPONSE_TIMEOUT);
    let Some(path) = &section.ca else {
        return Ok(Some(endpoint));
    };
    let what = format!("traces.ca ({})", path.display());
    let pem = holdfast_text::read_file(path).map_err(|error| format!("cannot read {what}: {error}"))?;
    let authority = Certificates::read(what, &pem)?;
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&pem));
    endpoint
        .tls_config(tls)
        .map(Some)
        .map_err(|error| format!("{} cannot be used: {error}", authority.what))
}

/// An exporter with a new connection. `None`: no collector is configured.
fn exporter(
    section: &TracesSection,
    resource: &Resource,
) -> Result<Option<opentelemetry_otlp::SpanExporter>, String> {
    let Some(endpoint) = endpoint(section)? else {
        return Ok(None);
    };
    let mut exporter = opentelemetry_otlp::SpanExporter::builder()
        .with_tonic()
        .with_channel(tonic::connect_lazy(&endpoint))
        .with_retry_policy(RetryPolicy::recommended().with_max_retries(usize::MAX))
        .with_timeout(RETRY_WINDOW)
        .build()
        .map_err(|error| format!("traces: {error}"))?;
    exporter.set_resource(resource);
    Ok(Some(exporter))
}

/// Collects the spans for the next message. `None`: the node is shutting down, and the queue is
/// empty.
async fn next_span_batch(queue: &mut mpsc::Receiver<RequestSpans>) -> Option<Vec<SpanData>> {
    let mut spans = otlp::request_spans(&queue.recv().await?);
    let due = Instant::now() + BATCH_WINDOW;
    while spans.len() < SPANS_PER_MESSAGE
        && let Ok(Some(next)) = timeout_at(due, queue.recv()).await
    {
        spans.extend(otlp::request_spans(&next));
    }
    Some(spans)
}

async fn export_all(
    mut queue: mpsc::Receiver<RequestSpans>,
    mut current: opentelemetry_otlp::SpanExporter,
    section: TracesSection,
    resource: Resource,
) {
    let mut warned: Option<Instant> = None;
    while let Some(spans) = next_span_batch(&mut queue).await {
        let count = spans.len();
        // The channel's timeout covers neither a TLS handshake nor the body of a response.
        let limit = RETRY_WINDOW + RESPONSE_TIMEOUT;
        let result = timeout(limit, current.export(spans)).await;
        let Err(why) = result.unwrap_or(Err(OTelSdkError::Timeout(limit))) else {
            continue;
        };
        count_dropped(count);
        if warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            warned = Some(Instant::now());
            tracing::warn!(%why, "the collector does not accept all traces");
        }
        // The CA certificate may have been renewed. Reading it blocks if a network file system
        // hangs.
        let (section, resource) = (section.clone(), resource.clone());
        if let Ok(Ok(Some(new))) = spawn_blocking(move || exporter(&section, &resource)).await {
            current = new;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;
    use crate::transport::otlp::tests::sample_forwarded_spans;

    #[tokio::test]
    async fn a_full_queue_drops_spans_and_counts_them() {
        let (queue, mut requests) = mpsc::channel(2);
        let exporter = SpanExporter {
            queue: Mutex::new(Some(queue)),
            task: Mutex::new(None),
        };
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            (0..5).for_each(|_| exporter.send(sample_forwarded_spans()))
        });
        let spans = sample_forwarded_spans().count();
        let scrape = recorder.handle().render();
        assert!(
            scrape.contains(&format!("holdfast_trace_spans_dropped_total {}\n", 3 * spans)),
            "{scrape}"
        );
        exporter.finish(Duration::ZERO).await;
        exporter.send(sample_forwarded_spans());
        assert_eq!(next_span_batch(&mut requests).await.unwrap().len(), 2 * spans);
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
