//! The spans of requests as messages of OTLP, the protocol of OpenTelemetry. The names of
//! attributes are those of its semantic conventions.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_node_base::spans::RequestSpans;
use holdfast_node_base::stages::Stage;
use holdfast_node_config::Config;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use tonic::Code;

/// The OTLP resource, which describes this node.
pub(super) fn resource(config: &Config) -> Resource {
    Resource {
        attributes: vec![
            text_attribute("service.name", "holdfast"),
            text_attribute("service.version", env!("CARGO_PKG_VERSION")),
            text_attribute("service.instance.id", &config.node.id.to_string()),
            text_attribute("holdfast.cluster.id", &config.cluster_id().to_string()),
        ],
        ..Resource::default()
    }
}

/// The message with the spans of these requests.
pub(super) fn export_request(resource: &Resource, requests: &[RequestSpans]) -> ExportTraceServiceRequest {
    let scope = InstrumentationScope {
        name: "holdfast".to_owned(),
        ..InstrumentationScope::default()
    };
    let scope_spans = ScopeSpans {
        scope: Some(scope),
        spans: requests.iter().flat_map(request_spans).collect(),
        ..ScopeSpans::default()
    };
    let resource_spans = ResourceSpans {
        resource: Some(resource.clone()),
        scope_spans: vec![scope_spans],
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest {
        resource_spans: vec![resource_spans],
    }
}

/// The span of a request, and those of its stages.
fn request_spans(request: &RequestSpans) -> Vec<Span> {
    let trace_id = u128::from_str_radix(&request.trace_id, 16).unwrap_or_default();
    let ended = request.ended.duration_since(UNIX_EPOCH).unwrap_or_default();
    let began = ended.saturating_sub(request.duration);
    let span = |id: u64, parent: Option<u64>, from: Duration, to: Duration| Span {
        trace_id: trace_id.to_be_bytes().to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: parent.map_or_else(Vec::new, |parent| parent.to_be_bytes().to_vec()),
        start_time_unix_nano: nanos(began + from),
        end_time_unix_nano: nanos(began + to),
        ..Span::default()
    };
    let of_request = Span {
        name: request.method.clone(),
        kind: SpanKind::Server.into(),
        attributes: rpc_attributes(request),
        status: is_server_error(request.code).then(|| Status {
            code: StatusCode::Error.into(),
            ..Status::default()
        }),
        ..span(
            request.ids.id,
            request.ids.parent,
            Duration::ZERO,
            request.duration,
        )
    };
    let of_steps = request.stage_spans.ended.iter().map(|step| Span {
        name: step.stage.name().to_owned(),
        kind: match step.stage {
            Stage::Forward => SpanKind::Client.into(),
            _ => SpanKind::Internal.into(),
        },
        ..span(step.span_id, Some(request.ids.id), step.began, step.ended)
    });
    std::iter::once(of_request).chain(of_steps).collect()
}

fn rpc_attributes(request: &RequestSpans) -> Vec<KeyValue> {
    let name = request.method.as_str();
    let (service, method) = name.split_once('/').unwrap_or(("", name));
    let mut attributes = vec![
        text_attribute("rpc.system", "grpc"),
        text_attribute("rpc.service", service),
        text_attribute("rpc.method", method),
        attribute("rpc.grpc.status_code", Value::IntValue(request.code as i64)),
    ];
    if request.forwarded {
        attributes.push(attribute("holdfast.forwarded", Value::BoolValue(true)));
    }
    if request.stage_spans.left_out > 0 {
        let left_out = Value::IntValue(request.stage_spans.left_out.into());
        attributes.push(attribute("holdfast.stages_left_out", left_out));
    }
    attributes
}

/// Whether a status code is a server error. Other codes mean that the request was invalid, or that
/// the data did not allow it.
fn is_server_error(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}

fn nanos(since_epoch: Duration) -> u64 {
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

fn text_attribute(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::SystemTime;

    use super::*;
    use holdfast_node_base::stages::Timeline;
    use holdfast_node_base::trace::SpanIds;

    /// The spans of a CreateAccount call that this node has forwarded to the leader.
    pub(crate) fn sample_forwarded_spans() -> RequestSpans {
        let timeline = Timeline::starting_in(Stage::Prepare, tokio::time::Instant::now(), true);
        timeline.enter(Stage::Forward);
        RequestSpans {
            trace_id: "4bf92f3577b34da6a3ce929d0e0e4736".into(),
            ids: SpanIds {
                id: 7,
                parent: Some(5),
            },
            method: "holdfast.v1.AccountService/CreateAccount".into(),
            code: Code::Unavailable,
            forwarded: false,
            stage_spans: timeline.take_stage_spans().unwrap(),
            ended: SystemTime::now(),
            duration: Duration::from_secs(1),
        }
    }

    #[test]
    fn the_steps_of_a_request_are_within_its_span() {
        let spans = request_spans(&sample_forwarded_spans());
        let names: Vec<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(
            names,
            ["holdfast.v1.AccountService/CreateAccount", "prepare", "forward"]
        );
        let request = &spans[0];
        assert_eq!(request.parent_span_id, 5_u64.to_be_bytes());
        assert_eq!(
            request.end_time_unix_nano - request.start_time_unix_nano,
            1_000_000_000
        );
        assert_eq!(request.status.as_ref().unwrap().code, StatusCode::Error as i32);
        for step in &spans[1..] {
            assert_eq!(step.parent_span_id, request.span_id);
            assert_eq!(step.trace_id, request.trace_id);
            assert!(request.start_time_unix_nano <= step.start_time_unix_nano);
            assert!(step.end_time_unix_nano <= request.end_time_unix_nano);
        }
    }

    #[test]
    fn a_request_that_the_data_does_not_allow_is_no_error_of_the_node() {
        let mut request = sample_forwarded_spans();
        request.code = Code::AlreadyExists;
        let spans = request_spans(&request);
        assert_eq!(spans[0].status, None);
        let code = attribute("rpc.grpc.status_code", Value::IntValue(6));
        assert!(spans[0].attributes.contains(&code), "{spans:?}");
    }
}
