# Each check lists every alert that fires.
rule_files: [../validators.rules.yaml]
evaluation_interval: 30s
tests:
  - name: clusters of three sizes stop at 30:00; one has never signed, one is emptied, and one has a single active validator
    interval: 30s
    input_series:
      - {series: 'consigner_cluster_info{job="j",instance="large1",cluster_id="large"}', values: 1x220}
      - {series: 'signing_signers_loaded_count{job="j",instance="large1"}', values: 1000x220}
      - {series: 'consigner_sign_requests_total{job="j",instance="large1",type="ATTESTATION",outcome="signed"}', values: 0+78x60 4680x160}
      - {series: 'consigner_cluster_info{job="j",instance="medium1",cluster_id="medium"}', values: 1x220}
      - {series: 'signing_signers_loaded_count{job="j",instance="medium1"}', values: 64x220}
      - {series: 'consigner_sign_requests_total{job="j",instance="medium1",type="ATTESTATION",outcome="signed"}', values: 0+5x60 300x160}
      - {series: 'consigner_cluster_info{job="j",instance="small1",cluster_id="small"}', values: 1x220}
      - {series: 'signing_signers_loaded_count{job="j",instance="small1"}', values: 1x220}
      - {series: 'consigner_sign_requests_total{job="j",instance="small1",type="ATTESTATION",outcome="signed"}', values: 0x33 1x25 2x160}
      - {series: 'consigner_cluster_info{job="j",instance="new1",cluster_id="new"}', values: 1x220}
      - {series: 'signing_signers_loaded_count{job="j",instance="new1"}', values: 1000x220}
      - {series: 'consigner_sign_requests_total{job="j",instance="new1",type="ATTESTATION",outcome="signed"}', values: 0x220}
      - {series: 'consigner_cluster_info{job="j",instance="emptied1",cluster_id="emptied"}', values: 1x220}
      - {series: 'signing_signers_loaded_count{job="j",instance="emptied1"}', values: 1000x60 0x160}
      - {series: 'consigner_sign_requests_total{job="j",instance="emptied1",type="ATTESTATION",outcome="signed"}', values: 0+78x60 4680x160}
      # The longest gap that one validator can have, 63 slots, again and again.
      - {series: 'consigner_cluster_info{job="j",instance="sparse1",cluster_id="sparse"}', values: 1x220}
      - {series: 'signing_signers_loaded_count{job="j",instance="sparse1"}', values: 1000x220}
      - {series: 'consigner_sign_requests_total{job="j",instance="sparse1",type="ATTESTATION",outcome="signed"}', values: 0x24 2x24 4x24 6x24 8x24 10x24 12x24 14x24 16x24}
    promql_expr_test:
      - eval_time: 31m
        expr: &firing 'count by (alertname, cluster_id, type) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 32m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="large"}', value: 1}
      - eval_time: 35m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="large"}', value: 1}
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="medium"}', value: 1}
      - eval_time: 44m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="large"}', value: 1}
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="medium"}', value: 1}
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="small"}', value: 1}
      - eval_time: 110m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="large"}', value: 1}
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="medium"}', value: 1}
          - {labels: '{alertname="ConsignerSigningStopped", cluster_id="small"}', value: 1}
  - name: an exit is signed, and a deposit is denied
    interval: 1m
    input_series:
      - {series: 'consigner_sign_requests_total{instance="a1",type="VOLUNTARY_EXIT",outcome="signed"}', values: 0x5 1x30}
      - {series: 'consigner_sign_requests_total{instance="a1",type="DEPOSIT",outcome="forbidden"}', values: 0x5 1x30}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples: []
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerExitOrDepositSigned", type="VOLUNTARY_EXIT"}', value: 1}
      - eval_time: 25m
        expr: *firing
        exp_samples: []
  - name: a tool deletes three keys
    interval: 1m
    input_series:
      - {series: 'consigner_keymanager_deletions_total{instance="a1"}', values: 0x5 3x30}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples: []
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerKeysDeletedByTool"}', value: 1}
      - eval_time: 25m
        expr: *firing
        exp_samples: []
  - name: one cluster is backed up once and then restarted, one never, and one has no keys
    interval: 5m
    input_series:
      - {series: 'consigner_cluster_info{job="j",instance="once1",cluster_id="once"}', values: 1x330}
      - {series: 'signing_signers_loaded_count{job="j",instance="once1"}', values: 5x330}
      - {series: 'consigner_last_backup_seconds{job="j",instance="once1"}', values: 0x3 stale}
      - {series: 'consigner_cluster_info{job="j",instance="never1",cluster_id="never"}', values: 1x330}
      - {series: 'signing_signers_loaded_count{job="j",instance="never1"}', values: 5x330}
      - {series: 'consigner_cluster_info{job="j",instance="empty1",cluster_id="empty"}', values: 1x330}
      - {series: 'signing_signers_loaded_count{job="j",instance="empty1"}', values: 0x330}
    promql_expr_test:
      - eval_time: 1h
        expr: *firing
        exp_samples: []
      - eval_time: 25h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerBackupOld", cluster_id="never"}', value: 1}
      - eval_time: 27h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerBackupOld", cluster_id="never"}', value: 1}
          - {labels: '{alertname="ConsignerBackupOld", cluster_id="once"}', value: 1}
