//! Sends a snapshot to a member.
//!
//! A snapshot may take any time, as long as the member reports progress when the leader asks.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::{crash_point, reached};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;
use openraft::storage::Snapshot;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::{Network, RpcError};
use crate::apply::suspicion;
use crate::config::PeerAddresses;
use crate::disk::codec;
use crate::network::convert;
use crate::network::peers::{Peers, Purpose};
use crate::runtime::timeout;
use crate::snapshot::stream::{Chunks, bytes_of};
use crate::snapshot::{SnapshotData, Walk};
use crate::type_config::{LeaderTerm, SnapshotMeta, TypeConfig, Vote};

/// How often the progress of a snapshot is checked.
const LOOK: Duration = Duration::from_secs(1);

impl Network {
    /// Sends a snapshot, and waits until the member has installed it or `cancel` is ready.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<LeaderTerm, u64, PeerAddresses, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Outgoing(view) = snapshot.snapshot else {
            return Err(NetworkError::from_string("an incoming snapshot cannot be forwarded").into());
        };
        // A member with a copy of a suspect's state would judge in its favour.
        if self.peers.applied.suspicion.is_raised() {
            return Err(self.error(&Status::unavailable(suspicion::REFUSAL)).into());
        }
        let last = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let start = start_chunk(self.header(Duration::ZERO), &vote, &snapshot.meta);
        let progress = Arc::new(Mutex::new(SnapshotProgress {
            at: Instant::now(),
            ended: false,
            unreadable: None,
        }));
        let sizes = self.peers.applied.usage().families;
        let walk = Walk::new(view, self.peers.config.shard).with_sizes(sizes);
        let sending = SendingSnapshot {
            chunks: Chunks::new(start, walk),
            peers: self.peers.clone(),
            target: self.target,
            progress: progress.clone(),
        };
        let chunks = futures::stream::unfold(sending, SendingSnapshot::next);
        let mut client = self.client()?;
        let answer = async {
            self.check_receiver().await?;
            self.peers.deliveries.begins(self.target, last);
            Box::pin(self.while_it_moves(&progress, last, client.install_snapshot(chunks))).await
        };
        let reply = tokio::select! {
            biased;
            closed = cancel => {
                reached!("snapshot.send-cancelled");
                self.peers.deliveries.failed(self.target);
                return Err(closed.into());
            }
            reply = answer => reply,
        };
        match &reply {
            Ok(_) => {
                reached!("snapshot.sent");
                self.peers.deliveries.arrived(self.target);
            }
            Err(error) => {
                reached!("snapshot.send-failed");
                // The log shows the beginning of each transfer, so it shows each end too.
                let had_begun = self.peers.deliveries.failed(self.target);
                if self.peers.told_of_snapshots.due(self.target, Instant::now()) || had_begun {
                    tracing::info!(node = self.target, %error, "sending a snapshot to a member failed");
                }
            }
        }
        if let Some(why) = progress.lock().unreadable.take() {
            return Err(NetworkError::from_string(format!("cannot read the snapshot: {why}")).into());
        }
        let vote = match reply? {
            Some(reply) => convert::vote_from_wire(reply.vote).map_err(|status| self.error(&status))?,
            // If the member had voted in a later term, it would not have accepted the snapshot from
            // this leader.
            None => vote,
        };
        Ok(SnapshotResponse::new(vote))
    }

    /// Waits for the member's answer to a snapshot whose last log index is `last`. Gives up if the
    /// member accepts no chunk for too long, or later makes no progress installing the snapshot.
    /// `None` means that the answer was lost but the member has installed the snapshot.
    async fn while_it_moves<T>(
        &self,
        progress: &Mutex<SnapshotProgress>,
        last: u64,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<Option<T>, RpcError> {
        let config = &self.peers.config;
        let mut answer = std::pin::pin!(answer);
        let mut broken = None;
        let mut storing_at = None;
        let mut install = Install::begin();
        loop {
            if broken.is_some() {
                tokio::time::sleep(LOOK).await;
            } else {
                match timeout(LOOK, &mut answer).await {
                    Ok(Ok(response)) => return Ok(Some(response.into_inner())),
                    Ok(Err(status)) => broken = Some(self.error(&status)),
                    Err(_) => {}
                }
            }
            let (at, ended) = {
                let progress = progress.lock();
                (progress.at, progress.ended)
            };
            if !ended {
                if let Some(error) = broken {
                    return Err(error);
                }
                self.check_pause(at, &mut storing_at).await?;
                continue;
            }
            match self.ask_for_progress().await {
                Ok(reply) if reply.applied_next > last => {
                    reached!("snapshot.installed-without-a-word");
                    return Ok(None);
                }
                Ok(reply) => {
                    // The member is no longer installing the snapshot, and the error says why.
                    if let Some(error) = broken.take_if(|_| !reply.busy) {
                        return Err(error);
                    }
                    install.heard(&reply);
                    if reply.busy && reply.received_bytes > 0 {
                        let share = reply.installed_bytes as f64 / reply.received_bytes as f64;
                        self.peers.deliveries.installs(self.target, share);
                    }
                }
                Err(status) if status.code() == Code::FailedPrecondition => return Err(self.error(&status)),
                // The member may be restarting. It completes the installation when it starts, so
                // this keeps asking.
                Err(status) => {
                    tracing::debug!(node = self.target, %status, "a member does not report its snapshot progress")
                }
            }
            let limit = Duration::from_millis(if install.is_given_up {
                config.snapshot_silence_ms_max
            } else {
                config.snapshot_install_ms_max
            });
            if install.since.elapsed() >= limit {
                reached!("snapshot.install-rests");
                tracing::warn!(
                    node = self.target,
                    "a member has made no progress installing the snapshot for {limit:?}; sending it again"
                );
                return Err(self.timed_out(RPCTypes::InstallSnapshot, limit));
            }
        }
    }

    /// Fails if the member has accepted no chunk for too long. It accepted the last one at
    /// `sent_at`. A member may take longer if it says that it is still storing the snapshot,
    /// because its engine may have stopped writes. `storing_at`: when it last said so.
    async fn check_pause(&self, sent_at: Instant, storing_at: &mut Option<Instant>) -> Result<(), RpcError> {
        let config = &self.peers.config;
        let silence = Duration::from_millis(config.snapshot_silence_ms_max);
        if sent_at.elapsed() < silence / 2 {
            return Ok(());
        }
        if let Ok(reply) = self.ask_for_progress().await {
            *storing_at = reply.busy.then(Instant::now);
        }
        let limit = if storing_at.is_some_and(|at| at.elapsed() < silence) {
            Duration::from_millis(config.snapshot_install_ms_max).max(silence)
        } else {
            silence
        };
        if sent_at.elapsed() >= limit {
            return Err(self.timed_out(RPCTypes::InstallSnapshot, limit));
        }
        Ok(())
    }

    /// Asks the member for its progress with a snapshot.
    async fn ask_for_progress(&self) -> Result<wire::SnapshotProgressReply, Status> {
        let ttl = self.call_ttl();
        let request = wire::SnapshotProgressRequest {
            header: Some(self.header(ttl)),
        };
        // This uses another connection, because the snapshot's own is busy or broken.
        let mut client = self.peers.client(&self.address(), Purpose::Common)?;
        let reply = match timeout(ttl, client.snapshot_progress(request)).await {
            Ok(reply) => reply.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("no answer before the deadline")),
        };
        let answers = match &reply {
            Ok(_) => true,
            // A member of an earlier release does not know this call, but it has answered.
            Err(status) => status.code() == Code::Unimplemented,
        };
        if answers {
            self.peers.deliveries.heard(self.target);
        }
        reply
    }

    /// Checks that the member can receive a snapshot now. openraft keeps trying to send a snapshot
    /// even to a member that is down.
    async fn check_receiver(&self) -> Result<(), RpcError> {
        match self.ask_for_progress().await {
            Ok(reply) if reply.busy => Err(self.error(&Status::unavailable(
                "the node is still installing an earlier snapshot",
            ))),
            Err(status) if status.code() != Code::Unimplemented => Err(self.error(&status)),
            _ => Ok(()),
        }
    }
}

/// The progress of sending a snapshot.
struct SnapshotProgress {
    /// When the last chunk was sent.
    at: Instant,
    /// Whether the last chunk of the snapshot has been sent.
    ended: bool,
    /// Why the rows could not be read, if that failed.
    unreadable: Option<String>,
}

/// A snapshot on its way to a member.
struct SendingSnapshot {
    chunks: Chunks,
    peers: Arc<Peers>,
    target: NodeId,
    progress: Arc<Mutex<SnapshotProgress>>,
}

impl SendingSnapshot {
    /// The next message. If reading fails or this node has become a suspect, the stream stops
    /// without its end message, so the receiver knows that the snapshot is incomplete.
    async fn next(mut self) -> Option<(wire::SnapshotChunk, Self)> {
        if self.peers.applied.suspicion.is_raised() {
            return None;
        }
        let part = match self.chunks.next_chunk() {
            Ok(part) => part?,
            Err(error) => {
                self.stop_node(error.to_string());
                return None;
            }
        };
        if !matches!(part, Part::Start(_)) {
            crash_point!("snapshot.sending").await;
        }
        let bytes = match &part {
            Part::Rows(rows) => bytes_of(rows),
            Part::Start(_) | Part::End(_) => 0,
        };
        let share = self.chunks.share();
        {
            let mut progress = self.progress.lock();
            progress.at = Instant::now();
            progress.ended = matches!(part, Part::End(_));
        }
        self.peers.deliveries.sent(self.target, bytes, share);
        Some((wire::SnapshotChunk { part: Some(part) }, self))
    }

    /// Stops this node because its state cannot be read. If this node continued to lead, the member
    /// would never get a snapshot, because only the leader sends one.
    ///
    /// This is reported at once, because the peer's answer may take long, or the caller may no
    /// longer wait for it.
    fn stop_node(&self, why: String) {
        reached!("snapshot.not-readable");
        self.peers.fatal.report(format!(
            "the state cannot be read to send it to node {}: {why}",
            self.target
        ));
        self.progress.lock().unreadable = Some(why);
    }
}

/// What a member has reported about installing a snapshot.
struct Install {
    steps: u64,
    /// When the member last made progress.
    since: Instant,
    /// Whether the member has stopped installing before the snapshot was complete.
    is_given_up: bool,
}

impl Install {
    fn begin() -> Self {
        Install {
            steps: 0,
            since: Instant::now(),
            is_given_up: false,
        }
    }

    fn heard(&mut self, reply: &wire::SnapshotProgressReply) {
        self.is_given_up = !reply.busy;
        if self.steps != reply.steps {
            self.steps = reply.steps;
            self.since = Instant::now();
        }
    }
}

fn start_chunk(header: wire::PeerHeader, vote: &Vote, meta: &SnapshotMeta) -> wire::SnapshotStart {
    wire::SnapshotStart {
        header: Some(header),
        vote: Some(convert::vote_to_wire(vote)),
        last_log_id: meta.last_log_id.as_ref().map(convert::log_id_to_wire),
        membership: codec::encode(&meta.last_membership),
    }
}
