# Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../sidecar.rules.yaml]
evaluation_interval: 1m
tests:
  - name: failed duties
    interval: 1m
    input_series:
      - {series: 'consigner_connect_duties_failed_total{instance="bad"}', values: 0x4 1x10}
      - {series: 'consigner_connect_duties_failed_total{instance="good"}', values: 7x4 0x10}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSidecarFailsDuties", instance="bad"}', value: 1}
      - eval_time: 12m
        expr: *firing
        exp_samples: []
  - name: a sidecar is down
    interval: 1m
    input_series:
      - {series: 'up{job="consigner-connect", instance="never"}', values: 0x10}
      - {series: 'up{job="other", instance="bad"}', values: 1x3 0x7}
      - {series: 'consigner_connect_duties_failed_total{job="other", instance="bad"}', values: 0x3 stale}
      - {series: 'up{job="other", instance="good-no-sidecar"}', values: 0x10}
      - {series: 'up{job="consigner-connect", instance="good"}', values: 1x4 0 1x5}
    promql_expr_test:
      - eval_time: 0m
        expr: *firing
        exp_samples: []
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSidecarDown", instance="never"}', value: 1}
          - {labels: '{alertname="ConsignerSidecarDown", instance="bad"}', value: 1}
  - name: a sidecar has lost a node
    interval: 1m
    input_series:
      - {series: 'consigner_connect_nodes_down{instance="bad"}', values: 1x15}
      - {series: 'consigner_connect_nodes_down{instance="good"}', values: 0x4 1x5 0x5}
    promql_expr_test:
      - eval_time: 9m
        expr: *firing
        exp_samples: []
      - eval_time: 11m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSidecarLostNode", instance="bad"}', value: 1}
