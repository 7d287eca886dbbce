//! The HTTP endpoint: `/metrics` for Prometheus, `/healthz` and `/readyz` for supervisors and load
//! balancers, and the console. With `tls.metrics`, only the two probes are open to everyone.

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusHandle;
use tonic::Code;

use super::buffers::{self, Protocol};
use super::ready_connection::ClientInfo;
use super::{Probe, Readiness, console};

/// The endpoint's routes.
pub(crate) fn router<P: Probe>(metrics: PrometheusHandle, probe: P) -> Router {
    let ready = probe.clone();
    console::router(probe.clone())
        .route(
            "/metrics",
            get(move || async move {
                (
                    [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")],
                    metrics.render(),
                )
            }),
        )
        .route_layer(middleware::from_fn_with_state(probe.clone(), authorize::<P>))
        .route("/healthz", get(move || async move { liveness(&probe) }))
        .route("/readyz", get(move || async move { readiness(&ready) }))
        .layer(middleware::map_response(charge_response))
}

/// Charges a response to the pool until it is sent. No route reads a request body.
async fn charge_response(ConnectInfo(client): ConnectInfo<ClientInfo>, response: Response) -> Response {
    let response = response.map(tonic::body::Body::new);
    buffers::charge_response(response, &client.buffers, Protocol::Http).map(Body::new)
}

/// Middleware that authorizes requests for the console and the metrics.
async fn authorize<P: Probe>(
    State(probe): State<P>,
    ConnectInfo(client): ConnectInfo<ClientInfo>,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert(client);
    let Err(refusal) = probe.admit(request.extensions()) else {
        return next.run(request).await;
    };
    let code = match refusal.code() {
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    (code, format!("{}\n", refusal.message())).into_response()
}

/// The answer of `/healthz`. It is OK until the node fails, because until then a restart would not
/// help.
fn liveness(probe: &impl Probe) -> (StatusCode, String) {
    match probe.fatal() {
        None => (StatusCode::OK, "ok\n".into()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("stopped: {reason}\n")),
    }
}

/// The answer of `/readyz`. It is OK while clients should use this node.
fn readiness(probe: &impl Probe) -> (StatusCode, String) {
    if let Some(reason) = probe.fatal() {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("stopped: {reason}\n"));
    }
    let readiness = probe.readiness();
    let code = match readiness {
        Readiness::Ready => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (code, format!("{}\n", readiness.text()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[derive(Clone)]
    struct FixedProbe(Option<&'static str>, Readiness);

    impl Probe for FixedProbe {
        fn fatal(&self) -> Option<String> {
            self.0.map(str::to_owned)
        }
        fn readiness(&self) -> Readiness {
            self.1
        }
        fn admit(&self, _: &tonic::Extensions) -> Result<(), tonic::Status> {
            Ok(())
        }
        async fn overview(&self, _: bool) -> Result<Bytes, String> {
            Err("it has none".into())
        }
    }

    #[test]
    fn readiness_and_health_have_their_status_codes() {
        let table = [
            (FixedProbe(None, Readiness::Ready), 200, 200, "ready\n"),
            (FixedProbe(None, Readiness::NoLeader), 200, 503, "no leader\n"),
            (FixedProbe(None, Readiness::NoQuorum), 200, 503, "no quorum\n"),
            (FixedProbe(None, Readiness::Starting), 200, 503, "starting\n"),
            (FixedProbe(None, Readiness::Draining), 200, 503, "draining\n"),
            (
                FixedProbe(Some("sync failed"), Readiness::Stopping),
                503,
                503,
                "stopped: sync failed\n",
            ),
        ];
        for (probe, healthy, ready, text) in table {
            assert_eq!(liveness(&probe).0.as_u16(), healthy);
            let (code, body) = readiness(&probe);
            assert_eq!((code.as_u16(), body.as_str()), (ready, text));
        }
    }
}
