# Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../links.rules.yaml]
evaluation_interval: 1m
tests:
  - name: far and lossy
    interval: 1m
    input_series:
      - {series: 'consigner_peer_round_trip_seconds{instance="bad",node="2"}', values: 0.1x4 0.4x10}
      - {series: 'consigner_peer_round_trip_seconds{instance="good",node="2"}', values: 0.29x15}
      - {series: 'consigner_peer_probe_loss_ratio{instance="bad",node="2"}', values: 0x4 0.6x10}
      - {series: 'consigner_peer_probe_loss_ratio{instance="good",node="2"}', values: 0x4 0.3 0x10}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerPeerTooFar", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerPeerLosesProbes", instance="bad"}', value: 1}
