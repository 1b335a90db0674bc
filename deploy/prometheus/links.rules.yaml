# Prometheus alerting rules for the links between nodes. See docs/reference/metrics.md, and docs/AVAILABILITY.md
# ("Distance") for the limits.
groups:
  - name: consigner-links
    rules:
      - alert: ConsignerPeerTooFar
        expr: consigner_peer_round_trip_seconds > 0.3
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The round trip from {{ $labels.instance }} to node {{ $labels.node }} takes {{ $value | humanizeDuration }}"
          description: Requests that need this link may fail.
      - alert: ConsignerPeerLosesProbes
        expr: avg_over_time(consigner_peer_probe_loss_ratio[2m]) > 0.25
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the probes from {{ $labels.instance }} to node {{ $labels.node }} are lost or late"
          description: Look for packet loss, or a node that is down or overloaded.
