# Prometheus alerting rules: does each cluster sign? See docs/runbooks/monitoring.md.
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
          description: >-
            No node is ready, or Prometheus can reach none. Every validator is missing its duties, but nothing slashable is signed.
            `consigner cluster status` says whether the nodes are down, lack a quorum, are waiting after a start or cannot open their keys.
            Start the missing nodes on their own disks, never from a copy of a disk, and never form a second cluster. Follow
            docs/runbooks/troubleshooting.md. If you have retired this cluster, remove its targets from Prometheus, and the alert ends an
            hour later.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersignsnothing
      - record: consigner:cluster_voters
        # A node that is not ready may not know the current members.
        expr: |
          max by (job, cluster_id) (
            consigner_raft_voters * ignoring (cluster_id) group_left (cluster_id) (consigner:node_ready == 1)
          )
      - alert: ConsignerNoNodeToSpare
        # Counts against the members, not the targets: service discovery drops a pod that cannot be scheduled.
        expr: |
          sum by (job, cluster_id) (
            consigner:node_ready unless ignoring (cluster_id, role) consigner_raft_role{role="learner"} == 1
          ) <= floor((consigner:cluster_voters > 1) / 2) + 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One more failure stops signing in cluster {{ $labels.cluster_id }}"
          description: >-
            Only just enough voters are ready to form a quorum. The cluster signs, but the next failure or restart can stop every validator.
            Postpone upgrades and maintenance. `consigner cluster status` names the voters that are unreachable or not ready, and says why.
            Bring those voters back, or replace a node whose disk is lost (docs/runbooks/members.md#replace-a-host). This alert never fires
            for a cluster of one node.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignernonodetospare
      - alert: ConsignerLeaderFlaps
        # Outlasts the burst of a rolling restart.
        expr: |
          max by (job, cluster_id) (
            changes(consigner_raft_term[10m]) * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info
          ) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The leader of cluster {{ $labels.cluster_id }} keeps changing"
          description: >-
            The cluster keeps electing a leader, at a rate of three or more elections in ten minutes. Each election delays requests, and
            requests that wait longer than `raft.leader-wait` get 503. In `consigner cluster status --wide`, look for a node with slow
            writes, long round trips, or a rising count of starts under BOOT. Fix that node's link, disk or CPU limit, or make another node
            the leader with `consigner cluster transfer-leader`.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerleaderflaps
      - alert: ConsignerNodeDown
        expr: up == 0 and ignoring (cluster_id) consigner:node_ready
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: >-
            Prometheus has been unable to scrape this node for a minute. The other nodes sign as long as they are a majority. If `consigner
            cluster status` shows the node as ready, only the scrape fails: check `metrics.listen`, `metrics.host-allowlist` and the
            firewall. Otherwise the end of the node's log says why the node stopped. Start the node again, or replace it if its disk is lost
            (docs/runbooks/members.md#replace-a-host).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignernodedown
      - alert: ConsignerNodeNotReady
        expr: consigner_ready == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running, but cannot sign"
          description: >-
            This node has answered 503 on `/ready` for a minute. Load balancers and the sidecar avoid the node, but a client that uses no
            other node misses duties. `/ready` and `consigner cluster status` give the reason: the node reaches no quorum, cannot open its
            keys, has a full disk, or is waiting after its start. docs/runbooks/troubleshooting.md#can-the-cluster-sign says what to do in
            each case.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignernodenotready
      - alert: ConsignerDutiesUnanswered
        expr: sum without (reason) (increase(consigner_duties_lost_total{reason=~"unavailable|internal|abandoned"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "About {{ $value | printf \"%.0f\" }} blocks or attestations were lost at {{ $labels.instance }} in five minutes"
          description: >-
            The node could neither sign nor refuse some blocks or attestations, and the cluster recorded no signature for them. Search the
            node's log for `a duty is lost`, which names the key, and for `a duty is not answered`, which gives the reason, such as no
            leader or overload. Follow docs/runbooks/troubleshooting.md.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdutiesunanswered
      - alert: ConsignerRequestsFail
        expr: |
          sum without (type, outcome) (increase(consigner_sign_requests_total{outcome=~"unavailable|internal"}[5m])) > 0
          or increase(consigner_sign_timeouts_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answered about {{ $value | printf \"%.0f\" }} sign requests with 503, with 500 or too late in five minutes"
          description: >-
            The sidecar repeats a failed request at another node, so a few failures during a failover need no action. But a duty is missed
            if the client has no sidecar, or if every node failed. Search the node's log for `a duty is not answered`, which gives the
            reason. If the failures go on, follow docs/runbooks/troubleshooting.md. A 500 is a bug, so please report it. A request counts as
            too late if its caller gave up after waiting 2.5 s or more. Late requests appear in the audit log, but not in the node's log.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerrequestsfail
      - alert: ConsignerDutiesTooSlow
        # A few are normal: `consigner connect` gives up a try when another node has answered.
        expr: |
          sum without (type, outcome) (rate(consigner_sign_requests_total{outcome="abandoned"}[5m]))
          / sum without (type, outcome) (rate(consigner_sign_requests_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the sign requests to {{ $labels.instance }} end before they are answered"
          description: >-
            Over a tenth of this node's sign requests end before they are answered, because the client hangs up or the deadline passes. The
            duties of those requests are late or missed. Look at each node's write time and round trips in `consigner cluster status
            --wide`, and at the CPU. Fix the slow part, or move the leader to a better node with `consigner cluster transfer-leader`.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdutiestooslow
      - alert: ConsignerSlashingProtectionRefuses
        expr: increase(consigner_duties_lost_total{reason!~"unavailable|internal|abandoned"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused a duty, which was therefore missed ({{ $labels.reason }})"
          description: >-
            A block or an attestation was refused with 412, and the cluster did not sign that duty for any other request either. The duty is
            missed, but the validator is safe. Refusals are expected for some minutes after an outage, an import or a restore
            (docs/concepts/floors.md#how-long-a-pause-lasts). The reason `held` means that the key waits for doppelganger protection
            (docs/concepts/doppelganger.md): the client is not at fault, and `consigner cluster status` says when the key starts signing.
            For other reasons, search the node's log for `refused to sign`, which names the key and the client, and check that client's
            beacon node and clock. If the reason is `other_chain`, correct the client's network. Never move the key to another signer to get
            around a refusal. See docs/runbooks/troubleshooting.md#refused-with-412.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerslashingprotectionrefuses
      - alert: ConsignerDutiesDenied
        expr: sum without (type) (increase(consigner_sign_requests_total{outcome=~"forbidden|too_many"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting sign requests ({{ $labels.outcome }})"
          description: >-
            Sign requests got 401, 403 or 421 (`forbidden`), or 429 (`too_many`). If the caller is your validator client, that client is
            missing duties. `consigner audit show --outcome refused` on this node names the caller and the reason. Correct the policy,
            `api.clients`, the allowlist or the rate limit (docs/reference/access.md#policy). If you do not know the caller, keep that
            caller from reaching the listener.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdutiesdenied
      - alert: ConsignerDutiesNotUnderstood
        expr: sum without (type) (increase(consigner_sign_requests_total{outcome=~"unknown_key|malformed"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets sign requests that are malformed or name an unknown key ({{ $labels.outcome }})"
          description: >-
            A client asks for a key that the cluster lacks (404), or sends requests that cannot be read (400). The duties of those requests
            are missed. Search the node's log for `not signed`, which names the key and the client. If the key has moved to another signer,
            remove the key from the client. If the key belongs here, import it with its history (docs/runbooks/keys.md#import). If the 400s
            began with a fork or an upgrade of the client, upgrade the nodes.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdutiesnotunderstood
      - alert: ConsignerUnknownFork
        expr: increase(consigner_unknown_fork_requests_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gets duties of a fork that it does not know"
          description: >-
            A client's requests name a fork version that the node does not know for its network. The node signs only if the request includes
            the same signing root that the node computes, which shows that the fork has not changed the message. Other requests for that
            fork get 400. Once that fork is active, the validators of that client miss duties. If the client is on the right network,
            upgrade the nodes one by one, or give the nodes a network file that has the fork (docs/runbooks/fork.md#check-the-nodes).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerunknownfork
      - alert: ConsignerValidatorsIdle
        # A node that is cut off sees no attestations.
        expr: min by (job, cluster_id) (consigner_validators_idle * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} validators of cluster {{ $labels.cluster_id }} have not signed lately"
          description: >-
            Some validators have not attested for 3 epochs. An active validator is penalised for every epoch that it misses. `consigner keys
            list --idle` names the idle validators, each with a reason (docs/runbooks/keys.md#idle-validators), and `consigner history
            explain` says what became of a validator's duty. After an outage, an import or a restore, a floor or a doppelganger hold might
            be the reason. If a validator's requests do not arrive, check the validator client, its beacon node, and the client's connection
            to the cluster. Validators that await activation or have exited also count as idle. Delete the keys of exited validators.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignervalidatorsidle
      - alert: ConsignerSealerDown
        expr: consigner_sealer_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot open keys with {{ $labels.sealer }}: after a restart it would sign nothing"
          description: >-
            For five minutes, the node has been unable to use its master key: the KMS key, Vault or key file that opens the validator keys.
            Keys that are already open go on signing. Restart no node, because a restarted node could not open the keys again. `consigner
            cluster status` shows the error. Unseal Vault, or fix the node's rights, credentials or key file
            (docs/runbooks/keys.md#common-errors). The node retries by itself.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersealerdown
      - alert: ConsignerKeysClosed
        expr: consigner_keys_closed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot open {{ $value }} keys and does not sign with them"
          description: >-
            The node cannot decrypt some validator keys, and answers 503 for them. If other nodes have those keys open, the sidecar gets the
            signature there, but a client behind a load balancer might miss the duty. `consigner cluster status` names the master key or key
            service that the node lacks. Configure that master key or key service as on the other nodes
            (docs/runbooks/keys.md#common-errors). Do not restart a node that still has the keys open.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerkeysclosed
      - alert: ConsignerKeysClosedEverywhere
        expr: min by (job, cluster_id) (consigner_keys_closed * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No node of cluster {{ $labels.cluster_id }} can open all keys: validators are missing their duties"
          description: >-
            Every node has validator keys that it cannot decrypt, and answers 503 for those keys. `consigner cluster status` names the
            master key or key service that the nodes lack. Make that master key or key service available again
            (docs/runbooks/keys.md#common-errors). The nodes retry by themselves.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerkeysclosedeverywhere
      - alert: ConsignerDiskRefused
        expr: |
          increase(consigner_peer_boot_refusals_total{reason=~"wiped|older|copied|put_back|rolled_back"}[15m]) > 0
          or increase(consigner_raft_lost_log_refusals_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refused a node whose disk was wiped, copied or rolled back"
          description: >-
            A node has started on a disk that lacks records which the node once acknowledged. Such a node could help to sign twice, so its
            peers refuse it, and the cluster has one voter fewer. The log of the node that raised this alert names the refused node. Stop
            the refused node, and any automation that rolls back its disk. Then replace the node, with an empty disk and a new id
            (docs/runbooks/members.md#replace-a-host). If most disks were rolled back, see docs/runbooks/restore.md#restore.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdiskrefused
      - alert: ConsignerOtherSigner
        # A node that the fence stops is met only once, which may be before the first scrape of its series.
        expr: |
          increase(consigner_other_signer_meetings_total[15m]) > 0
          or (consigner_other_signer_meetings_total > 0 unless consigner_other_signer_meetings_total offset 15m)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has met a node on {{ $labels.host }} of another cluster with the same keys"
          description: >-
            This node has been in contact with a node of another cluster that has the same keys. One of the two clusters was restored from
            the other, or both from a third. Neither cluster knows what the other signs, so validators can get slashed. `consigner cluster
            status` says whether the other cluster's node still runs. If that node runs, stop one of the clusters at once. See
            docs/runbooks/restore.md#if-old-hosts-return.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerothersigner
      - alert: ConsignerFloorNeedsOperator
        expr: max by (job, cluster_id) (consigner_floor_needs_operator * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A floor keeps validators of cluster {{ $labels.cluster_id }} from attesting"
          description: >-
            After an outage, an import or a restore, the cluster sets a floor, up to which everything counts as signed. The current floor
            will not end by itself. Either the chain is not justifying, so the source epoch of attestations stays below the floor, or wrong
            clocks have put the floor into the future. `consigner cluster status` names the cause. If the chain is not justifying, run
            `consigner cluster resume --beacon-url URL`. docs/concepts/floors.md#correct-a-floor has the steps for both causes.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerfloorneedsoperator
      - alert: ConsignerDoppelganger
        # A node that is not ready may not know that a hold has ended.
        expr: max by (job, cluster_id) (consigner_keys_blocked * ignoring (cluster_id) group_left (cluster_id) (consigner:node_ready == 1)) > 0
        labels: {severity: critical}
        annotations:
          summary: "Another signer was seen with keys of cluster {{ $labels.cluster_id }}, so {{ $value }} keys are blocked"
          description: >-
            A beacon node has seen a validator active while doppelganger protection kept this cluster from signing with the validator's key,
            so another signer must have the key. That key, and all keys that were held in the same group, stay blocked here until you act,
            even if the other signer stops. `consigner keys list` marks the keys that were seen. Stop the other signer for good, or delete
            the keys that have moved to that signer. Then run `consigner cluster resume`, which has the beacon nodes watch the keys again.
            The keys start signing if no other signer is seen. See docs/concepts/doppelganger.md#a-blocked-group.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdoppelganger
      - alert: ConsignerHoldNeedsOperator
        expr: |
          max by (job, cluster_id) (
            consigner_keys_held_overdue * ignoring (cluster_id) group_left (cluster_id) (consigner:node_ready == 1)
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} keys of cluster {{ $labels.cluster_id }} have been held for too long"
          description: >-
            After an outage, an import or a restore, a key is held until a beacon node has watched a whole epoch without seeing that key
            sign. That watch has not succeeded for some keys, so their validators miss duties until you act. `consigner cluster status` says
            what is wrong with the beacon nodes or the clocks. Fix that problem, and the hold ends by itself. If you are sure that no other
            signer has these keys, `consigner cluster resume --no-other-signer` ends the hold at once. See
            docs/concepts/doppelganger.md#a-hold-that-does-not-end.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerholdneedsoperator
      - alert: ConsignerBeaconNodeUnusable
        # Outlasts the restart of a beacon node, after which Nimbus gives no answer for two epochs.
        expr: consigner_beacon_nodes_unusable > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $value }} of its beacon nodes"
          description: >-
            For 15 minutes, a beacon node in `beacon.url` has been unreachable, not synced, on another network, or unable to say which
            validators are live. The alert also fires if a Consigner node on a public network has no `beacon.url`, unless you have turned
            doppelganger protection off. Keys that are signing are not affected, but without any usable beacon node, keys stay held after
            the next outage, import or restore. `consigner cluster status` names the beacon node and its problem. Fix the beacon node, the
            route to it, or the URL. See docs/concepts/doppelganger.md#beacon-nodes.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerbeaconnodeunusable
      - alert: ConsignerClockWrong
        # Against the clock of Prometheus, which stamps the scrape.
        expr: abs(consigner_clock_seconds - timestamp(consigner_clock_seconds)) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off that of Prometheus"
          description: >-
            The clocks of this node and of Prometheus are over 2 s apart. A node stops taking part in the cluster once its clock differs
            from its peers' clocks by over 4 s. If most nodes have wrong clocks, the cluster refuses good duties. Compare the nodes' clocks
            with `consigner doctor`, and fix the time synchronisation. If this alert fires for all nodes, suspect the clock of Prometheus.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerclockwrong
      - alert: ConsignerLogLinesDropped
        expr: increase(consigner_log_lines_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops log lines: its standard error is stalled or full"
          description: >-
            Whatever reads the node's standard error cannot keep up, and the oldest lines are lost. Signing and the audit log go on. Look at
            journald, the container's log driver or the disk of the log, and if `log.level` is `debug` or `trace`, set it back to `info`.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerloglinesdropped
