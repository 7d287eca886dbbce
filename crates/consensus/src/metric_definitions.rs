//! The metrics of this crate.

holdfast_metrics::table! {
    pub fn describe_metrics;

    /// Commands proposed to Raft, by outcome (committed, not_appended, unknown)
    counter PROPOSALS_TOTAL = "holdfast_proposals_total" ["outcome": "committed", "not_appended", "unknown"];
    /// Time from a proposal until it was committed and applied on the leader
    histogram COMMIT_SECONDS: Seconds = "holdfast_commit_seconds";
    /// Time to apply one batch of log entries
    histogram APPLY_SECONDS: Seconds = "holdfast_apply_seconds";
    /// Time until a quorum confirmed the leader for a round of reads
    histogram BARRIER_SECONDS: Seconds = "holdfast_barrier_seconds";
    /// Quantiles of the number of reads that shared one round. In new dashboards use
    /// holdfast_barrier_round_readers
    histogram BARRIER_BATCH_READERS = "holdfast_barrier_batch_readers";
    /// Number of reads that shared one quorum round
    histogram BARRIER_ROUND_READERS = "holdfast_barrier_round_readers";
    /// Time to sync the Raft log to disk. If it exceeds the election timeout, the leader hands over
    /// leadership
    histogram LOG_SYNC_SECONDS: Seconds = "holdfast_log_sync_seconds";
    /// Number of Raft log entries that shared one sync
    histogram LOG_BATCH_ENTRIES = "holdfast_log_batch_entries";
    /// Bytes waiting to be written to the Raft log
    gauge RAFT_LOG_QUEUE_BYTES: Bytes = "holdfast_raft_log_queue_bytes";
    /// Changes of term or leader seen by this node
    counter LEADER_CHANGES_TOTAL = "holdfast_leader_changes_total";
    /// 1 while this node leads and a majority of the voters confirms it. If it is 0 on all nodes,
    /// the cluster accepts no writes
    gauge RAFT_IS_LEADER = "holdfast_raft_is_leader";
    /// The Raft term. It rises with every election
    gauge RAFT_TERM = "holdfast_raft_term";
    /// Index of the last log entry applied on this node. A node with a lower value than the others
    /// lags behind
    gauge RAFT_APPLIED_INDEX = "holdfast_raft_applied_index";
    /// Bytes of the snapshot sent to a member that is too far behind to catch up from the log, by
    /// member. Only on the leader
    gauge RAFT_SNAPSHOT_SENT_BYTES: Bytes = "holdfast_raft_snapshot_sent_bytes";
    /// Approximate part of the snapshot that a member has been sent or has installed, from 0 to 1,
    /// by member and step
    gauge RAFT_SNAPSHOT_RATIO = "holdfast_raft_snapshot_ratio";
    /// Snapshots that this node has sent to a member and that the member has installed
    counter RAFT_SNAPSHOTS_SENT_TOTAL = "holdfast_raft_snapshots_sent_total";
    /// Snapshots that this node received and installed
    counter RAFT_SNAPSHOTS_INSTALLED_TOTAL = "holdfast_raft_snapshots_installed_total";
    /// Times this node handed over leadership because its disk did not respond
    counter RAFT_SLOW_DISK_HANDOVERS_TOTAL = "holdfast_raft_slow_disk_handovers_total";
    /// Failures that forced this node to stop
    counter RAFT_FATAL_TOTAL = "holdfast_raft_fatal_total";
}
