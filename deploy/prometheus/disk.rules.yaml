# Prometheus alerting rules for each node's disk. See docs/reference/metrics.md, and docs/OPERATIONS.md for what to do.
groups:
  - name: consigner-disk
    rules:
      - alert: ConsignerDiskFillsUp
        expr: consigner_disk_level == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is past disk.warn-percent"
          description: consigner_data_bytes says which part of it is this node's; the archive takes the outbox.
      - alert: ConsignerDiskTooFull
        # The node waits for free space; the others keep signing as long as they are a quorum.
        expr: consigner_disk_level == 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no proposals and does not lead: its disk is too full"
          description: It resumes by itself three points below disk.stop-percent.
      - alert: ConsignerDiskFullWithinADay
        expr: consigner_disk_level < 2 and predict_linear(consigner_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day if it goes on like this"
          description: consigner_data_bytes says what grows. Make room, or bring the archive back.
      - alert: ConsignerLogDoesNotShrink
        # Each segment has 8 MiB; the default of raft.snapshot-bytes allows about 20 of them.
        expr: consigner_log_segments > 40
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} has {{ $value }} segments: snapshots are not made or not durable"
          description: Look for disk errors in its log.
      - alert: ConsignerArchiveLags
        expr: consigner_outbox_rows > 1e6 and deriv(consigner_outbox_rows[1h]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} records that wait for the archive, and more every hour"
          description: "`consigner archive status` says why."
