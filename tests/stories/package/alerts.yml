# Stories for `promtool test rules`.
rule_files: [../../../cluster/alerts.yml]
evaluation_interval: 1m

tests:
  # One consumer has left, and then its node restarts. The other has moved to another node.
  - interval: 1m
    input_series:
      - { series: 'holdfast_watch_streams{instance="a", consumer="gone"}', values: 1x9 0x9 stale }
      - { series: 'holdfast_watch_streams{instance="a", consumer="moved"}', values: 1x9 0x9 stale }
      - { series: 'holdfast_watch_streams{instance="b", consumer="moved"}', values: _x10 1x120 }
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastConsumerGone"}
        eval_time: 2h
        exp_samples:
          - labels: ALERTS{alertname="HoldfastConsumerGone", alertstate="firing", consumer="gone", severity="warning"}
            value: 1

  # One replica is cut off, and one is still receiving its first state.
  - interval: 1m
    input_series:
      - { series: 'holdfast_staleness_seconds{instance="cut"}', values: 0+60x10 }
      - { series: 'holdfast_ready{instance="cut"}', values: 1x10 }
      - { series: 'holdfast_staleness_seconds{instance="new"}', values: 600x10 }
      - { series: 'holdfast_ready{instance="new"}', values: 0x10 }
      - { series: 'holdfast_alarms{instance="leader", kind="member_lags"}', values: 0 1x9 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname=~".*(Old|Stuck)"})
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="HoldfastStateOld", instance="cut"}', value: 1 }
          - { labels: '{alertname="HoldfastMemberStuck"}', value: 1 }

  # A backup begins 24 hours after the one before. It runs for 5 hours, and then fails.
  - interval: 1m
    input_series:
      - { series: 'holdfast_backup_age_seconds{instance="a"}', values: 86400+60x360 }
      - { series: 'holdfast_backup_running_seconds{instance="a"}', values: 0+60x300 0x60 }
    alert_rule_test:
      - { alertname: HoldfastBackupTooOld, eval_time: 5h, exp_alerts: [] }
    promql_expr_test:
      - expr: count(ALERTS{alertname="HoldfastBackupTooOld", alertstate="firing"})
        eval_time: 5h20m
        exp_samples: [{ labels: "{}", value: 1 }]

  # A full backup is due once a week.
  - interval: 1m
    input_series:
      - { series: 'holdfast_backup_age_seconds{instance="a"}', values: 604800+60x180 }
      - { series: 'holdfast_backup_interval_seconds{instance="a"}', values: 604800x180 }
    alert_rule_test:
      - { alertname: HoldfastBackupTooOld, eval_time: 2h, exp_alerts: [] }
    promql_expr_test:
      - expr: count(ALERTS{alertname="HoldfastBackupTooOld", alertstate="firing"})
        eval_time: 2h20m
        exp_samples: [{ labels: "{}", value: 1 }]
