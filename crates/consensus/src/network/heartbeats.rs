//! Heartbeats to a member that is further away than the time between two of them.
//!
//! openraft sends a member no heartbeat while the last one is unanswered, so such a member would get
//! too few. Here the call continues aside, and its answer counts for a later heartbeat. The leader
//! then takes the answer for a round trip newer than it is. That only delays the moment at which it
//! notices silence: no read relies on heartbeats.

use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::reached;
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Network;
use crate::runtime::timeout;
use crate::type_config::{AppendAnswer, AppendResult, TypeConfig};

/// The newest answer to a heartbeat that openraft has not got, and when the heartbeat was sent.
#[derive(Clone, Default)]
pub(super) struct LateAnswer(Arc<Mutex<Option<(Instant, AppendAnswer)>>>);

impl Network {
    /// Sends a heartbeat. Returns its answer, or else a late one, before the next is due.
    pub(super) async fn heartbeat(&self, request: AppendEntriesRequest<TypeConfig>) -> AppendResult {
        let (network, sent, matched) = (self.clone(), Instant::now(), request.prev_log_id);
        let (answer, answered) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            // A conflict is about the entry that this heartbeat names, not a later one.
            if let Err(Ok(late)) = answer.send(network.append_within(request, network.call_ttl()).await)
                && !matches!(late, Err(AppendError::Conflict { .. }))
            {
                *network.late_answer.0.lock() = Some((sent, late));
            }
        });
        let patience = Duration::from_millis(self.peers.config.heartbeat_interval_ms) * 3 / 4;
        let own = timeout(patience, answered).await;
        let late = self.late_answer.0.lock().take();
        match (own, late.filter(|(sent, _)| sent.elapsed() < self.stream_ttl())) {
            (Ok(Ok(own)), _) => own,
            (_, Some((_, vote @ Err(AppendError::HigherVote(_))))) => Ok(vote),
            (_, Some(_)) => {
                reached!("network.heartbeat-answered-late");
                Ok(Ok(matched))
            }
            (_, None) => Err(self.timed_out(RPCTypes::AppendEntries, patience)),
        }
    }
}
