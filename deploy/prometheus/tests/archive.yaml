# Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../archive.rules.yaml]
evaluation_interval: 1m
tests:
  - name: the database is away
    interval: 1m
    input_series:
      - {series: 'consigner_archive_state{instance="bad"}', values: 1x4 3x40}
      - {series: 'consigner_archive_state{instance="good"}', values: 1x4 3 1x40}
      - {series: 'consigner_archive_lag_seconds{instance="bad"}', values: 0x4 60+60x40}
      - {series: 'consigner_archive_lag_seconds{instance="good"}', values: 2x45}
      - {series: 'consigner_archive_lag_entries{instance="bad"}', values: 0x4 1e5+1e4x40}
      - {series: 'consigner_archive_lag_entries{instance="good"}', values: 9e5-1e4x45}
      - {series: 'consigner_outbox_bytes{instance="bad"}', values: 10x4 60x30 90x10}
      - {series: 'consigner_outbox_bytes{instance="good"}', values: 10x45}
      - {series: 'consigner_outbox_limit_bytes{instance="bad"}', values: 100x45}
      - {series: 'consigner_outbox_limit_bytes{instance="good"}', values: 100x45}
      - {series: 'consigner_archive_errors_total{instance="bad",class="address"}', values: 0x4 1+1x40}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerArchivePaused", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveBehind", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveFallsBehind", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerOutboxFillsUp", instance="bad"}', value: 1}
      - eval_time: 40m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerArchivePaused", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveBehind", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveFallsBehind", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerOutboxFillsUp", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerOutboxAlmostFull", instance="bad"}', value: 1}
  - name: the first event counts
    interval: 1m
    input_series:
      - {series: 'consigner_archive_errors_total{instance="bad",class="superseded"}', values: 0x4 1x10}
      - {series: 'consigner_archive_errors_total{instance="good",class="superseded"}', values: 0x15}
      - {series: 'consigner_archive_errors_total{instance="bad",class="conflict"}', values: 0x4 1x10}
      - {series: 'consigner_archive_errors_total{instance="good",class="conflict"}', values: 0x15}
      - {series: 'consigner_archive_gaps_total{instance="bad"}', values: 0x4 1x10}
      - {series: 'consigner_archive_gaps_total{instance="good"}', values: 0x15}
    promql_expr_test:
      - eval_time: 4m
        expr: *firing
        exp_samples: []
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerTwoClusters", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveContradicts", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveGap", instance="bad"}', value: 1}
