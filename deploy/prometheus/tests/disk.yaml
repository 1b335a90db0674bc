# Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../disk.rules.yaml]
evaluation_interval: 5m
tests:
  - name: a disk fills up
    interval: 5m
    input_series:
      - {series: 'consigner_disk_level{instance="bad"}', values: 0x2 1x20 2x5}
      - {series: 'consigner_disk_level{instance="good"}', values: 0x30}
      - {series: 'consigner_disk_free_bytes{instance="bad"}', values: 1e10-1e8x30}
      - {series: 'consigner_disk_free_bytes{instance="good"}', values: 1e12-1e8x30}
      - {series: 'consigner_log_segments{instance="bad"}', values: 20x2 41x28}
      - {series: 'consigner_log_segments{instance="good"}', values: 20x30}
      - {series: 'consigner_outbox_rows{instance="bad"}', values: 1e6+1e4x30}
      - {series: 'consigner_outbox_rows{instance="good"}', values: 2e6-1e4x30}
      - {series: 'consigner_archive_state{instance="bad"}', values: 0x30}
      - {series: 'consigner_archive_state{instance="good"}', values: 0x30}
      - {series: 'consigner_outbox_rows{instance="good-without-postgres"}', values: 2e6+1e4x30}
    promql_expr_test:
      - eval_time: 10m
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 90m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerDiskFillsUp", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerDiskFullWithinADay", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerLogDoesNotShrink", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveLags", instance="bad"}', value: 1}
      - eval_time: 2h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerDiskTooFull", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerLogDoesNotShrink", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerArchiveLags", instance="bad"}', value: 1}
