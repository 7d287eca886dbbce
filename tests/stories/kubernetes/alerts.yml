# For `promtool test rules`: the chart's rules, beside another installation that has a leader.
rule_files: [rules.json]
evaluation_interval: 1m

tests:
  - interval: 1m
    input_series:
      - { series: 'holdfast_raft_is_leader{installation="other/holdfast"}', values: 1x20 }
      - { series: 'holdfast_ready{installation="other/holdfast"}', values: 1x20 }
      - { series: 'up{installation="other/holdfast", job="holdfast"}', values: 0x20 }
      - { series: 'holdfast_raft_is_leader{installation="OWN"}', values: 0x9 stale }
      - { series: 'holdfast_ready{installation="OWN"}', values: 1x9 stale }
    promql_expr_test:
      - expr: count by (alertname, installation) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="HoldfastNoLeader", installation="OWN"}', value: 1 }
      - expr: count by (alertname, installation) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="HoldfastGone", installation="OWN"}', value: 1 }
