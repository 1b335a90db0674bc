# Prometheus alerting rules for each node's disk. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-disk
    rules:
      - alert: ConsignerDiskFillsUp
        expr: consigner_disk_level == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is past disk.warn-percent"
          description: >-
            The file system of the data directory is over 80 % full, by default. Nothing is affected yet; at `disk.stop-percent`
            the node stops serving. consigner_data_bytes says which part grew, if it is this node's at all. Enlarge the disk,
            bring the archive's database back, or set `audit.files-max` or a retention. See docs/runbooks/disk-and-memory.md
            before you delete anything.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerdiskfillsup
      - alert: ConsignerDiskTooFull
        expr: consigner_disk_level == 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no proposals and does not lead: its disk is too full"
          description: >-
            The disk is at `disk.stop-percent` or has under 32 MiB free. The node is not ready, but still follows and votes until
            12 MiB are left. If all nodes get here, nothing is signed. Enlarge the disk or remove other programs' files; in the
            data directory only `state/aside-*` may be deleted. The node resumes by itself 3 points lower, with 64 MiB free
            (docs/runbooks/disk-and-memory.md).
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerdisktoofull
      - alert: ConsignerDiskFullWithinADay
        expr: consigner_disk_level < 2 and predict_linear(consigner_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day if it goes on like this"
          description: >-
            At the pace of the last six hours, the disk has no room left in 24. The node stops serving before that.
            consigner_data_bytes says what grows; if nothing does, another program writes there. Enlarge the disk, or bring the
            archive's database back (`consigner archive status`).
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerdiskfullwithinaday
      - alert: ConsignerLogDoesNotShrink
        # Each segment has 8 MiB; the default of raft.snapshot-bytes allows about 20 of them.
        expr: consigner_log_segments > 40
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} has {{ $value }} segments: snapshots are not made or not durable"
          description: >-
            The Raft log is purged only up to a durable snapshot, and it has twice its usual greatest size. Signing goes on, but
            the disk fills and the next start takes longer. See whether SNAPSHOT rises in `consigner cluster status`, and mend the
            disk errors in the node's log. If you have raised `raft.snapshot-bytes`, raise this rule's limit too.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerlogdoesnotshrink
      - alert: ConsignerArchiveLags
        # Without Postgres the rows stay, and there is no state of an export.
        expr: consigner_outbox_rows > 1e6 and deriv(consigner_outbox_rows[1h]) > 0 and consigner_archive_state
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} records that wait for the archive, and more every hour"
          description: >-
            Over a million entries have waited for Postgres for an hour, and their number grows. Signing goes on while they fill
            this node's disk. `consigner archive status` says why they do not leave; docs/concepts/archive.md#when-the-database-fails has
            the cures.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerarchivelags
