# Prometheus alerting rules for each node's disk. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-disk
    rules:
      - alert: ConsignerDiskFillsUp
        expr: consigner_disk_level == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has reached disk.warn-percent"
          description: >-
            The file system of the data directory has reached `disk.warn-percent`, which is 80 % by default. Nothing is affected yet, but at
            `disk.stop-percent` the node stops serving. The metric consigner_data_bytes shows which part of the data directory grew. If no
            part grew, another program is filling the disk. Enlarge the disk, bring the archive's database back, or set `audit.files-max` or
            `archive.retention`. Read docs/runbooks/troubleshooting.md#disk-and-memory before you delete anything.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdiskfillsup
      - alert: ConsignerDiskTooFull
        expr: consigner_disk_level == 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stopped serving because its disk is too full"
          description: >-
            The disk has reached `disk.stop-percent` with under 6 GiB free, or has under 32 MiB free at any percentage. The node is not
            ready and does not lead, but it still takes part in elections, and stores the leader's entries until 12 MiB are left. If all
            nodes' disks are this full, nothing is signed. Enlarge the disk or remove other programs' files. In the data directory, delete
            nothing but `state/aside-*`. The node becomes ready by itself once 8 GiB are free, or once the usage is 3 percentage points
            below `disk.stop-percent` with 64 MiB free (docs/runbooks/troubleshooting.md#disk-and-memory).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdisktoofull
      - alert: ConsignerDiskFullWithinADay
        expr: consigner_disk_level < 2 and predict_linear(consigner_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day at the current rate"
          description: >-
            If the disk keeps filling as fast as it did in the last six hours, it will be full within a day. The node stops serving before
            the disk is completely full. The metric consigner_data_bytes shows which part of the data directory is growing. If no part is
            growing, another program is writing to the disk. Enlarge the disk. If the archive is growing, run `consigner archive status` and
            bring the database back.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerdiskfullwithinaday
      - alert: ConsignerLogDoesNotShrink
        # Each segment has 8 MiB; the default of raft.snapshot-bytes allows about 20 of them.
        expr: consigner_log_segments > 40
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} has {{ $value }} segments: snapshots are not being written, or are not durable"
          description: >-
            The Raft log has grown to twice its usual maximum. A node shortens the log only after it has safely written a snapshot, so
            snapshots are probably failing. Signing goes on, but the disk fills and the next start takes longer. Check whether SNAPSHOT
            rises in `consigner cluster status --wide`, and fix any disk errors that the node logs. If you have raised
            `raft.snapshot-bytes`, raise the number of segments in this alert's rule too.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerlogdoesnotshrink
      - alert: ConsignerArchiveLags
        # Without Postgres the rows stay, and there is no state of an export.
        expr: consigner_outbox_rows > 1e6 and deriv(consigner_outbox_rows[1h]) > 0 and consigner_archive_state
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} records waiting for the archive, and the backlog is growing"
          description: >-
            The backlog for Postgres has been above a million entries for an hour, and is growing. Signing goes on, but the backlog fills
            this node's disk. `consigner archive status` says why the entries are not being exported, and
            docs/runbooks/postgres.md#when-the-database-fails says what to do.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerarchivelags
