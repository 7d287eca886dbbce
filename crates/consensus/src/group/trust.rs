//! Decides whether this replica's state may be used. The owner of the group compares the replicas'
//! digests. The group keeps the results (`doubts`, `suspicion`), and obtains digests from voters
//! that are at a different log index (`rehearsal`).

use std::time::Duration;

use holdfast_markers::{planted, reached};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use tokio::time::Instant;
use tonic::Code;

use super::Group;
use crate::apply::recent_digests::StateDigest;
use crate::apply::rehearsal::{DryRun, LocalDryRunError};
use crate::apply::suspicion::DivergentVoters;
use crate::disk::entry;
use crate::error::Timeout;
use crate::network::peers::ChannelKind;
use crate::runtime::{timeout, timeout_at};

/// Number of bytes of entries that are read at a time.
const DRY_RUN_READ_BYTES: usize = 1 << 20;
/// How long a voter may take for a dry run of log entries. A dead connection ends it much earlier.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(300);

/// Why a voter has not made the requested dry run of log entries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DryRunError {
    /// The voter can get the entries only from a leader, because a dry run needs too much memory.
    #[error("it can get the entries that it lacks only from a leader")]
    NeedsLeader,
    /// This node no longer has the entries that the voter lacks.
    #[error("it lacks entries that are no longer in this node's log")]
    Purged,
    /// The dry run failed for another reason, and a retry may succeed.
    #[error("{0}")]
    Failed(String),
}

impl Group {
    /// Triggers a comparison of this member's state with the others' now, instead of at the next
    /// interval. Call it if this replica may have diverged, or if a request waits for its state to
    /// be confirmed.
    pub fn request_state_comparison(&self) {
        self.inner.applied.doubts.compare.notify_one();
    }

    /// Waits until there is a reason to compare this member with the others.
    pub async fn wait_for_comparison_request(&self) {
        self.inner.applied.doubts.compare.notified().await;
    }

    /// Notes that another member had the same state after the entry at `index`.
    pub fn confirm_state(&self, index: u64) {
        self.inner.applied.doubts.confirm(index);
    }

    /// Whether another member has confirmed this replica's state since startup, and since the
    /// replica last skipped a log entry proposed by another node. An unconfirmed state may lack
    /// acknowledged writes.
    pub fn is_state_confirmed(&self) -> bool {
        self.inner.applied.doubts.is_current_state_confirmed()
    }

    /// Whether another member has confirmed this node's state, and no voter's state differs from
    /// it.
    pub fn trusts_state(&self) -> bool {
        self.inner.applied.is_trusted()
    }

    /// Waits until another member has confirmed the state that this node has now.
    pub async fn wait_state_confirmed(&self, deadline: Instant) -> Result<(), Timeout> {
        if self.is_state_confirmed() {
            return Ok(());
        }
        reached!("doubts.waited-for");
        let settled = self.inner.applied.doubts.wait_confirmed();
        timeout_at(deadline, settled).await.map_err(|_| Timeout)
    }

    /// Whether this node is a *suspect*: its state differs from that of another voter, and no
    /// majority has decided yet which is correct.
    pub fn is_suspect(&self) -> bool {
        self.inner.applied.suspicion.is_disputed()
    }

    /// The voters whose state differs from this node's, each with the log index of the mismatch.
    pub fn disputes(&self) -> DivergentVoters {
        self.inner.applied.suspicion.disputes()
    }

    /// Replaces the list of voters whose state differs from this node's. If it is empty, the node
    /// is no longer a suspect. The new list takes effect at once, and is durable when this returns,
    /// unless the node has failed.
    pub async fn set_disputes(&self, disputes: DivergentVoters) {
        let suspicion = &self.inner.applied.suspicion;
        if !suspicion.replace(disputes) {
            return;
        }
        self.allow_election_despite_mismatch(false);
        if let Err(error) = suspicion.store().await {
            let why = format!("storing which members have another state failed: {error}");
            self.inner.fatal.report(why);
        }
    }

    /// Lets this node stand for election although its state differs from another voter's. This is
    /// needed when the voter that could break the tie can get the missing entries only from a
    /// leader ([`DryRunError::NeedsLeader`]). As leader, this node then only replicates its log.
    pub fn allow_election_despite_mismatch(&self, stands: bool) {
        let stands = stands || !self.is_suspect() || planted!("suspect-stands-for-election");
        self.inner.raft.runtime_config().elect(stands);
    }

    /// Asks a member that has applied the log up to `applied` for a dry run of the later entries
    /// that this node has applied. Returns the member's state digest after them.
    pub async fn request_dry_run(&self, node: NodeId, applied: u64) -> Result<StateDigest, DryRunError> {
        let (log, peers) = (self.inner.log.clone(), &self.inner.peers);
        if log.last_purged().is_some_and(|purged| purged.index > applied) {
            return Err(DryRunError::Purged);
        }
        let failed = |why: &dyn std::fmt::Display| DryRunError::Failed(why.to_string());
        let member = self.with_member_addresses(node, Clone::clone);
        let member = member.ok_or_else(|| failed(&"it is no longer a member"))?;
        let mut header = Some(peers.header(node, member.directory, DRY_RUN_TIMEOUT));
        let (mut next, end) = (applied + 1, self.inner.applied.next_index());
        // If the log cannot be read, the node stops, and the stream ends early.
        let requests = std::iter::from_fn(move || {
            let entries = (next < end)
                .then(|| log.read(next, end, DRY_RUN_READ_BYTES))?
                .ok()?;
            next = entries.last()?.log_id.index + 1;
            Some(wire::RehearseRequest {
                header: header.take(),
                entries: entries.iter().map(entry::encode).collect(),
            })
        });
        let client = peers.client(&member.peer, ChannelKind::Common);
        let mut client = client.map_err(|status| failed(&status))?;
        let reply = match timeout(DRY_RUN_TIMEOUT, client.rehearse(futures::stream::iter(requests))).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) if status.code() == Code::ResourceExhausted => {
                return Err(DryRunError::NeedsLeader);
            }
            Ok(Err(status)) => return Err(failed(&status)),
            Err(_) => return Err(failed(&"it did not answer in time")),
        };
        let digest = reply.digest[..].try_into().map_err(|error| failed(&error))?;
        let index = reply.index;
        Ok(StateDigest { index, digest })
    }

    /// Whether applying this node's own log yields the digest that another member reports. `false`
    /// does not prove a difference, because the end of the log may be uncommitted.
    pub async fn own_log_yields_digest(&self, theirs: StateDigest) -> bool {
        let reached = self.dry_run_own_log(theirs.index).await;
        reached.is_ok_and(|own| own == theirs)
    }

    async fn dry_run_own_log(&self, last: u64) -> Result<StateDigest, LocalDryRunError> {
        let failed = |why: &dyn std::fmt::Display| LocalDryRunError::Failed(why.to_string());
        let (view, applied) = self.view_at().map_err(|error| failed(&error))?;
        let mut rehearsal = DryRun::begin(&*view, applied, self.inner.config.shard)?;
        while rehearsal.digest().index < last {
            let entries = self
                .inner
                .log
                .read(rehearsal.digest().index + 1, last + 1, DRY_RUN_READ_BYTES);
            let entries = entries.map_err(|error| failed(&error))?;
            if entries.is_empty() {
                break;
            }
            entries.iter().try_for_each(|entry| rehearsal.execute(entry))?;
            tokio::task::yield_now().await;
        }
        Ok(rehearsal.digest())
    }
}
