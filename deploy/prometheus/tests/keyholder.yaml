# Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../keyholder.rules.yaml]
evaluation_interval: 1m
tests:
  - name: one keyholder stays away, one dies between scrapes, one is restarted twice and then its node
    interval: 1m
    input_series:
      - {series: 'consigner_keyholder_up{instance="bad"}', values: 1x4 0x10 1x25}
      - {series: 'consigner_keyholder_connections_total{instance="bad"}', values: 1x15 2x25}
      - {series: 'consigner_keyholder_up{instance="dying"}', values: 1x40}
      - {series: 'consigner_keyholder_connections_total{instance="dying"}', values: 1x4 2 3 4 5x32}
      - {series: 'consigner_keyholder_up{instance="good"}', values: 1x8 0 1x30}
      - {series: 'consigner_keyholder_connections_total{instance="good"}', values: 1x4 2x4 3x15 1x14}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerKeyholderDown", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerKeyholderDown", instance="dying"}', value: 1}
      - eval_time: 30m
        expr: *firing
        exp_samples: []
  - name: series that begin with a refusal, a later one, and a gap in the scrapes
    interval: 1m
    input_series:
      - {series: 'consigner_keyholder_refusals_total{instance="bad",reason="slashable"}', values: _x5 1x45 stale}
      - {series: 'consigner_keyholder_refusals_total{instance="bad",reason="not_agreed"}', values: _x5 1x45 stale}
      - {series: 'consigner_keyholder_refusals_total{instance="bad",reason="wrong_root"}', values: _x5 1x45 stale}
      - {series: 'consigner_keyholder_refusals_total{instance="visited",reason="foreign_node"}', values: _x5 1x10 _x10 1x25 2x10}
    promql_expr_test:
      - eval_time: 4m
        expr: *firing
        exp_samples: []
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerKeyholderStoppedSignature", instance="bad"}', value: 3}
          - {labels: '{alertname="ConsignerKeyholderRefusals", instance="visited"}', value: 1}
      - eval_time: 38m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerKeyholderStoppedSignature", instance="bad"}', value: 3}
      - eval_time: 55m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerKeyholderRefusals", instance="visited"}', value: 1}
  - name: one of three holders misses its shares, a second goes down, and later one lies
    interval: 1m
    input_series:
      - {series: 'consigner_cluster_info{instance="good",cluster_id="a"}', values: 1x120}
      - {series: 'consigner_cluster_info{instance="empty",cluster_id="a"}', values: 1x120}
      - {series: 'consigner_cluster_info{instance="down",cluster_id="a"}', values: 1x20 stale _x8 1x90}
      - {series: 'consigner_holder_threshold{instance="good"}', values: 2x120}
      - {series: 'consigner_holder_shares_missing{instance="good"}', values: 0x120}
      - {series: 'consigner_holder_shares_missing{instance="empty"}', values: 9x30 0x90}
      - {series: 'consigner_holder_shares_missing{instance="down"}', values: 0x20 stale _x8 0x90}
      - {series: 'consigner_holder_shares_awaited{instance="good"}', values: 0x3 9 9 0x115}
      - {series: 'consigner_holder_shares_awaited{instance="empty"}', values: 9x10 0x110}
      - {series: 'consigner_holder_wrong_answers_total{instance="asking",holder="node3"}', values: _x40 1x80}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerImportUnfinished", instance="empty"}', value: 1}
      - eval_time: 26m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerHolderLacksShares", instance="empty"}', value: 1}
          - {labels: '{alertname="ConsignerTooFewHolders"}', value: 1}
      - eval_time: 40m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerHolderAnswersWrongly", instance="asking"}', value: 1}
      - eval_time: 110m
        expr: *firing
        exp_samples: []
