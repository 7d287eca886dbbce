# Alerts for Prometheus: name this file in `rule_files`. The expressions work for one cluster. If a Prometheus server watches
# several, give each a copy that selects its label `installation`, as the Helm chart does.
# docs/monitoring.md says what to do about each alert.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNoLeader
        expr: max(holdfast_raft_is_leader) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: No leader, so nothing can be written.

      # The other rules are silent if no target is left.
      - alert: HoldfastGone
        expr: absent(holdfast_ready)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No node reports metrics.

      - alert: HoldfastNodeNotReady
        expr: holdfast_ready == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not serve clients."

      - alert: HoldfastNodeStopped
        expr: up{job="holdfast"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond. The last line of its log says why it stopped."

      - alert: HoldfastVoterMissing
        expr: max(holdfast_voters_answering) < max(holdfast_voters)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A voter does not answer the leader, so the cluster survives fewer failures.

      - alert: HoldfastMemberLags
        expr: max by (member) (holdfast_member_lag_entries) > 10000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.member }} is {{ $value }} log entries behind."

      # This includes spares and read replicas.
      - alert: HoldfastMemberStuck
        expr: max(holdfast_alarms{kind="member_lags"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A member does not answer the leader, or does not catch up. `holdfast cluster status` names it.

      # A read replica stays ready while it is cut off or behind.
      - alert: HoldfastStateOld
        expr: holdfast_staleness_seconds > 30 and holdfast_ready == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} serves data that may be {{ $value | humanizeDuration }} old."

      # Alarms of the nodes, such as a slow disk. For some kinds there is also an alert of its own below.
      - alert: HoldfastAlarm
        expr: holdfast_alarms{kind!~"no_leader|member_lags|disk_full|clock_skew|certificate_expires|certificate_refused"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the alarm {{ $labels.kind }}. `holdfast cluster status` says more."

      - alert: HoldfastDiskNearlyFull
        expr: holdfast_disk_nearly_full == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full. The cluster may refuse new accounts and new items."

      - alert: HoldfastDiskFullSoon
        expr: predict_linear(holdfast_rocksdb_disk_free_bytes[6h], 4 * 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four days if it fills up as in the last hours."

      - alert: HoldfastSlowSyncs
        expr: histogram_quantile(0.99, rate(holdfast_log_sync_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Syncs on {{ $labels.instance }} take nearly as long as the election timeout."

      - alert: HoldfastClockWrong
        expr: abs(holdfast_clock_offset_seconds) > 0.25
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from its peers' clocks by {{ $value }} s."

      - alert: HoldfastCertificateExpires
        expr: holdfast_certificate_expiry_seconds < holdfast_certificate_warning_seconds
        labels: { severity: warning }
        annotations:
          summary: "The certificate in tls.{{ $labels.setting }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."

      - alert: HoldfastCertificateRefused
        expr: holdfast_certificate_files_refused == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate files."

      # The age counts from the beginning of a backup. So a running backup gets time to finish, up to a day.
      - alert: HoldfastBackupTooOld
        expr: >-
          min(holdfast_backup_age_seconds)
          - clamp_max(max(holdfast_backup_running_seconds) or vector(0), 24 * 3600)
          > (max(holdfast_backup_interval_seconds) or vector(24 * 3600)) + 2 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The next backup is two hours late, or there is none.

      - alert: HoldfastAuditRecordsLost
        expr: rate(holdfast_audit_records_lost_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has dropped records of the audit log."

      - alert: HoldfastOverloaded
        expr: rate(holdfast_admission_refused_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses calls ({{ $labels.work }}) because it has too many."

      - alert: HoldfastSlowRequests
        expr: rate(holdfast_slow_requests_total[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} slow requests per second. Its log and the console say where the time goes."

      - alert: HoldfastConsumerLags
        expr: max by (consumer) (holdfast_watch_lag_seconds) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.consumer }} is more than 5 minutes behind."

      # A node forgets its consumers when it restarts. So the rule remembers them, for as long as changes are kept by default.
      - alert: HoldfastConsumerGone
        expr: >-
          max by (consumer) (max_over_time(holdfast_watch_streams[7d]))
          unless sum by (consumer) (holdfast_watch_streams) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.consumer }} is not connected."
