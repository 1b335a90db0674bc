# Prometheus alerting rules for nodes with a keyholder. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-keyholder
    rules:
      - alert: ConsignerKeyholderDown
        # A keyholder that keeps dying is up at most scrapes.
        expr: consigner_keyholder_up == 0 or increase(consigner_keyholder_connections_total[15m]) > 2.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The keyholder of {{ $labels.instance }} is down or keeps restarting"
          description: >-
            The keyholder is the process that keeps this node's validator keys. The node signs nothing while the keyholder is down. The
            node's log says what happened. Check that the keyholder has enough memory, and that its disk works
            (docs/runbooks/troubleshooting.md#a-keyholder-is-down-or-hangs).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerkeyholderdown
      - alert: ConsignerKeyholderStoppedSignature
        # Never expected, so it stays; increase() would also miss one before the first scrape.
        expr: consigner_keyholder_refusals_total{reason=~"slashable|not_agreed|wrong_root"} > 0
        labels: {severity: critical}
        annotations:
          summary: "The keyholder of {{ $labels.instance }} refused a request that its node had allowed ({{ $labels.reason }})"
          description: >-
            The keyholder checks each request again before it signs, and has refused a request that the node had allowed. Such a refusal
            should never happen: the cluster has lost slashing history, or there is a bug or an intruder. The keyholders of other nodes
            might still sign the same request, so stop the validator that the node's audit log names. Do not delete the keyholder's
            watermarks, which record what the keyholder has signed. The alert ends when the node restarts. See
            docs/runbooks/troubleshooting.md#keyholder-refusals.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerkeyholderstoppedsignature
      - alert: ConsignerKeyholderRefusals
        # The second part sees a series that begins with a refusal, as at a node's start.
        expr: |
          increase(consigner_keyholder_refusals_total{reason!~"slashable|not_agreed|wrong_root"}[15m]) > 0
          or (
            consigner_keyholder_refusals_total{reason!~"slashable|not_agreed|wrong_root"} > 0
            unless last_over_time(consigner_keyholder_refusals_total[1h] offset 15m)
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} or its keyholder refused a connection or a request ({{ $labels.reason }})"
          description: >-
            The node or its keyholder has refused a connection or a request. The node's log names the cause and what to do, and
            docs/runbooks/troubleshooting.md#keyholder-refusals explains each reason. If you have changed nothing, find out who is
            connecting to the keyholder.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerkeyholderrefusals
      - alert: ConsignerHolderAnswersWrongly
        # The series begins with the first wrong answer, which increase() would miss.
        expr: |
          increase(consigner_holder_wrong_answers_total[1h]) > 0
          or consigner_holder_wrong_answers_total unless last_over_time(consigner_holder_wrong_answers_total[1h] offset 1h)
        labels: {severity: critical}
        annotations:
          summary: "The holder {{ $labels.holder }} gave {{ $labels.instance }} a wrong partial signature"
          description: >-
            The host of the named holder is faulty or was broken into. No wrong signature reaches a client, and the other holders sign
            without this holder. Reinstall the host, and replace its node with `consigner init node --replaces` and `consigner apply`. The
            replacement also gives all holders new shares (docs/runbooks/members.md#after-an-intrusion).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerholderanswerswrongly
      - alert: ConsignerHolderLacksShares
        expr: consigner_holder_shares_missing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot sign for some threshold keys"
          description: >-
            This host has no usable share of some keys, so those keys tolerate one failed host fewer than planned. If the host is new or has
            lost its shares, run `consigner apply`, which repairs the keys (docs/runbooks/members.md#repair-the-shares). Otherwise
            `consigner cluster status` says why the host cannot decrypt its shares, or why its holder refuses attestations.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerholderlacksshares
      - alert: ConsignerImportUnfinished
        # A running import stops each batch for a fraction of a second.
        expr: consigner_holder_shares_awaited > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "An unfinished import or repair has left threshold keys on {{ $labels.instance }} without shares"
          description: >-
            An import or a repair was interrupted after it had told holders to stop signing with some keys, but before it had delivered the
            new shares. Those keys might be unable to sign until you repeat the interrupted command. Give the command the same `--dir` as
            before. For keys that the cluster had before the import, you can instead run `consigner keys repair` with the keystores, which
            repairs the stopped keys first.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerimportunfinished
      - alert: ConsignerTooFewHolders
        # If no holder has a share, none knows the threshold, which is at least 2.
        expr: |
          sum by (job, cluster_id) (
            (consigner_holder_shares_missing == bool 0) * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info
          ) < clamp_min(
            max by (job, cluster_id) (consigner_holder_threshold * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info), 2
          )
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Too few holders have all their shares, so threshold keys do not sign"
          description: >-
            The number of holders that can sign for every key is below the threshold, which is the number that a signature needs. Bring back
            the nodes and keyholders that `consigner cluster status` shows as missing. If an import or a repair was interrupted, repeat that
            command. If the shares are lost, run `consigner apply`, or run `consigner keys repair` with the keystores
            (docs/runbooks/members.md#repair-the-shares).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignertoofewholders
