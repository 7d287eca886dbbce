//! Sends requests to one node. The libraries choose nodes and batches by timing, so their calls
//! would not repeat.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use holdfast_api::methods::Rpc;
use holdfast_client::v1;
use holdfast_client::v1::batch_service_client::BatchServiceClient;
use holdfast_types::{Millis, RequestId};
use prost::Message;
use tonic::transport::Channel;

use crate::clock::slow_time;

/// The libraries send a trace with each call.
const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";

/// Callgrind makes a node fifty times slower, so the usual deadlines are too short.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to a port of a node.
pub(crate) struct Connection {
    channel: Channel,
    clock_origin: Duration,
}

impl Connection {
    /// `clock_origin`: the Unix time at which the node's clock became slow.
    pub(crate) fn to(address: &str, clock_origin: Duration) -> Result<Self> {
        Ok(Connection {
            channel: Channel::from_shared(format!("http://{address}"))?.connect_lazy(),
            clock_origin,
        })
    }

    /// The Unix time on the node's clock at this real time.
    pub(crate) fn time_on_node(&self, real: SystemTime) -> Result<Duration> {
        Ok(slow_time(self.clock_origin, real.duration_since(UNIX_EPOCH)?))
    }

    /// A request ID contains its creation time, and the node refuses one from its future.
    fn new_request_id(&self) -> Result<RequestId> {
        let now = self.time_on_node(SystemTime::now())?;
        let mut entropy = [0; 10];
        getrandom::fill(&mut entropy).map_err(anyhow::Error::msg)?;
        Ok(RequestId::from_parts(
            Millis(now.as_millis().try_into()?),
            entropy,
        ))
    }

    /// Sends one request as a call of its own, and several as one batch. All must succeed.
    pub(crate) async fn send<M, R>(&self, mut requests: Vec<M>) -> Result<Vec<R>>
    where
        M: Rpc + Default + 'static,
        R: Message + Default + 'static,
    {
        for id in requests.iter_mut().filter_map(Rpc::request_id_mut) {
            *id = self.new_request_id()?.to_string();
        }
        let responses = match requests.len() {
            1 => self
                .alone(requests.remove(0))
                .await
                .map(|response| vec![response]),
            _ => self.together(requests).await,
        };
        responses.with_context(|| format!("{} has failed", M::METHOD.name))
    }

    async fn alone<M, R>(&self, request: M) -> Result<R>
    where
        M: Rpc + Default + 'static,
        R: Message + Default + 'static,
    {
        let mut request = tonic::Request::new(request);
        request.set_timeout(TIMEOUT);
        request.metadata_mut().insert("traceparent", TRACEPARENT.parse()?);
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await?;
        let (path, codec) = (format!("/{}", M::METHOD.name), tonic_prost::ProstCodec::default());
        Ok(grpc.unary(request, path.parse()?, codec).await?.into_inner())
    }

    async fn together<M: Rpc, R: Message + Default>(&self, requests: Vec<M>) -> Result<Vec<R>> {
        let call = |request: &M| v1::BatchedCall {
            method: M::METHOD.name.to_owned(),
            request: request.encode_to_vec().into(),
            traceparent: TRACEPARENT.to_owned(),
            timeout_ms: TIMEOUT.as_millis() as u32,
            ..v1::BatchedCall::default()
        };
        let calls = requests.iter().map(call).collect();
        let mut stub = BatchServiceClient::new(self.channel.clone());
        let mut batch = tonic::Request::new(v1::BatchRequest { calls });
        batch.set_timeout(TIMEOUT);
        let mut messages = stub.batch(batch).await?.into_inner();
        let mut answers = Vec::new();
        while let Some(message) = messages.message().await? {
            answers.extend(message.answers);
        }
        ensure!(answers.len() == requests.len(), "some calls have no answer");
        answers.sort_by_key(|answer| answer.index);
        let response = |answer: v1::BatchedAnswer| {
            ensure!(answer.code == 0, "{}", answer.message);
            Ok(R::decode(answer.response)?)
        };
        answers.into_iter().map(response).collect()
    }
}
