//! Sends a snapshot to a member.
//!
//! A snapshot may take any time, as long as the member reports progress when the leader asks. If
//! the transfer breaks off, the leader keeps the view and the log after it. The next attempt then
//! resumes after the last row that the member has. These attempts are made here, because openraft
//! would take a new view for each.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::{crash_point, reached};
use holdfast_storage::engine::{EngineError, View};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::Network;
use crate::apply::suspicion;
use crate::disk::codec;
use crate::network::compression::Compressible;
use crate::network::convert;
use crate::network::peers::{ChannelKind, Peers};
use crate::runtime::timeout;
use crate::snapshot::SnapshotData;
use crate::snapshot::outgoing::{OutgoingSnapshot, SendAttempt};
use crate::snapshot::stream::chunk_bytes;
use crate::type_config::{Snapshot, SnapshotMeta, TypeConfig, Vote};

/// How often the progress of a snapshot is checked.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before the next attempt to send the same snapshot.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Network {
    /// Sends a snapshot, and waits until the member has installed it or `cancel` is ready.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Outgoing(view) = snapshot.snapshot else {
            return Err(NetworkError::from_string("an incoming snapshot cannot be forwarded").into());
        };
        let reply = tokio::select! {
            biased;
            closed = cancel => {
                reached!("snapshot.send-cancelled");
                self.peers.deliveries.note_failure(self.target);
                return Err(closed.into());
            }
            reply = Box::pin(self.relay_or_send_snapshot(&vote, &snapshot.meta, view)) => reply,
        };
        let reply = reply.map_err(|status| {
            let error = self.rpc_error_from_status(&status);
            // If the transfer had begun, its start was logged, so its failure is logged regardless
            // of the throttle.
            let had_begun = self.peers.deliveries.note_failure(self.target);
            if status.code() == Code::ResourceExhausted {
                reached!("snapshot.no-room");
                self.peers.deliveries.note_refusal(self.target, status.message());
            } else if self
                .peers
                .snapshot_log_throttle
                .should_log(self.target, Instant::now())
                || had_begun
            {
                tracing::info!(node = self.target, %error, "sending a snapshot to a member failed");
            }
            error
        })?;
        reached!("snapshot.sent");
        self.peers.deliveries.note_installed(self.target);
        self.peers.relays_failed.lock().remove(&self.target);
        let vote = match reply {
            Some(reply) => {
                convert::vote_from_wire(reply.vote).map_err(|status| self.rpc_error_from_status(&status))?
            }
            // The answer was lost, so assume this leader's vote. If the member had voted in a later
            // term, it would not have installed this leader's snapshot.
            None => vote,
        };
        Ok(SnapshotResponse::new(vote))
    }

    /// Relays the snapshot through a member near the receiver if possible, and otherwise sends it
    /// directly.
    async fn relay_or_send_snapshot(
        &self,
        vote: &Vote,
        meta: &SnapshotMeta,
        view: Box<dyn View>,
    ) -> Result<Option<wire::SnapshotReply>, Status> {
        if let Some(sender) = self.nearby_relay_node() {
            // Check that the receiver is up before involving another member.
            self.offer_snapshot(None).await?;
            let last = meta.last_log_id.map_or(0, |id| id.index);
            self.peers.deliveries.note_start(self.target, last);
            match self.request_snapshot_relay(sender, vote, last).await {
                Ok(reply) => return Ok(Some(reply)),
                Err(status) if status.code() == Code::ResourceExhausted => return Err(status),
                Err(status) => {
                    reached!("snapshot.not-relayed");
                    self.peers.relays_failed.lock().insert(self.target);
                    let (node, why) = (self.target, status.message());
                    tracing::info!(node, sender, why, "a near member could not send the snapshot");
                }
            }
        }
        self.send_until_installed(vote, meta, view).await
    }

    /// Sends a snapshot, and resumes it after failures until the member has installed it or only a
    /// new snapshot can succeed. `None`: the member has installed it, but its answer was lost.
    pub(super) async fn send_until_installed(
        &self,
        vote: &Vote,
        meta: &SnapshotMeta,
        view: Box<dyn View>,
    ) -> Result<Option<wire::SnapshotReply>, Status> {
        let sizes = self.peers.applied.usage().families;
        let outgoing = OutgoingSnapshot::new(view, self.peers.config.shard, sizes);
        let last = meta.last_log_id.map_or(0, |id| id.index);
        let offer = wire::SnapshotOffer {
            term: vote.leader_id.term,
            last_index: last,
            disk_bytes: outgoing.disk_bytes(),
        };
        let mut answer = Ok(self.offer_snapshot(Some(offer)).await?);
        self.peers.deliveries.note_start(self.target, last);
        let began = Instant::now();
        let (mut rows_sent, mut advanced_at) = (0, began);
        loop {
            let failure = match answer {
                Ok(answer) if answer.applied_next > last && rows_sent > 0 => return Ok(None),
                Ok(answer) => {
                    let start =
                        snapshot_start_message(self.header(Duration::ZERO), vote, meta, answer.last_row);
                    let failure = match Box::pin(self.send_attempt(outgoing.begin_attempt(start), last)).await
                    {
                        Ok(reply) => return Ok(reply),
                        Err(failure) => failure,
                    };
                    reached!("snapshot.send-failed");
                    tracing::info!(node = self.target, %failure, "the transfer of a snapshot broke off");
                    failure
                }
                Err(failure) => failure,
            };
            if outgoing.rows_sent() > rows_sent {
                (rows_sent, advanced_at) = (outgoing.rows_sent(), Instant::now());
            }
            // Keep retrying for at least as long as it would take to resend the rows sent so far.
            let patience = Duration::from_millis(self.peers.config.snapshot_install_ms_max);
            let is_overdue = advanced_at.elapsed() >= patience.max(advanced_at - began);
            if is_overdue || !self.may_resume(&failure, last) {
                return Err(failure);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            answer = self.offer_snapshot(Some(offer)).await;
        }
    }

    /// Whether another attempt with the same snapshot can succeed after this failure.
    fn may_resume(&self, failure: &Status, last: u64) -> bool {
        let is_final = matches!(
            failure.code(),
            Code::FailedPrecondition | Code::DataLoss | Code::ResourceExhausted
        );
        // The log after the snapshot may have been purged because the disk filled up.
        let has_log = self.log.last_purged().is_none_or(|purged| purged.index <= last);
        has_log && !is_final && !self.peers.fatal.has_failed() && !self.peers.applied.suspicion.is_disputed()
    }

    /// Offers a snapshot to the member, and fails if it cannot receive one now. The check is needed
    /// because openraft keeps trying to send snapshots even to a member that is down. It also fails
    /// for the first release, which would install a state that it cannot read.
    async fn offer_snapshot(
        &self,
        offer: Option<wire::SnapshotOffer>,
    ) -> Result<wire::SnapshotProgressReply, Status> {
        // A node whose state differs from another voter's sends no snapshot: a member with a copy
        // of that state would count as confirming it.
        if self.peers.applied.suspicion.is_disputed() {
            return Err(Status::unavailable(suspicion::SUSPECT_MESSAGE));
        }
        match self.ask_for_progress(offer).await {
            Ok(reply) if reply.busy => Err(Status::unavailable(
                "the node is still busy with an earlier snapshot",
            )),
            answer => answer,
        }
    }

    /// Sends the messages of one attempt, and waits for the answer.
    async fn send_attempt(
        &self,
        messages: SendAttempt,
        last: u64,
    ) -> Result<Option<wire::SnapshotReply>, Status> {
        let progress = Arc::new(Mutex::new(SnapshotProgress {
            at: Instant::now(),
            ended: false,
        }));
        let sending = SnapshotSendStream {
            messages,
            peers: self.peers.clone(),
            target: self.target,
            progress: progress.clone(),
        };
        let chunks = futures::stream::unfold(sending, SnapshotSendStream::next);
        let mut client = self.peers.client(&self.address(), self.purpose)?;
        self.await_install(&progress, last, client.install_snapshot(chunks))
            .await
    }

    /// Waits for the member's answer to a snapshot whose last log index is `last`. Gives up if the
    /// member accepts no chunk for too long, or later makes no progress installing the snapshot.
    /// `None` means that the answer was lost but the member has installed the snapshot.
    async fn await_install<T>(
        &self,
        progress: &Mutex<SnapshotProgress>,
        last: u64,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<Option<T>, Status> {
        let config = &self.peers.config;
        let mut answer = std::pin::pin!(answer);
        let mut broken = None;
        let mut storing_at = None;
        let mut install = InstallProgress::begin();
        loop {
            if broken.is_some() {
                tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
            } else {
                match timeout(PROGRESS_POLL_INTERVAL, &mut answer).await {
                    Ok(Ok(response)) => return Ok(Some(response.into_inner())),
                    Ok(Err(status)) => broken = Some(status),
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
                self.check_stalled(at, &mut storing_at).await?;
                continue;
            }
            match self.ask_for_progress(None).await {
                Ok(reply) if reply.applied_next > last => {
                    reached!("snapshot.installed-without-a-word");
                    return Ok(None);
                }
                Ok(reply) => {
                    // If the transfer failed and the member is not busy installing the snapshot,
                    // return the transfer's error.
                    if let Some(error) = broken.take_if(|_| !reply.busy) {
                        return Err(error);
                    }
                    install.note_reply(&reply);
                    if reply.busy && reply.received_bytes > 0 {
                        let share = reply.installed_bytes as f64 / reply.received_bytes as f64;
                        self.peers.deliveries.note_installing(self.target, share);
                    }
                }
                Err(status) if status.code() == Code::FailedPrecondition => return Err(status),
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
                return Err(no_progress_error(limit));
            }
        }
    }

    /// Fails if the member has accepted no chunk for too long. It accepted the last one at
    /// `sent_at`. A member may take longer if it says that it is still storing the snapshot,
    /// because its engine may have stopped writes. `storing_at`: when it last said so.
    async fn check_stalled(&self, sent_at: Instant, storing_at: &mut Option<Instant>) -> Result<(), Status> {
        let config = &self.peers.config;
        let silence = Duration::from_millis(config.snapshot_silence_ms_max);
        if sent_at.elapsed() < silence / 2 {
            return Ok(());
        }
        if let Ok(reply) = self.ask_for_progress(None).await {
            *storing_at = reply.busy.then(Instant::now);
        }
        let limit = if storing_at.is_some_and(|at| at.elapsed() < silence) {
            Duration::from_millis(config.snapshot_install_ms_max).max(silence)
        } else {
            silence
        };
        if sent_at.elapsed() >= limit {
            return Err(no_progress_error(limit));
        }
        Ok(())
    }

    /// Asks the member for its progress with a snapshot.
    async fn ask_for_progress(
        &self,
        offer: Option<wire::SnapshotOffer>,
    ) -> Result<wire::SnapshotProgressReply, Status> {
        let ttl = self.call_timeout();
        let request = wire::SnapshotProgressRequest {
            header: Some(self.header(ttl)),
            offer,
        };
        // This uses another connection, because the snapshot's own is busy or broken.
        let mut client = self.peers.client(&self.address(), ChannelKind::Common)?;
        let reply = match timeout(ttl, client.snapshot_progress(request)).await {
            Ok(reply) => reply.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("no answer before the deadline")),
        };
        if reply.is_ok() {
            self.peers.deliveries.note_progress_reply(self.target);
        }
        reply
    }
}

fn no_progress_error(limit: Duration) -> Status {
    Status::deadline_exceeded(format!("the member has made no progress for {limit:?}"))
}

/// The progress of sending a snapshot.
struct SnapshotProgress {
    /// When the most recent chunk was sent.
    at: Instant,
    /// Whether the snapshot's final chunk has been sent.
    ended: bool,
}

/// A snapshot on its way to a member.
struct SnapshotSendStream {
    messages: SendAttempt,
    peers: Arc<Peers>,
    target: NodeId,
    progress: Arc<Mutex<SnapshotProgress>>,
}

impl SnapshotSendStream {
    /// The next message. If reading fails or this node finds that its state differs from another
    /// voter's, the stream stops without its end message, so the receiver knows that the snapshot
    /// is incomplete.
    async fn next(mut self) -> Option<(wire::SnapshotChunk, Self)> {
        if self.peers.applied.suspicion.is_disputed() {
            return None;
        }
        let part = match self.messages.next().await {
            Ok(part) => part?,
            Err(error) => {
                self.stop_node(&error);
                return None;
            }
        };
        if !matches!(part, Part::Start(_)) {
            crash_point!("snapshot.sending").await;
        }
        let bytes = match &part {
            Part::Rows(rows) => chunk_bytes(rows),
            Part::Start(_) | Part::End(_) => 0,
        };
        {
            let mut progress = self.progress.lock();
            progress.at = Instant::now();
            progress.ended = matches!(part, Part::End(_));
        }
        if let Some(share) = self.messages.fraction_done() {
            self.peers.deliveries.note_sent(self.target, bytes, share);
        }
        let chunk = wire::SnapshotChunk {
            part: Some(part),
            ..Default::default()
        };
        match self.peers.should_compress_for(self.target) {
            true => Some((chunk.compress(), self)),
            false => Some((chunk, self)),
        }
    }

    /// Stops this node because its state cannot be read. If this node continued to lead, the member
    /// would never get a snapshot, because only the leader sends one.
    ///
    /// This is reported at once, because the peer's answer may take long, or the caller may no
    /// longer wait for it.
    fn stop_node(&self, why: &EngineError) {
        reached!("snapshot.not-readable");
        self.peers.fatal.report(format!(
            "the state cannot be read to send it to node {}: {why}",
            self.target
        ));
    }
}

/// What a member has reported about installing a snapshot.
struct InstallProgress {
    steps: u64,
    /// When the member last made progress.
    since: Instant,
    /// Whether the member has stopped installing before the snapshot was complete.
    is_given_up: bool,
}

impl InstallProgress {
    fn begin() -> Self {
        InstallProgress {
            steps: 0,
            since: Instant::now(),
            is_given_up: false,
        }
    }

    fn note_reply(&mut self, reply: &wire::SnapshotProgressReply) {
        self.is_given_up = !reply.busy;
        if self.steps != reply.steps {
            self.steps = reply.steps;
            self.since = Instant::now();
        }
    }
}

fn snapshot_start_message(
    header: wire::PeerHeader,
    vote: &Vote,
    meta: &SnapshotMeta,
    after: Option<wire::RowPlace>,
) -> wire::SnapshotStart {
    wire::SnapshotStart {
        header: Some(header),
        vote: Some(convert::vote_to_wire(vote)),
        last_log_id: meta.last_log_id.as_ref().map(convert::log_id_to_wire),
        membership: codec::encode(&meta.last_membership),
        after,
    }
}
