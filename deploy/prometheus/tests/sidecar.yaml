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
