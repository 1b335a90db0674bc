# Prometheus alerting rules for the links between nodes. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-links
    rules:
      - alert: ConsignerPeerTooFar
        expr: consigner_peer_round_trip_seconds > 0.3
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The round trip from {{ $labels.instance }} to node {{ $labels.node }} takes {{ $value | humanizeDuration }}"
          description: >-
            The round trip between two nodes is above the 300 ms that the cluster's timers are designed for. Signatures that need this link
            are late, and might fail. `consigner cluster status --wide` shows all round trips. An overloaded CPU also lengthens round trips.
            Fix the route, or move the two nodes closer together (docs/getting-started/choose.md#distance).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerpeertoofar
      - alert: ConsignerPeerLosesProbes
        expr: avg_over_time(consigner_peer_probe_loss_ratio[2m]) > 0.25
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the probes from {{ $labels.instance }} to node {{ $labels.node }} are lost or late"
          description: >-
            Over a quarter of the probes between two nodes get no answer in time. Signing goes on as long as a quorum has good links.
            If all nodes report the same peer, that peer is down or overloaded: see `consigner cluster status`. If only one pair of
            nodes is affected, look for packet loss or a firewall rule on the peer port.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerpeerlosesprobes
