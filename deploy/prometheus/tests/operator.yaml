# The labels of the Prometheus Operator. A pod that is gone is no target at all, and comes back with another address.
#   5:00 pod 2 is evicted     20:00 it is back     30:00 pods 1 and 2 are evicted
rule_files: [../availability.rules.yaml]
evaluation_interval: 1m
tests:
  - name: pods come and go
    interval: 1m
    input_series:
      - series: 'up{job="consigner",namespace="eth",pod="consigner-0",instance="10.0.0.10:9002"}'
        values: 1x50
      - series: 'consigner_ready{job="consigner",namespace="eth",pod="consigner-0",instance="10.0.0.10:9002"}'
        values: 1x29 0x20
      - series: 'consigner_raft_voters{job="consigner",namespace="eth",pod="consigner-0",instance="10.0.0.10:9002"}'
        values: 3x50
      - series: 'consigner_cluster_info{job="consigner",namespace="eth",pod="consigner-0",instance="10.0.0.10:9002",cluster_id="a"}'
        values: 1x50
      - series: 'up{job="consigner",namespace="eth",pod="consigner-1",instance="10.0.0.11:9002"}'
        values: 1x29 stale
      - series: 'consigner_ready{job="consigner",namespace="eth",pod="consigner-1",instance="10.0.0.11:9002"}'
        values: 1x29 stale
      - series: 'consigner_raft_voters{job="consigner",namespace="eth",pod="consigner-1",instance="10.0.0.11:9002"}'
        values: 3x29 stale
      - series: 'consigner_cluster_info{job="consigner",namespace="eth",pod="consigner-1",instance="10.0.0.11:9002",cluster_id="a"}'
        values: 1x29 stale
      - series: 'up{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.12:9002"}'
        values: 1x4 stale
      - series: 'consigner_ready{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.12:9002"}'
        values: 1x4 stale
      - series: 'consigner_raft_voters{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.12:9002"}'
        values: 3x4 stale
      - series: 'consigner_cluster_info{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.12:9002",cluster_id="a"}'
        values: 1x4 stale
      - series: 'up{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.13:9002"}'
        values: _x20 1x9 stale
      - series: 'consigner_ready{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.13:9002"}'
        values: _x20 1x9 stale
      - series: 'consigner_raft_voters{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.13:9002"}'
        values: _x20 3x9 stale
      - series: 'consigner_cluster_info{job="consigner",namespace="eth",pod="consigner-2",instance="10.0.0.13:9002",cluster_id="a"}'
        values: _x20 1x9 stale
    promql_expr_test:
      # A restart is no alarm.
      - eval_time: 14m
        expr: &firing 'count by (alertname, cluster_id, pod) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNoNodeToSpare", cluster_id="a"}', value: 1}
      - eval_time: 21m
        expr: *firing
        exp_samples: []
      - eval_time: 45m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSignsNothing", cluster_id="a"}', value: 1}
          - {labels: '{alertname="ConsignerNodeNotReady", pod="consigner-0"}', value: 1}
