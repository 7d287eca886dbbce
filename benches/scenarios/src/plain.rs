//! The driver for Holdfast through a plain gRPC client, as applications have it in languages
//! without an SDK.
//!
//! Such a client knows only the published service config (`proto/holdfast/v1/service_config.json`).
//! It sends calls to all nodes in turn, although two of the three are followers and must forward
//! them to the leader. It retries as the config says. tonic implements neither, so this module
//! does, as gRPC's specifications describe:
//!
//! - *round robin* over the usable connections ([`crate::subchannel`]). If a call was not sent
//!   because its connection could not be opened, it moves on to another connection. This does not
//!   count as an attempt;
//! - *retries* (gRFC A6) with the config's status codes, waits and number of attempts, all within
//!   the call's deadline. A call whose connection breaks ends with UNAVAILABLE;
//! - *transparent retry*: if a node closes the connection and reports that it never processed the
//!   call (HTTP/2's GOAWAY), the call is repeated once, without a wait. This does not count as an
//!   attempt either;
//! - *wait for ready*: while no connection is usable, a call waits for one until its deadline.
//!
//! The client does not know which node leads or what an error's details mean. If the outcome of a
//! call is unknown, it does not ask the cluster for it.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use holdfast_bench::{Change, Class, Existing, Failure, Found, Record, Session, Store, Updated, messages};
use holdfast_client::v1::account_service_client::AccountServiceClient;
use holdfast_client::{ClientError, Outcome, new_request_id, v1};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::Setup;
use crate::service_config::ServiceConfig;
use crate::status::channels;
use crate::subchannel::{Subchannel, jitter};

/// The realm that all calls use.
const PARENT: &str = "realms/default";

/// A cluster, reached through a plain gRPC client.
pub(crate) struct Plain {
    channel: Arc<Balanced>,
}

impl Plain {
    /// Prepares the connections, one for each node.
    pub(crate) fn new(setup: &Setup) -> Result<Self, Failure> {
        let config = ServiceConfig::published().map_err(|why| Failure::new(Class::Other, why))?;
        let mut subchannels = Vec::new();
        let mut watches = JoinSet::new();
        for channel in channels(&setup.endpoints, setup.endpoints.len())? {
            let subchannel = Subchannel::new(channel);
            watches.spawn(subchannel.watch_health(config.health_service.clone()));
            subchannels.push(subchannel);
        }
        Ok(Plain {
            channel: Arc::new(Balanced {
                subchannels,
                next: AtomicUsize::new(0),
                config,
                _watches: watches,
            }),
        })
    }
}

impl Store for Plain {
    type Session = PlainSession;

    fn name(&self) -> &str {
        "holdfast-plain"
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::from([(
            "connections".to_owned(),
            self.channel.subchannels.len().to_string(),
        )])
    }

    async fn session(&self, _client: usize) -> Result<PlainSession, Failure> {
        let mut session = PlainSession {
            channel: self.channel.clone(),
        };
        session.get("bench-nobody").await?;
        Ok(session)
    }
}

/// One client.
pub(crate) struct PlainSession {
    channel: Arc<Balanced>,
}

impl PlainSession {
    /// Sends an update with a new request id.
    async fn send_update(
        &self,
        mut request: v1::UpdateAccountRequest,
    ) -> Result<v1::UpdateAccountResponse, ClientError> {
        request.request_id = new_request_id().to_string();
        self.channel
            .call("UpdateAccount", request, |mut service, request| async move {
                service.update_account(request).await
            })
            .await
    }
}

impl Session for PlainSession {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        let mut request = messages::create(PARENT, record);
        request.request_id = new_request_id().to_string();
        let response = self
            .channel
            .call("CreateAccount", request, |mut service, request| async move {
                service.create_account(request).await
            })
            .await;
        Ok(response.map_err(messages::failure)?.revision)
    }

    async fn update(&mut self, change: Change<'_>) -> Result<Updated, Failure> {
        let request = messages::update(PARENT, change);
        messages::updated(self.send_update(request).await)
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        let request = messages::overwrite(PARENT, id, payload);
        let response = self.send_update(request).await;
        response.map(drop).map_err(messages::failure)
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        let response = self
            .channel
            .call(
                "GetAccount",
                messages::get(PARENT, id),
                |mut service, request| async move { service.get_account(request).await },
            )
            .await;
        messages::found(response.map(|response| response.account))
    }

    async fn lookup(&mut self, email: &str) -> Result<Option<Found>, Failure> {
        let request = messages::lookup(PARENT, email);
        let response = self
            .channel
            .call("LookupAccount", request, |mut service, request| async move {
                service.lookup_account(request).await
            })
            .await;
        messages::found(response.map(|response| response.account))
    }

    async fn import(&mut self, _records: Vec<Record>, _existing: Existing) -> Result<(), Failure> {
        Err(Failure::new(
            Class::Unsupported,
            "a plain gRPC client cannot resume an import; use --target holdfast",
        ))
    }
}

/// Connections to all nodes, and the config for calls over them.
struct Balanced {
    subchannels: Vec<Subchannel>,
    next: AtomicUsize,
    config: ServiceConfig,
    /// The health checks of the connections. They end when this is dropped.
    _watches: JoinSet<()>,
}

impl Balanced {
    /// Makes a call, with its retries.
    async fn call<M, R, F>(
        &self,
        method: &str,
        message: M,
        send: impl Fn(AccountServiceClient<Channel>, Request<M>) -> F + Send + Sync,
    ) -> Result<R, ClientError>
    where
        M: Clone + Send + Sync,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let policy = self.config.method(method);
        let deadline = Instant::now() + policy.timeout;
        let (mut unknown, mut never_seen) = (false, false);
        for attempt in 1.. {
            let error = match self.attempt(deadline, &mut never_seen, &message, &send).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            unknown |= !error.had_no_effect();
            let again = policy.repeats(error.code) && attempt < policy.attempts_max;
            let wait = policy.wait(attempt, jitter());
            if !again || Instant::now() + wait >= deadline {
                return Err(with_outcome(method, error, unknown));
            }
            tokio::time::sleep(wait).await;
        }
        unreachable!("attempts are limited")
    }

    /// Makes one attempt, over the next usable connection that can be opened.
    async fn attempt<M, R, F>(
        &self,
        deadline: Instant,
        never_seen: &mut bool,
        message: &M,
        send: &(impl Fn(AccountServiceClient<Channel>, Request<M>) -> F + Send + Sync),
    ) -> Result<R, ClientError>
    where
        M: Clone + Send + Sync,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let what = "no connection was ready before the deadline";
                return Err(ClientError::local(
                    Code::DeadlineExceeded,
                    what,
                    Outcome::NotApplied,
                ));
            }
            let subchannel = match self.pick() {
                Ok(subchannel) => subchannel,
                Err(ready_at) => {
                    tokio::time::sleep_until(ready_at.min(deadline).into()).await;
                    continue;
                }
            };
            let mut request = Request::new(message.clone());
            request.set_timeout(left);
            let answer = send(AccountServiceClient::new(subchannel.channel.clone()), request).await;
            let mut error = match answer {
                Ok(response) => {
                    subchannel.opened();
                    return Ok(response.into_inner());
                }
                Err(status) if !*never_seen && was_never_seen(&status) => {
                    *never_seen = true;
                    continue;
                }
                Err(status) => ClientError::from_status(&status),
            };
            let of_transport = error.reason.is_empty();
            if of_transport && error.outcome == Outcome::NotApplied && error.code == Code::Unavailable {
                subchannel.not_opened();
                continue;
            }
            // tonic reports a connection that broke during a call with other codes than gRPC's own
            // libraries.
            if of_transport && matches!(error.code, Code::Unknown | Code::Internal | Code::Cancelled) {
                error.code = Code::Unavailable;
            }
            return Err(error);
        }
    }

    /// The next usable connection, or the time at which one may be usable again.
    fn pick(&self) -> Result<&Subchannel, Instant> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let mut earliest: Option<Instant> = None;
        for offset in 0..self.subchannels.len() {
            let subchannel = &self.subchannels[(first + offset) % self.subchannels.len()];
            match subchannel.ready_at() {
                None => return Ok(subchannel),
                Some(at) => earliest = Some(earliest.map_or(at, |earliest| earliest.min(at))),
            }
        }
        Err(earliest.unwrap_or_else(Instant::now))
    }
}

/// Whether the node closed the connection with GOAWAY and without an error, which means that it
/// never processed this call.
fn was_never_seen(status: &Status) -> bool {
    let mut error = std::error::Error::source(status);
    while let Some(cause) = error {
        if let Some(h2) = cause.downcast_ref::<h2::Error>() {
            return h2.is_go_away() && h2.is_remote() && h2.reason() == Some(h2::Reason::NO_ERROR);
        }
        error = cause.source();
    }
    false
}

/// Sets the outcome of a call after its last attempt. It is unknown if any attempt of a write may
/// have been applied.
fn with_outcome(method: &str, mut error: ClientError, unknown: bool) -> ClientError {
    let reads = method.starts_with("Get") || method.starts_with("Lookup");
    error.outcome = match unknown && !reads {
        true => Outcome::Unknown,
        false => Outcome::NotApplied,
    };
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn balanced(nodes: usize) -> Balanced {
        let addresses = vec!["127.0.0.1:9".to_owned(); nodes];
        let subchannels = channels(&addresses, nodes).unwrap();
        let config = ServiceConfig::published().unwrap();
        Balanced {
            subchannels: subchannels.into_iter().map(Subchannel::new).collect(),
            next: AtomicUsize::new(0),
            config,
            _watches: JoinSet::new(),
        }
    }

    fn place(balanced: &Balanced, picked: &Subchannel) -> usize {
        let same = |one: &Subchannel| std::ptr::eq(one, picked);
        balanced.subchannels.iter().position(same).unwrap()
    }

    #[tokio::test]
    async fn unreachable_nodes_are_skipped_for_a_while() {
        let balanced = balanced(3);
        let picks = |count: usize| -> Vec<usize> {
            let picked = (0..count).map(|_| balanced.pick().ok().unwrap());
            picked.map(|picked| place(&balanced, picked)).collect()
        };
        assert_eq!(picks(4), [0, 1, 2, 0]);
        balanced.subchannels[1].not_opened();
        assert!(!picks(6).contains(&1));
        balanced.subchannels[1].opened();
        assert!(picks(3).contains(&1));
        balanced.subchannels.iter().for_each(Subchannel::not_opened);
        let ready_at = balanced.pick().err().unwrap();
        assert!(ready_at > Instant::now());
    }
}
