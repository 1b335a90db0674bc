# Prometheus alerting rules for nodes with a keyholder. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-keyholder
    rules:
      - alert: ConsignerKeyholderDown
        # A keyholder that keeps dying is up at most scrapes.
        expr: consigner_keyholder_up == 0 or increase(consigner_keyholder_connections_total[15m]) > 2.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The keyholder of {{ $labels.instance }} is down or keeps restarting"
          description: >-
            The node signs nothing meanwhile; its log says why. Check the keyholder's memory and disk.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerkeyholderdown
      - alert: ConsignerKeyholderStoppedSignature
        # Never expected, so it stays; increase() would also miss one before the first scrape.
        expr: consigner_keyholder_refusals_total{reason=~"slashable|not_agreed|wrong_root"} > 0
        labels: {severity: critical}
        annotations:
          summary: "The keyholder of {{ $labels.instance }} refused what its node allowed ({{ $labels.reason }})"
          description: >-
            Lost history, a bug or an intruder; other nodes may sign it. Stop the validator that the audit names, and keep the
            watermarks. A node restart ends the alert.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerkeyholderstoppedsignature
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
          summary: "{{ $labels.instance }} or its keyholder refused something ({{ $labels.reason }})"
          description: >-
            The node's log names cause and cure. If you changed nothing, find out who connects.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerkeyholderrefusals
