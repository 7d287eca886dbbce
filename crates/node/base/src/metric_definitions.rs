//! The metrics of all layers of a node.

holdfast_metrics::table! {
    pub fn describe_metrics;

    /// Finished public calls, by method and code
    counter RPC_REQUESTS_TOTAL = "holdfast_rpc_requests_total" ["method", "code"];
    /// Calls rejected before they reached a method (not decodable, too large, unknown method), by
    /// code
    counter RPC_UNREAD_TOTAL = "holdfast_rpc_unread_total" ["code"];
    /// Duration of public calls, by method
    histogram RPC_DURATION_SECONDS: Seconds = "holdfast_rpc_duration_seconds";
    /// Public calls in progress, by method
    gauge RPC_IN_FLIGHT = "holdfast_rpc_in_flight";
    /// Connections closed because the port had reached limits.max_connections
    counter CONNECTIONS_REFUSED_TOTAL = "holdfast_connections_refused_total" ["port": "client", "admin", "peer", "metrics"];
    /// Connections closed because they had sent nothing for too long
    counter CONNECTIONS_SILENT_TOTAL = "holdfast_connections_silent_total" ["port": "client", "admin", "peer", "metrics"];
    /// Calls and connections that were refused or cut off because the port's memory for arriving
    /// requests and unread answers was full
    counter BUFFERS_FULL_TOTAL = "holdfast_buffers_full_total" ["port": "client", "admin", "peer", "metrics"];
    /// Connections that could not be accepted, for example because the process had too many open
    /// files
    counter ACCEPT_ERRORS_TOTAL = "holdfast_accept_errors_total" ["port": "client", "admin", "peer", "metrics"];
    /// Calls refused because the node was at its limit of concurrent work
    counter ADMISSION_REFUSED_TOTAL = "holdfast_admission_refused_total" ["work": "read", "write", "stream", "watch", "item"];
    /// Requests refused because a realm or a caller exceeded its rate limit or quota
    counter SHARE_REFUSED_TOTAL = "holdfast_share_refused_total" ["limit": "rate", "storage"];
    /// Size of the accounts and items, by realm: for `default`, and for those that have a storage
    /// quota or at least 1 MiB. NaN once that no longer holds
    gauge REALM_STORED_BYTES: Bytes = "holdfast_realm_stored_bytes";
    /// The storage quota of these realms; +Inf: the realm has none
    gauge REALM_SHARE_BYTES: Bytes = "holdfast_realm_share_bytes";
    /// Age of the oldest erasure that is still in the files of a member. 0: there is none
    gauge ERASURE_UNCLEAN_SECONDS: Seconds = "holdfast_erasure_unclean_seconds";
    /// 1 if all secrets are sealed with the newest data key
    gauge SECRETS_SEALED = "holdfast_secrets_sealed";
    /// Accounts that rules for retention have changed or deleted
    counter RETENTION_CHANGES_TOTAL = "holdfast_retention_changes_total";
    /// Permits in use, by kind of work
    gauge ADMISSION_IN_FLIGHT = "holdfast_admission_in_flight";
    /// Permits that there are, by kind of work. Once all are in use, calls are refused
    gauge ADMISSION_LIMIT = "holdfast_admission_limit";
    /// Work that waits, by queue: mutations for their turn to be evaluated or proposed (latch),
    /// reads for a quorum (confirm), and writes to the Raft log (log)
    gauge QUEUE_LENGTH = "holdfast_queue_length";
    /// Public calls that took at least log.slow_request_ms. The log has the time of each stage
    counter SLOW_REQUESTS_TOTAL = "holdfast_slow_requests_total";
    /// Spans that were dropped, because the collector of traces was down, too slow, or refused them
    counter TRACE_SPANS_DROPPED_TOTAL = "holdfast_trace_spans_dropped_total";
    /// Evaluations of mutations, by outcome
    counter EVALUATIONS_TOTAL = "holdfast_evaluations_total" ["outcome"];
    /// Time that mutations waited for their turn to be evaluated
    histogram LATCH_WAIT_SECONDS: Seconds = "holdfast_latch_wait_seconds";
    /// Mutations forwarded to the leader, by outcome
    counter FORWARDED_TOTAL = "holdfast_forwarded_total" ["outcome"];
    /// Reads that the leader answered for this node, because this node lagged behind it
    counter READS_FORWARDED_TOTAL = "holdfast_reads_forwarded_total";
    /// Streams of changes to named consumers, by consumer
    gauge WATCH_STREAMS = "holdfast_watch_streams";
    /// How far a named consumer of changes is behind, by consumer; 0 if it has no stream from this
    /// node
    gauge WATCH_LAG_SECONDS: Seconds = "holdfast_watch_lag_seconds";
    /// Import items finished, by action
    counter IMPORT_ITEMS_TOTAL = "holdfast_import_items_total" ["action"];
    /// Accounts purged after their grace period
    counter PURGED_ACCOUNTS_TOTAL = "holdfast_purged_accounts_total";
    /// Failed purges of accounts; each is retried
    counter PURGES_FAILED_TOTAL = "holdfast_purges_failed_total";
    /// This node's clock minus the median of its peers' clocks; use holdfast_clock_offset_seconds
    /// in new dashboards
    gauge CLOCK_OFFSET_MILLISECONDS: Milliseconds = "holdfast_clock_offset_milliseconds";
    /// This node's clock minus the median of its peers' clocks
    gauge CLOCK_OFFSET_SECONDS: Seconds = "holdfast_clock_offset_seconds";
    /// 1 while clients should use this node, as in /readyz and grpc.health.v1
    gauge READY = "holdfast_ready";
    /// Time since a quorum last confirmed a leader to this node, which is how old its stale reads
    /// may be; +Inf: never since the start
    gauge STALENESS_SECONDS: Seconds = "holdfast_staleness_seconds";
    /// Active alarms, by kind, as in `holdfast cluster status`
    gauge ALARMS = "holdfast_alarms";
    /// Members of the cluster that vote
    gauge VOTERS = "holdfast_voters";
    /// Voters that answer the leader, and the leader itself. NaN on other nodes
    gauge VOTERS_ANSWERING = "holdfast_voters_answering";
    /// Log entries that a member is behind the leader, by member. NaN on other nodes, and while it
    /// is not known
    gauge MEMBER_LAG_ENTRIES = "holdfast_member_lag_entries";
    /// Age of the state in the newest complete backup; +Inf: the cluster knows of none
    gauge BACKUP_AGE_SECONDS: Seconds = "holdfast_backup_age_seconds";
    /// Time between two scheduled full backups, if the node has them
    gauge BACKUP_INTERVAL_SECONDS: Seconds = "holdfast_backup_interval_seconds";
    /// How long this node has been sending its state to a backup that is not complete yet; 0: there
    /// is none
    gauge BACKUP_RUNNING_SECONDS: Seconds = "holdfast_backup_running_seconds";
    /// 1 while this node's disk is nearly full. As the leader, it then refuses new accounts and
    /// items
    gauge DISK_NEARLY_FULL = "holdfast_disk_nearly_full";
    /// Time until the first certificate of a file expires, by setting (cert, ca, client_ca);
    /// negative once it has expired
    gauge CERTIFICATE_EXPIRY_SECONDS: Seconds = "holdfast_certificate_expiry_seconds";
    /// The time left at which that certificate should have been renewed, by setting
    gauge CERTIFICATE_WARNING_SECONDS: Seconds = "holdfast_certificate_warning_seconds";
    /// 1 while the certificate files have changed but cannot be used, so that the earlier
    /// certificates stay in use
    gauge CERTIFICATE_FILES_REFUSED = "holdfast_certificate_files_refused";
    /// Bytes of stored rows that were read to find damage
    counter SCRUBBED_BYTES_TOTAL = "holdfast_scrubbed_bytes_total";
    /// Size of the damaged data that a node has kept since it was rebuilt
    gauge DAMAGED_DATA_BYTES: Bytes = "holdfast_damaged_data_bytes";
    /// Time since the newest archived log entry was written, if the node has scheduled backups;
    /// +Inf: it knows of none
    gauge LOG_ARCHIVE_AGE_SECONDS: Seconds = "holdfast_log_archive_age_seconds";
    /// Records of the audit log that were dropped, because the cluster could not store them for a
    /// long time
    counter AUDIT_RECORDS_LOST_TOTAL = "holdfast_audit_records_lost_total";
    /// Age of the oldest stored record of the audit log, by kind; 0: there is none
    gauge AUDIT_OLDEST_RECORD_AGE_SECONDS: Seconds = "holdfast_audit_oldest_record_age_seconds";
    /// Steps of each kind of background work that may be in progress on average; +Inf: the node is
    /// idle
    gauge BULK_WIDTH = "holdfast_bulk_width";
    /// Steps of background work, by task
    counter DUTY_STEPS_TOTAL = "holdfast_duty_steps_total" ["duty"];
    /// Errors of background work, by task
    counter DUTY_ERRORS_TOTAL = "holdfast_duty_errors_total" ["duty"];
    /// Progress of a background task's round, from 0 to 1; NaN: not known, or there is no round
    gauge DUTY_PROGRESS_RATIO = "holdfast_duty_progress_ratio";
    /// How long a background task has been failing; 0: it works
    gauge DUTY_FAILING_SECONDS: Seconds = "holdfast_duty_failing_seconds";
    /// Age of the oldest change in the change log; 0: there is none
    gauge CHANGE_LOG_REACH_SECONDS: Seconds = "holdfast_change_log_reach_seconds";
    /// Always 1; the labels name the release and the node
    gauge UP_INFO = "holdfast_up_info";
}
