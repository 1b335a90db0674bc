# Cases that outage.yaml does not cover. Each check lists every alert that fires, so instances called good stay quiet.
rule_files: [../availability.rules.yaml]
evaluation_interval: 1m
tests:
  - name: one of two clusters in a job is down for hours, and so is a target that is no node
    interval: 1m
    input_series:
      - {series: 'up{job="eth",instance="a1"}', values: 1x4 0x200}
      - {series: 'consigner_ready{job="eth",instance="a1"}', values: 1x4 stale}
      - {series: 'consigner_cluster_info{job="eth",instance="a1",cluster_id="a"}', values: 1x4 stale}
      - {series: 'up{job="eth",instance="b1"}', values: 1x205}
      - {series: 'consigner_ready{job="eth",instance="b1"}', values: 1x205}
      - {series: 'consigner_cluster_info{job="eth",instance="b1",cluster_id="b"}', values: 1x205}
      - {series: 'up{job="postgres",instance="db"}', values: 1x4 0x200}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing 'count by (alertname, job, cluster_id, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      - eval_time: 3h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSignsNothing", job="eth", cluster_id="a"}', value: 1}
          - {labels: '{alertname="ConsignerNodeDown", job="eth", instance="a1"}', value: 1}
  - name: service discovery drops all targets
    interval: 1m
    input_series:
      - {series: 'up{job="pods",instance="a1"}', values: 1x4 stale}
      - {series: 'consigner_ready{job="pods",instance="a1"}', values: 1x4 stale}
      - {series: 'consigner_cluster_info{job="pods",instance="a1",cluster_id="a"}', values: 1x4 stale}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSignsNothing", job="pods", cluster_id="a"}', value: 1}
      - eval_time: 70m
        expr: *firing
        exp_samples: []
  - name: no node was ever reached
    interval: 1m
    input_series:
      - {series: 'up{job="consigner",instance="a1"}', values: 0x10}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSignsNothing", job="consigner"}', value: 1}
          - {labels: '{alertname="ConsignerNodeDown", job="consigner", instance="a1"}', value: 1}
  - name: the first upgraded node is down while older ones sign
    interval: 1m
    input_series:
      - {series: 'up{job="eth",instance="new"}', values: 1x4 0x10}
      - {series: 'consigner_ready{job="eth",instance="new"}', values: 1x4 stale}
      - {series: 'consigner_cluster_info{job="eth",instance="new",cluster_id="a"}', values: 1x4 stale}
      - {series: 'up{job="eth",instance="old"}', values: 1x15}
      - {series: 'consigner_ready{job="eth",instance="old"}', values: 1x15}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeDown", job="eth", instance="new"}', value: 1}
  - name: troubles of single nodes
    interval: 1m
    input_series:
      - {series: 'consigner_sealer_up{instance="bad",sealer="vault-transit"}', values: 1x4 0x20}
      - {series: 'consigner_sealer_up{instance="good",sealer="vault-transit"}', values: 1x4 0x1 1x20}
      - {series: 'consigner_keys_closed{instance="bad"}', values: 0x4 3x20}
      - {series: 'consigner_keys_closed{instance="good"}', values: 0x4 3 0x20}
      - {series: 'consigner_duties_lost_total{instance="bad",reason="unavailable"}', values: 0x12 1x12}
      - {series: 'consigner_duties_lost_total{instance="bad",reason="source_below"}', values: 0x12 1x12}
      - {series: 'consigner_duties_lost_total{instance="good",reason="unavailable"}', values: 0x25}
      - {series: 'consigner_duties_lost_total{instance="good",reason="double_block"}', values: 0x25}
      - {series: 'consigner_refusals_total{instance="good",reason="double_block"}', values: 0+1x25}
      - {series: 'consigner_keys_closed{instance="good-but-cut-off"}', values: 0x25}
      - {series: 'consigner_clock_seconds{instance="bad"}', values: 0+60x4 295+60x20}
      - {series: 'consigner_clock_seconds{instance="good"}', values: 0.3+60x25}
      - {series: 'consigner_log_lines_dropped_total{instance="bad"}', values: 0x4 9x20}
      - {series: 'consigner_log_lines_dropped_total{instance="good"}', values: 9x25}
      - {series: 'consigner_raft_lost_log_refusals_total{instance="bad"}', values: 0x4 1x20}
      - {series: 'consigner_raft_lost_log_refusals_total{instance="good"}', values: 0x25}
      - {series: 'consigner_peer_boot_refusals_total{instance="good",reason="not_let_in"}', values: 0x4 5x20}
      - {series: 'consigner_sign_requests_total{instance="bad",outcome="abandoned"}', values: 0x4 50+50x20}
      - {series: 'consigner_sign_requests_total{instance="good",outcome="abandoned"}', values: 0+2x25}
      - {series: 'consigner_sign_requests_total{instance="bad",outcome="signed"}', values: 0+100x25}
      - {series: 'consigner_sign_requests_total{instance="good",outcome="signed"}', values: 0+100x25}
      - {series: 'consigner_unknown_fork_requests_total{instance="bad"}', values: 0x4 1x20}
      - {series: 'consigner_unknown_fork_requests_total{instance="good"}', values: 0x25}
      - {series: 'consigner_validators_idle{instance="bad"}', values: 0x4 2x20}
      - {series: 'consigner_validators_idle{instance="good"}', values: 0x25}
      - {series: 'consigner_validators_idle{instance="good-but-cut-off"}', values: 0x4 9x20}
      - {series: 'consigner_cluster_info{instance="bad",cluster_id="a"}', values: 1x25}
      - {series: 'consigner_cluster_info{instance="good-but-cut-off",cluster_id="b"}', values: 1x25}
      - {series: 'consigner_cluster_info{instance="good",cluster_id="b"}', values: 1x25}
    promql_expr_test:
      - eval_time: 4m
        expr: *firing
        exp_samples: []
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerSealerDown", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerKeysClosed", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerKeysClosedEverywhere", cluster_id="a"}', value: 1}
          - {labels: '{alertname="ConsignerDutiesUnanswered", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerSlashingProtectionRefuses", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerClockWrong", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerLogLinesDropped", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerDiskRefused", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerDutiesTooSlow", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerUnknownFork", instance="bad"}', value: 1}
          - {labels: '{alertname="ConsignerValidatorsIdle", cluster_id="a"}', value: 1}
  - name: one leader changes every two minutes, another during a rolling restart of five nodes
    interval: 1m
    input_series:
      - {series: 'consigner_raft_term{instance="bad"}', values: 1x4 2 2 3 3 4 4 5 5 6 6 7 7 8 8 9 9 10 10 11 11 12 12 13x20}
      - {series: 'consigner_raft_term{instance="good"}', values: 1x4 2 3 4 5 6x40}
      - {series: 'consigner_cluster_info{instance="bad",cluster_id="a"}', values: 1x50}
      - {series: 'consigner_cluster_info{instance="good",cluster_id="b"}', values: 1x50}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples: []
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerLeaderFlaps", cluster_id="a"}', value: 1}
      - eval_time: 40m
        expr: *firing
        exp_samples: []
  - name: a single node has nothing to spare by design, and a learner is no spare
    interval: 1m
    input_series:
      - {series: 'consigner_ready{instance="single"}', values: 1x20}
      - {series: 'consigner_raft_voters{instance="single"}', values: 1x20}
      - {series: 'consigner_cluster_info{instance="single",cluster_id="a"}', values: 1x20}
      - {series: 'consigner_ready{instance="b1"}', values: 1x20}
      - {series: 'consigner_raft_voters{instance="b1"}', values: 3x20}
      - {series: 'consigner_raft_role{instance="b1",role="learner"}', values: 0x20}
      - {series: 'consigner_cluster_info{instance="b1",cluster_id="b"}', values: 1x20}
      - {series: 'consigner_ready{instance="b2"}', values: 1x20}
      - {series: 'consigner_raft_voters{instance="b2"}', values: 3x20}
      - {series: 'consigner_raft_role{instance="b2",role="learner"}', values: 0x20}
      - {series: 'consigner_cluster_info{instance="b2",cluster_id="b"}', values: 1x20}
      - {series: 'consigner_ready{instance="learner"}', values: 1x20}
      - {series: 'consigner_raft_voters{instance="learner"}', values: 3x20}
      - {series: 'consigner_raft_role{instance="learner",role="learner"}', values: 1x20}
      - {series: 'consigner_cluster_info{instance="learner",cluster_id="b"}', values: 1x20}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNoNodeToSpare", cluster_id="b"}', value: 1}
  - name: an old node is met once
    interval: 1m
    input_series:
      - {series: 'consigner_other_signer_meetings_total{instance="bad",host="old"}', values: _x3 1x25}
      - {series: 'consigner_other_signer_meetings_total{instance="good"}', values: 0x28}
    promql_expr_test:
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerOtherSigner", instance="bad"}', value: 1}
      - eval_time: 25m
        expr: *firing
        exp_samples: []
  - name: a floor blocks votes in one cluster
    interval: 1m
    input_series:
      - {series: 'consigner_floor_needs_operator{instance="bad"}', values: 0 1x5}
      - {series: 'consigner_floor_needs_operator{instance="good"}', values: 0x6}
      - {series: 'consigner_cluster_info{instance="bad",cluster_id="a"}', values: 1x6}
      - {series: 'consigner_cluster_info{instance="good",cluster_id="b"}', values: 1x6}
    promql_expr_test:
      - eval_time: 1m
        expr: *firing
        exp_samples: []
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerFloorNeedsOperator", cluster_id="a"}', value: 1}
  - name: one node of three has no keys and fails requests for an hour, while the others sign them
    interval: 1m
    input_series:
      - {series: 'consigner_cluster_info{instance="bad",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_cluster_info{instance="good1",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_cluster_info{instance="good2",cluster_id="a"}', values: 1x60}
      - {series: 'consigner_ready{instance="bad"}', values: 0x60}
      - {series: 'consigner_ready{instance="good1"}', values: 1x60}
      - {series: 'consigner_ready{instance="good2"}', values: 1x60}
      - {series: 'consigner_raft_voters{instance="good1"}', values: 3x60}
      - {series: 'consigner_sealer_up{instance="bad"}', values: 0x60}
      - {series: 'consigner_keys_closed{instance="bad"}', values: 9x60}
      - {series: 'consigner_keys_closed{instance="good1"}', values: 0x60}
      - {series: 'consigner_sign_requests_total{instance="bad",outcome="unavailable"}', values: 0+5x60}
      - {series: 'consigner_duties_lost_total{instance="bad",reason="unavailable"}', values: 0x60}
    promql_expr_test:
      - eval_time: 1h
        expr: 'count by (severity) (ALERTS{alertstate="firing"})'
        exp_samples:
          - {labels: '{severity="warning"}', value: 5}
