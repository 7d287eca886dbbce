//! Heartbeats to a member that answers late, because it is far away or short of CPU time.
//!
//! openraft sends a member no heartbeat while the last one is unanswered, and timestamps an answer
//! with the time of its request. So a slow quorum would look like a lost one. Here the call
//! continues in the background, and its answer counts for a later heartbeat. The answer then looks
//! one round trip newer than it is. That only delays the detection of a silent member: no read
//! relies on heartbeats.

use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::reached;
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Network;
use crate::runtime::timeout;
use crate::type_config::{AppendAnswer, AppendResult, TypeConfig};

/// The heartbeats to one member.
#[derive(Clone, Default)]
pub(super) struct Heartbeats(Arc<Mutex<HeartbeatState>>);

#[derive(Default)]
struct HeartbeatState {
    /// When the newest heartbeat was sent, if it is unanswered.
    unanswered: Option<Instant>,
    /// The newest answer that was not passed to openraft yet, and when its heartbeat was sent.
    late: Option<(Instant, AppendAnswer)>,
}

impl Network {
    /// Sends a heartbeat, and returns before the next one is due: with this heartbeat's answer, or
    /// else with a late answer to an earlier one.
    pub(super) async fn heartbeat(&self, request: AppendEntriesRequest<TypeConfig>) -> AppendResult {
        let matched = request.prev_log_id;
        let patience = Duration::from_millis(self.peers.config.heartbeat_interval_ms) * 3 / 4;
        let mut own = None;
        if !self.is_member_overloaded() && !self.peers.quiet.is_paused(request.vote.leader_id.term) {
            own = timeout(patience, self.spawn_heartbeat(request)).await.ok();
        }
        let late = self.heartbeats.0.lock().late.take();
        match (
            own,
            late.filter(|(sent, _)| sent.elapsed() < self.stream_timeout()),
        ) {
            (Some(Ok(own)), _) => own,
            (_, Some((_, vote @ Err(AppendError::HigherVote(_))))) => Ok(vote),
            (_, Some(_)) => {
                reached!("network.heartbeat-answered-late");
                Ok(Ok(matched))
            }
            (_, None) => Err(self.timeout_error(RPCTypes::AppendEntries, patience)),
        }
    }

    /// Whether a member in this region has not answered the last heartbeat yet. That member is
    /// probably short of CPU time, and more heartbeats would slow it further. The last heartbeat
    /// may have been lost, so the leader sends another after a third of the election timeout.
    fn is_member_overloaded(&self) -> bool {
        let pause = Duration::from_millis(self.peers.config.election_timeout_ms_max) / 3;
        let unanswered = self.heartbeats.0.lock().unanswered;
        unanswered.is_some_and(|sent| sent.elapsed() < pause) && !self.peers.is_remote(self.target)
    }

    /// Sends a heartbeat in a background task, which continues even if the receiver is dropped.
    fn spawn_heartbeat(&self, request: AppendEntriesRequest<TypeConfig>) -> oneshot::Receiver<AppendResult> {
        let (network, sent) = (self.clone(), Instant::now());
        self.heartbeats.0.lock().unanswered = Some(sent);
        let (answer, answered) = oneshot::channel();
        tokio::spawn(async move {
            let result = network
                .append_with_timeout(request, network.stream_timeout())
                .await;
            let mut beats = network.heartbeats.0.lock();
            beats.unanswered.take_if(|newest| *newest == sent);
            // Save a late answer, to return it for a later heartbeat. A log conflict is not saved,
            // because it applies only to the log position in this heartbeat.
            if let Err(Ok(late)) = answer.send(result)
                && !matches!(late, Err(AppendError::Conflict { .. }))
            {
                beats.late = Some((sent, late));
            }
        });
        answered
    }
}
