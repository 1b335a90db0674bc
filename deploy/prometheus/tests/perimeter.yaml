# Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../perimeter.rules.yaml]
evaluation_interval: 5m
tests:
  - name: certificates end in 13 days, a day and 30 days; lists in 90 minutes and a day
    interval: 5m
    input_series:
      - {series: 'consigner_tls_certificate_expiry_seconds{instance="soon",what="certificate"}', values: 1123200x20}
      - {series: 'consigner_tls_certificate_expiry_seconds{instance="bad",what="certificate"}', values: 86400x15 2592000x4}
      - {series: 'consigner_tls_certificate_expiry_seconds{instance="good",what="certificate"}', values: 2592000x20}
      - {series: 'consigner_tls_certificate_expiry_seconds{instance="bad",what="crl"}', values: 5400x20}
      - {series: 'consigner_tls_certificate_expiry_seconds{instance="good",what="crl"}', values: 86400x20}
      - {series: 'consigner_tls_reload_failed{instance="bad"}', values: 0x2 1x18}
      - {series: 'consigner_tls_reload_failed{instance="good"}', values: 0x2 1 0x17}
    promql_expr_test:
      - eval_time: 10m
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="ConsignerCertificateEndsNow", instance="bad"}', value: 1}
      - eval_time: 70m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerCertificateEndsSoon", instance="soon"}', value: 1}
          - {labels: '{alertname="ConsignerCertificateEndsSoon", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerCertificateEndsNow", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerRevocationListEndsNow", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerCertificateFilesUnusable", instance="bad"}', value: 1}
      # The certificate is renewed, the rest stays.
      - eval_time: 90m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerCertificateEndsSoon", instance="soon"}', value: 1}
          - {labels: '{alertname="ConsignerRevocationListEndsNow", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerCertificateFilesUnusable", instance="bad"}', value: 1}
  - name: a chain that is broken before the first scrape, and an audit that fails
    interval: 5m
    input_series:
      - {series: 'consigner_audit_chain_breaks_total{instance="bad"}', values: 1x25 0x4}
      - {series: 'consigner_audit_chain_breaks_total{instance="good"}', values: 0x30}
      - {series: 'consigner_audit_failing{instance="bad"}', values: 0x2 1x5 0x22}
      - {series: 'consigner_audit_failing{instance="good"}', values: 0x30}
      - {series: 'consigner_audit_left_out_total{instance="bad"}', values: 0x2 4x27}
      - {series: 'consigner_audit_left_out_total{instance="good"}', values: 0x30}
    promql_expr_test:
      - eval_time: 0m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerAuditChainBroken", instance="bad"}', value: 1}
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerAuditChainBroken", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerAuditFailing", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerAuditLeftOut", instance="bad"}', value: 1}
      - eval_time: 2h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerAuditChainBroken", instance="bad"}', value: 1}
      # The node has restarted.
      - eval_time: 140m
        expr: *firing
        exp_samples: []
