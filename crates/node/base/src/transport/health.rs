//! `grpc.health.v1`, for load balancers and for clients that check a node before they call it.
//!
//! tonic-health provides the messages. Its service is not used: it reports `SERVING` for the whole
//! node before any state is set, and it ends the watch of an unknown name. The protocol requires
//! `SERVICE_UNKNOWN` and an open watch.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health as Service, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// The names of services that can be checked. The first is the node as a whole.
const SERVICE_NAMES: [&str; 14] = [
    "",
    "holdfast.v1.AccessService",
    "holdfast.v1.AccountService",
    "holdfast.v1.BatchService",
    "holdfast.v1.ChangeService",
    "holdfast.v1.ClusterService",
    "holdfast.v1.CredentialService",
    "holdfast.v1.IdentifierService",
    "holdfast.v1.ItemService",
    "holdfast.v1.LifecycleService",
    "holdfast.v1.NodeService",
    "holdfast.v1.PrivacyAdminService",
    "holdfast.v1.PrivacyService",
    "holdfast.v1.RealmService",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HealthState {
    NotServing,
    Serving,
    /// Not serving, and never will again: the node is shutting down.
    Over,
}

/// The status that the gRPC health service reports. It is "not serving" until it is set.
#[derive(Debug, Clone)]
pub struct Health {
    state: Arc<watch::Sender<HealthState>>,
}

impl Default for Health {
    fn default() -> Self {
        Health {
            state: Arc::new(watch::channel(HealthState::NotServing).0),
        }
    }
}

impl Health {
    /// Sets whether all services are reported as serving, and notifies watches.
    pub fn set(&self, serving: bool) {
        let state = if serving {
            HealthState::Serving
        } else {
            HealthState::NotServing
        };
        self.set_state(state);
    }

    /// Reports not serving and ends all watches, because a watch keeps its connection open.
    pub fn end(&self) {
        self.set_state(HealthState::Over);
    }

    fn set_state(&self, state: HealthState) {
        self.state
            .send_if_modified(|current| std::mem::replace(current, state) != state);
    }

    pub(super) fn service(&self) -> HealthServer<Self> {
        HealthServer::new(self.clone())
    }
}

fn health_response(service: &str, state: HealthState) -> HealthCheckResponse {
    let status = match state {
        _ if !SERVICE_NAMES.contains(&service) => ServingStatus::ServiceUnknown,
        HealthState::Serving => ServingStatus::Serving,
        HealthState::NotServing | HealthState::Over => ServingStatus::NotServing,
    };
    HealthCheckResponse {
        status: status.into(),
    }
}

#[tonic::async_trait]
impl Service for Health {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        if !SERVICE_NAMES.contains(&&*service) {
            return Err(Status::not_found("this port has no such service"));
        }
        Ok(Response::new(health_response(&service, *self.state.borrow())))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let service = request.into_inner().service;
        let mut states = self.state.subscribe();
        // The first message has the current state.
        states.mark_changed();
        let news = stream::unfold(Some(states), move |states| {
            let service = service.clone();
            async move {
                let mut states = states?;
                states.changed().await.ok()?;
                let state = *states.borrow_and_update();
                let goes_on = (state != HealthState::Over).then_some(states);
                Some((Ok(health_response(&service, state)), goes_on))
            }
        });
        Ok(Response::new(news.boxed()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn check_request(service: &str) -> Request<HealthCheckRequest> {
        Request::new(HealthCheckRequest {
            service: service.into(),
        })
    }

    #[tokio::test]
    async fn a_service_is_not_serving_until_that_is_set() {
        let health = Health::default();
        for service in SERVICE_NAMES {
            let answer = health.check(check_request(service)).await.unwrap().into_inner();
            assert_eq!(answer.status(), ServingStatus::NotServing, "{service}");
        }
        health.set(true);
        let answer = health.check(check_request("")).await.unwrap().into_inner();
        assert_eq!(answer.status(), ServingStatus::Serving);
    }

    #[tokio::test]
    async fn a_watch_reports_each_change_and_the_end() {
        let health = Health::default();
        let watch = async |service| health.watch(check_request(service)).await.unwrap().into_inner();
        let (mut known, mut unknown) = (watch("holdfast.v1.AccountService").await, watch("x").await);
        let next = async |stream: &mut BoxStream<'static, Result<HealthCheckResponse, Status>>| {
            Some(stream.next().await?.unwrap().status())
        };
        assert_eq!(next(&mut unknown).await, Some(ServingStatus::ServiceUnknown));
        assert!(unknown.next().now_or_never().is_none(), "the service may come");
        assert_eq!(next(&mut known).await, Some(ServingStatus::NotServing));
        health.set(false);
        assert!(known.next().now_or_never().is_none(), "that is no news");
        health.set(true);
        assert_eq!(next(&mut known).await, Some(ServingStatus::Serving));
        health.end();
        assert_eq!(next(&mut known).await, Some(ServingStatus::NotServing));
        assert_eq!(next(&mut known).await, None);
    }
}
