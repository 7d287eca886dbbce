//! Three fake voters that answer batches in simulated time, and record their sizes. The first is
//! the leader.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use holdfast_api::v1::account_service_server::AccountServiceServer;
use holdfast_api::v1::batch_service_server::{BatchService, BatchServiceServer};
use holdfast_api::v1::node_service_server::{NodeService, NodeServiceServer};
use holdfast_client::v1;
use tokio::time::sleep;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::server::ScriptedServer;

/// A call whose request ends with this text is never answered.
pub(super) const UNANSWERED_MARKER: &str = "slow";

#[derive(Clone)]
pub(super) struct FakeVoter {
    pub(super) addresses: [String; 3],
    /// Whether the voter accepts batches without ever answering.
    pub(super) is_frozen: Arc<AtomicBool>,
    /// The numbers of reads and of changes in each batch.
    batches: Arc<Mutex<Vec<(usize, usize)>>>,
}

impl FakeVoter {
    pub(super) fn start_three() -> [FakeVoter; 3] {
        // Tokio's paused clock jumps to the next timer whenever it polls the sockets. Keep a timer
        // 1 ms away, so that the jumps stay small.
        tokio::spawn(async {
            loop {
                sleep(Duration::from_millis(1)).await;
            }
        });
        let ports = [(); 3].map(|()| {
            let port = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            port.with_nodelay(Some(true))
        });
        let addresses = ports
            .each_ref()
            .map(|port| port.local_addr().unwrap().to_string());
        ports.map(|port| {
            let voter = FakeVoter {
                addresses: addresses.clone(),
                is_frozen: Arc::default(),
                batches: Arc::default(),
            };
            let server = Server::builder()
                .add_service(AccountServiceServer::new(ScriptedServer::default()))
                .add_service(BatchServiceServer::new(voter.clone()))
                .add_service(NodeServiceServer::new(voter.clone()));
            tokio::spawn(server.serve_with_incoming(port));
            voter
        })
    }

    /// The numbers of reads and of changes in each batch since the last call of this method.
    pub(super) fn take_batches(&self) -> Vec<(usize, usize)> {
        std::mem::take(&mut self.batches.lock().unwrap())
    }
}

#[tonic::async_trait]
impl BatchService for FakeVoter {
    type BatchStream = BoxStream<'static, Result<v1::BatchResponse, Status>>;

    async fn batch(&self, request: Request<v1::BatchRequest>) -> Result<Response<Self::BatchStream>, Status> {
        let calls = request.into_inner().calls;
        let reads = calls
            .iter()
            .filter(|call| call.method.ends_with("/GetAccount"))
            .count();
        self.batches.lock().unwrap().push((reads, calls.len() - reads));
        if self.is_frozen.load(Ordering::Relaxed) {
            return Ok(Response::new(stream::pending().boxed()));
        }
        let answers: Vec<_> = (0..)
            .zip(&calls)
            .filter(|(_, call)| !call.request.ends_with(UNANSWERED_MARKER.as_bytes()))
            .map(|(index, _)| v1::BatchedAnswer {
                index,
                leader: self.addresses[0].clone(),
                ..Default::default()
            })
            .collect();
        let rest = match answers.len() == calls.len() {
            true => stream::empty().boxed(),
            false => stream::pending().boxed(),
        };
        let first = stream::once(async {
            sleep(Duration::from_millis(2)).await;
            Ok(v1::BatchResponse { answers })
        });
        Ok(Response::new(first.chain(rest).boxed()))
    }
}

#[tonic::async_trait]
impl NodeService for FakeVoter {
    async fn list_nodes(
        &self,
        _: Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        let mut list = v1::ListNodesResponse::default();
        list.nodes
            .extend(self.addresses.clone().map(|address| v1::NodeEndpoint {
                address,
                ..Default::default()
            }));
        Ok(Response::new(list))
    }
}
