//! The spans of requests in the form of OpenTelemetry's SDK. The names of attributes are those of
//! its semantic conventions.

use std::time::Duration;

use crate::config::Config;
use crate::spans::RequestSpans;
use crate::stages::Stage;
use opentelemetry::trace::{SpanContext, SpanKind, Status, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue, TraceFlags, TraceId};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use tonic::Code;

/// The resource, which describes this node.
pub(super) fn resource(config: &Config) -> Resource {
    let attributes = [
        KeyValue::new("service.name", "holdfast"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", config.node.id.to_string()),
        KeyValue::new("holdfast.cluster.id", config.cluster_id().to_string()),
    ];
    Resource::builder_empty().with_attributes(attributes).build()
}

/// The span of a request, and those of its stages.
pub(super) fn request_spans(request: &RequestSpans) -> Vec<SpanData> {
    let trace_id = TraceId::from_hex(&request.trace_id).unwrap_or(TraceId::INVALID);
    let began = request.ended - request.duration;
    let span = |id: u64, parent: u64, from: Duration, to: Duration| SpanData {
        span_context: SpanContext::new(trace_id, id.into(), TraceFlags::SAMPLED, false, TraceState::NONE),
        parent_span_id: parent.into(),
        parent_span_is_remote: false,
        span_kind: SpanKind::Internal,
        name: "".into(),
        start_time: began + from,
        end_time: began + to,
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("holdfast").build(),
    };
    // For the SDK, the parent 0 means none.
    let parent = request.ids.parent.unwrap_or(0);
    let of_request = SpanData {
        name: request.method.clone().into(),
        span_kind: SpanKind::Server,
        parent_span_is_remote: request.ids.parent.is_some(),
        attributes: rpc_attributes(request),
        status: match is_server_error(request.code) {
            true => Status::error(""),
            false => Status::Unset,
        },
        ..span(request.ids.id, parent, Duration::ZERO, request.duration)
    };
    let of_steps = request.stage_spans.ended.iter().map(|step| SpanData {
        name: step.stage.name().into(),
        span_kind: match step.stage {
            Stage::Forward => SpanKind::Client,
            _ => SpanKind::Internal,
        },
        ..span(step.span_id, request.ids.id, step.began, step.ended)
    });
    std::iter::once(of_request).chain(of_steps).collect()
}

fn rpc_attributes(request: &RequestSpans) -> Vec<KeyValue> {
    let name = request.method.as_str();
    let (service, method) = name.split_once('/').unwrap_or(("", name));
    let mut attributes = vec![
        KeyValue::new("rpc.system", "grpc"),
        KeyValue::new("rpc.service", service.to_owned()),
        KeyValue::new("rpc.method", method.to_owned()),
        KeyValue::new("rpc.grpc.status_code", request.code as i64),
    ];
    if request.forwarded {
        attributes.push(KeyValue::new("holdfast.forwarded", true));
    }
    if request.stage_spans.left_out > 0 {
        let left_out = i64::from(request.stage_spans.left_out);
        attributes.push(KeyValue::new("holdfast.stages_left_out", left_out));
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

#[cfg(test)]
pub(super) mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::stages::Timeline;
    use crate::trace::SpanIds;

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
        let names: Vec<&str> = spans.iter().map(|span| &*span.name).collect();
        assert_eq!(
            names,
            ["holdfast.v1.AccountService/CreateAccount", "prepare", "forward"]
        );
        let request = &spans[0];
        assert_eq!(request.parent_span_id, 5.into());
        assert_eq!(request.end_time, request.start_time + Duration::from_secs(1));
        assert_eq!(request.status, Status::error(""));
        for step in &spans[1..] {
            assert_eq!(step.parent_span_id, request.span_context.span_id());
            assert_eq!(step.span_context.trace_id(), request.span_context.trace_id());
            assert!(request.start_time <= step.start_time && step.end_time <= request.end_time);
        }
    }

    #[test]
    fn a_request_that_the_data_does_not_allow_is_no_error_of_the_node() {
        let mut request = sample_forwarded_spans();
        request.code = Code::AlreadyExists;
        let spans = request_spans(&request);
        assert_eq!(spans[0].status, Status::Unset);
        let code = KeyValue::new("rpc.grpc.status_code", 6);
        assert!(spans[0].attributes.contains(&code), "{spans:?}");
    }
}
