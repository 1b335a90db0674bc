# The availability alerts on series recorded from three real nodes, scraped every 15 s; nodes 1 and 2 got one duty each time.
# Labels whose counters stayed at 0 are left out, and the clock is shifted to begin at 0.
#   1:30 node 3 is killed     3:00 node 2     4:45 node 1     6:00 all start again     8:00 a double vote
#   9:00 node 3 starts on a copy of its disk; a request to a foreign host     9:30 a request for an unknown key
rule_files: [../availability.rules.yaml]
evaluation_interval: 15s
tests:
  - name: a real outage
    interval: 15s
    input_series:
      - series: 'consigner_clock_seconds{job="signers",instance="node1"}'
        values: 0 15.1 30.1 45.1 60 75 90.1 105.2 120.1 135.1 150.1 165.1 180.1 195 210 225.1 240 255.1 270 285.1 stale _x4 375 390 405 420 435.1 450.1 465.1 480 495 510.1 525 540 555.1 570 585.1 600.1 615 630.1 645.1 660
      - series: 'consigner_clock_seconds{job="signers",instance="node2"}'
        values: 0 15 30 45.1 60.1 75.1 90.1 105.2 120.1 135.2 150.1 165.1 180.1 stale _x11 375 390 405 420 435.1 450.1 465 480.1 495 510.1 525.1 540 555.1 570 585 600 615.1 630 645 660
      - series: 'consigner_clock_seconds{job="signers",instance="node3"}'
        values: 0 15.1 30.1 45 60 75.1 90.1 stale _x17 375 390 405 420 435.1 450.1 465 480.1 495.1 510.1 525 540 stale
      - series: 'consigner_cluster_info{job="signers",instance="node1",cluster_id="0x256e72b48ba64d51c77979b8403306d2"}'
        values: 1x19 stale _x4 1x19
      - series: 'consigner_cluster_info{job="signers",instance="node2",cluster_id="0x256e72b48ba64d51c77979b8403306d2"}'
        values: 1x12 stale _x11 1x19
      - series: 'consigner_cluster_info{job="signers",instance="node3",cluster_id="0x256e72b48ba64d51c77979b8403306d2"}'
        values: 1x6 stale _x17 1x11 stale
      - series: 'consigner_log_lines_dropped_total{job="signers",instance="node1"}'
        values: 0x19 stale _x4 0x19
      - series: 'consigner_log_lines_dropped_total{job="signers",instance="node2"}'
        values: 0x12 stale _x11 0x19
      - series: 'consigner_log_lines_dropped_total{job="signers",instance="node3"}'
        values: 0x6 stale _x17 0x11 stale
      - series: 'consigner_peer_boot_refusals_total{job="signers",instance="node1",reason="copied"}'
        values: 0x19 stale _x4 0x11 3x7
      - series: 'consigner_peer_boot_refusals_total{job="signers",instance="node1",reason="not_let_in"}'
        values: 0x19 stale _x4 0x11 4x7
      - series: 'consigner_peer_boot_refusals_total{job="signers",instance="node2",reason="copied"}'
        values: 0x12 stale _x11 0x11 3x7
      - series: 'consigner_peer_boot_refusals_total{job="signers",instance="node2",reason="not_let_in"}'
        values: 0x12 stale _x11 0x11 1x7
      - series: 'consigner_raft_lost_log_refusals_total{job="signers",instance="node1"}'
        values: 0x19 stale _x4 0x19
      - series: 'consigner_raft_lost_log_refusals_total{job="signers",instance="node2"}'
        values: 0x12 stale _x11 0x19
      - series: 'consigner_raft_lost_log_refusals_total{job="signers",instance="node3"}'
        values: 0x6 stale _x17 0x11 stale
      - series: 'consigner_ready{job="signers",instance="node1"}'
        values: 1x12 0x6 stale _x4 1x19
      - series: 'consigner_ready{job="signers",instance="node2"}'
        values: 1x12 stale _x11 1x19
      - series: 'consigner_ready{job="signers",instance="node3"}'
        values: 1x6 stale _x17 1x11 stale
      - series: 'consigner_refusals_total{job="signers",instance="node1",reason="double_vote"}'
        values: 0x19 stale _x4 0x7 1x11
      - series: 'consigner_sign_requests_total{job="signers",instance="node1",type="ATTESTATION",outcome="refused"}'
        values: 0x19 stale _x4 0x7 1x11
      - series: 'consigner_sign_requests_total{job="signers",instance="node1",type="ATTESTATION",outcome="signed"}'
        values: 0 1 2 3 4 5 6 7 8 9 10 11 12x7 stale _x4 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20
      - series: 'consigner_sign_requests_total{job="signers",instance="node1",type="ATTESTATION",outcome="unavailable"}'
        values: 0x12 1 2 3 4 5 6 7 stale _x4 0x19
      - series: 'consigner_sign_requests_total{job="signers",instance="node1",type="ATTESTATION",outcome="unknown_key"}'
        values: 0x19 stale _x4 0x13 1x5
      - series: 'consigner_sign_requests_total{job="signers",instance="node2",type="ATTESTATION",outcome="signed"}'
        values: 0 1 2 3 4 5 6 7 8 9 10 11 12 stale _x11 1 2 3 4 5 6 7 8 9 10 12 13 14 15 16 17 18 19 20 21
      - series: 'consigner_sign_requests_total{job="signers",instance="node2",type="unknown",outcome="forbidden"}'
        values: 0x12 stale _x11 0x11 1x7
      - series: 'up{job="signers",instance="node1"}'
        values: 1x19 0x4 1x19
      - series: 'up{job="signers",instance="node2"}'
        values: 1x12 0x11 1x19
      - series: 'up{job="signers",instance="node3"}'
        values: 1x6 0x17 1x11 0x7
    promql_expr_test:
      - eval_time: 1m30s
        expr: &firing 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples: []
      # A restart is no alarm.
      - eval_time: 2m30s
        expr: *firing
        exp_samples: []
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeDown", instance="node3"}', value: 1}
      # The first 503 counts.
      - eval_time: 3m15s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeDown", instance="node3"}', value: 1}
          - {labels: '{alertname="ConsignerRequestsFail", instance="node1"}', value: 1}
      - eval_time: 3m30s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeDown", instance="node3"}', value: 1}
          - {labels: '{alertname="ConsignerRequestsFail", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerSignsNothing"}', value: 1}
      - eval_time: 4m30s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeDown", instance="node2"}', value: 1}
          - {labels: '{alertname="ConsignerNodeDown", instance="node3"}', value: 1}
          - {labels: '{alertname="ConsignerNodeNotReady", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerRequestsFail", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerSignsNothing"}', value: 1}
      # No node is left to say so.
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerNodeDown", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerNodeDown", instance="node2"}', value: 1}
          - {labels: '{alertname="ConsignerNodeDown", instance="node3"}', value: 1}
          - {labels: '{alertname="ConsignerRequestsFail", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerSignsNothing"}', value: 1}
      - eval_time: 6m15s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerRequestsFail", instance="node1"}', value: 1}
      # The double vote was the rival of a signed one.
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ConsignerDutiesDenied", instance="node2"}', value: 1}
          - {labels: '{alertname="ConsignerDutiesNotUnderstood", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerDiskRefused", instance="node1"}', value: 1}
          - {labels: '{alertname="ConsignerDiskRefused", instance="node2"}', value: 1}

  - name: one request times out
    interval: 15s
    input_series:
      - {series: 'consigner_sign_timeouts_total{instance="node1"}', values: 0x3 1x4}
      - {series: 'consigner_sign_timeouts_total{instance="node2"}', values: 0x8}
    promql_expr_test:
      - eval_time: 1m30s
        expr: 'count by (instance) (ALERTS{alertname="ConsignerRequestsFail", alertstate="firing"})'
        exp_samples:
          - {labels: '{instance="node1"}', value: 1}
