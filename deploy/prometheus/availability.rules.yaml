# Prometheus alerting rules: does each cluster sign? See docs/reference/alerts.md and docs/reference/metrics.md.
# Scrape all nodes of a cluster in one job, every 30 s or more often. The job may have any name and hold several clusters.
groups:
  - name: consigner-availability
    rules:
      - record: consigner:node_ready
        # A node that is down has no metrics: it is remembered, as 0, for as long as it is a target. One that Prometheus
        # has never reached can only be known by the name of its job.
        expr: |
          consigner_ready * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info
          or ignoring (cluster_id) consigner_ready
          or ignoring (cluster_id) (0 * last_over_time(consigner:node_ready[1h]) and ignoring (cluster_id) up == 0)
          or ignoring (cluster_id) up{job="consigner"} == 0
      - record: consigner:cluster_ready_nodes
        # Service discovery drops the targets of nodes that are gone: their cluster is remembered for an hour.
        expr: |
          sum by (job, cluster_id) (
            consigner:node_ready or ignoring (cluster_id) 0 * last_over_time(consigner:node_ready[1h])
          )
      - alert: ConsignerSignsNothing
        # Nodes without a cluster_id (never reached, or of an older release) may belong to any cluster of their job.
        expr: |
          (consigner:cluster_ready_nodes{cluster_id!=""} == 0 unless on (job) consigner:cluster_ready_nodes{cluster_id=""} > 0)
          or on (job) sum by (job) (consigner:cluster_ready_nodes) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No node of cluster {{ or $labels.cluster_id $labels.job }} can sign: every duty is being missed"
          description: It has no quorum, its keys are closed, or all nodes are down. `consigner cluster status` says which.
      - alert: ConsignerNodeDown
        expr: up == 0 and ignoring (cluster_id) consigner:node_ready
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The others sign as long as they are a majority. Start it, or `consigner cluster replace` it.
      - alert: ConsignerNodeNotReady
        expr: consigner_ready == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but cannot sign"
          description: Its /ready and `consigner cluster status` say why.
      - alert: ConsignerDutiesUnanswered
        expr: sum without (type, outcome) (increase(consigner_sign_requests_total{outcome=~"unavailable|internal"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answered about {{ $value | printf \"%.0f\" }} sign requests with 503 or 500 in five minutes"
          description: Unless the client asked again in time, these duties are missed. The node's log has the reason.
      - alert: ConsignerDutiesTooSlow
        # A few are normal: `consigner connect` gives up a try when another node has answered.
        expr: |
          sum without (type, outcome) (rate(consigner_sign_requests_total{outcome="abandoned"}[5m]))
          / sum without (type, outcome) (rate(consigner_sign_requests_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the sign requests to {{ $labels.instance }} are given up before their answer"
          description: Look for a slow disk, a bad link or a busy machine in `consigner cluster status`.
      - alert: ConsignerSlashingProtectionRefuses
        expr: increase(consigner_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused to sign ({{ $labels.reason }})"
          description: The log names key and client. Look for two validator clients with one key, or one on another network.
      - alert: ConsignerDutiesDenied
        expr: sum without (type) (increase(consigner_sign_requests_total{outcome=~"forbidden|too_many"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns sign requests away ({{ $labels.outcome }})"
          description: The policy, a list of clients or hosts, or a rate limit says no. `consigner audit show` names who and why.
      - alert: ConsignerDutiesNotUnderstood
        expr: sum without (type) (increase(consigner_sign_requests_total{outcome=~"unknown_key|malformed"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is asked for what it cannot sign ({{ $labels.outcome }})"
          description: The log names key and client. Import the key, or take it out of the client; after a fork, upgrade.
      - alert: ConsignerUnknownFork
        expr: increase(consigner_unknown_fork_requests_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses duties of a fork that it does not know"
          description: The log names network and fork version. Upgrade, or give the nodes a network file that has the fork.
      - alert: ConsignerValidatorsIdle
        expr: max by (job, cluster_id) (consigner_validators_idle * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} validators of cluster {{ $labels.cluster_id }} have not signed lately"
          description: consigner_validator_idle names them. Look at their validator client and its way to the nodes.
      - alert: ConsignerSealerDown
        expr: consigner_sealer_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open keys with {{ $labels.sealer }}: after a restart it would sign nothing"
          description: Open keys go on signing. Restart no node until it is mended; `consigner cluster status` has the error.
      - alert: ConsignerKeysClosed
        expr: consigner_keys_closed > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open {{ $value }} keys and does not sign with them"
          description: "`consigner cluster status` names the master key that it lacks."
      - alert: ConsignerDiskRefused
        expr: |
          increase(consigner_peer_boot_refusals_total{reason=~"wiped|older|copied|put_back|rolled_back"}[15m]) > 0
          or increase(consigner_raft_lost_log_refusals_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refused a node whose disk was wiped, copied or put back"
          description: Its log names the node. That node needs an empty disk, a new id and `consigner cluster replace`.
      - alert: ConsignerClockWrong
        # Against the clock of Prometheus, which stamps the scrape.
        expr: abs(consigner_clock_seconds - timestamp(consigner_clock_seconds)) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off that of Prometheus"
          description: Floors, policies and certificates go by it. Mend the time synchronisation.
      - alert: ConsignerLogLinesDropped
        expr: increase(consigner_log_lines_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops log lines: its standard error is stalled or full"
          description: Signing goes on. Look at journald, the log driver or the disk of the log.
