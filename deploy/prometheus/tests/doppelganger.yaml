# Each check lists every alert that fires.
rule_files: [../availability.rules.yaml]
evaluation_interval: 1m
tests:
  - name: an ordinary hold warns of its lost duties, as a floor does, and pages nobody
    interval: 1m
    input_series:
      - {series: 'consigner_cluster_info{job="j",instance="a1",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="a1"}', values: 1x60}
      - {series: 'consigner_keys_held{job="j",instance="a1"}', values: 0x4 8x18 0x36}
      - {series: 'consigner_keys_held_overdue{job="j",instance="a1"}', values: 0x60}
      - {series: 'consigner_keys_blocked{job="j",instance="a1"}', values: 0x60}
      - {series: 'consigner_duties_lost_total{job="j",instance="a1",reason="held"}', values: 0x4 1+1x18 19x36}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing 'count by (alertname, cluster_id, instance, reason) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSlashingProtectionRefuses", instance="a1", reason="held"}', value: 1}
      - eval_time: 35m
        expr: *firing
        exp_samples: []
  - name: a group is blocked from 10:00 to 30:00, and a node that is cut off at 20:00 does not learn of the end
    interval: 1m
    input_series:
      - {series: 'consigner_cluster_info{job="j",instance="a1",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="a1"}', values: 1x60}
      - {series: 'consigner_keys_blocked{job="j",instance="a1"}', values: 0x9 8x19 0x30}
      - {series: 'consigner_cluster_info{job="j",instance="a2",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="a2"}', values: 1x60}
      - {series: 'consigner_keys_blocked{job="j",instance="a2"}', values: 0x9 8x19 0x30}
      - {series: 'consigner_cluster_info{job="j",instance="a3",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="a3"}', values: 1x19 0x40}
      - {series: 'consigner_keys_blocked{job="j",instance="a3"}', values: 0x9 8x50}
      - {series: 'consigner_cluster_info{job="j",instance="b1",cluster_id="b"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="b1"}', values: 1x60}
      - {series: 'consigner_keys_blocked{job="j",instance="b1"}', values: 0x60}
    promql_expr_test:
      - eval_time: 9m
        expr: *firing
        exp_samples: []
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerDoppelganger", cluster_id="a"}', value: 1}
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerDoppelganger", cluster_id="a"}', value: 1}
          - {labels: '{alertname="ConsignerNodeNotReady", instance="a3"}', value: 1}
      - eval_time: 31m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeNotReady", instance="a3"}', value: 1}
  - name: a hold is overdue from 10:00 to 30:00, and a node that is cut off at 20:00 does not learn of the end
    interval: 1m
    input_series:
      - {series: 'consigner_cluster_info{job="j",instance="a1",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="a1"}', values: 1x60}
      - {series: 'consigner_keys_held_overdue{job="j",instance="a1"}', values: 0x9 8x19 0x30}
      - {series: 'consigner_cluster_info{job="j",instance="a3",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{job="j",instance="a3"}', values: 1x19 0x40}
      - {series: 'consigner_keys_held_overdue{job="j",instance="a3"}', values: 0x9 8x50}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerHoldNeedsOperator", cluster_id="a"}', value: 1}
      - eval_time: 31m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeNotReady", instance="a3"}', value: 1}
  - name: one node's beacon node is gone from 5:00 to 40:00, and another's restarts
    interval: 1m
    input_series:
      - {series: 'consigner_beacon_nodes_unusable{instance="gone"}', values: 0x4 1x34 0x20}
      - {series: 'consigner_beacon_nodes_unusable{instance="restarts"}', values: 0x4 1x13 0x41}
    promql_expr_test:
      - eval_time: 18m
        expr: *firing
        exp_samples: []
      - eval_time: 21m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerBeaconNodeUnusable", instance="gone"}', value: 1}
      - eval_time: 41m
        expr: *firing
        exp_samples: []
