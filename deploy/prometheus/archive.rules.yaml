# Prometheus alerting rules for the archive database. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-archive
    rules:
      - alert: ConsignerArchivePaused
        expr: consigner_archive_state == 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write records to the archive"
          description: >-
            The leader has failed to write to Postgres for five minutes. Signing goes on, and new rows wait in the outbox on each node's
            disk. `consigner archive status` names the error and its class, and docs/runbooks/postgres.md#when-the-database-fails says what
            to do for each class. The leader retries by itself.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerarchivepaused
      - alert: ConsignerTwoClusters
        expr: increase(consigner_archive_errors_total{class="superseded"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} still runs, although a restored cluster has replaced it: stop one of the two clusters at once"
          description: >-
            This cluster still runs, although a new cluster was restored from it and has adopted the archive. Both clusters have the same
            keys, and neither knows what the other signs, so validators can get slashed. `consigner archive status` names the new cluster.
            Stop all nodes of one cluster now, usually the old one, and revoke those nodes' access to KMS or Vault. See
            docs/runbooks/postgres.md#after-a-restore.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignertwoclusters
      - alert: ConsignerArchiveContradicts
        expr: increase(consigner_archive_errors_total{class=~"conflict|foreign|behind|hole"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The archive does not contain what {{ $labels.instance }} expects ({{ $labels.class }})"
          description: >-
            The database does not match the cluster. Either rows were altered (`conflict`), or the database belongs to another cluster
            (`foreign`), or the database lacks rows that only an absent member might still have (`behind`, `hole`). Slashing protection does
            not depend on the archive, but do not trust the archive until you know the cause. Run `consigner archive status`, then
            `consigner archive verify`. Depending on the class, correct the database's URL, start the absent member or restore the database
            (docs/runbooks/postgres.md#when-the-database-fails).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerarchivecontradicts
      - alert: ConsignerArchiveGap
        expr: increase(consigner_archive_gaps_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records are lost: {{ $labels.instance }} wrote a gap into the archive"
          description: >-
            The database lost rows in a failover or a restore, and no member has those rows any more. The export goes on and slashing
            protection is not affected, but the rows before the gap can no longer be proved genuine. `consigner archive status` names the
            missing range. Restore a database backup that has the lost rows (docs/runbooks/postgres.md#lost-rows-and-gaps). To prevent
            another gap, keep `archive.postgres.keep-confirmed` above your backup interval.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerarchivegap
      - alert: ConsignerArchiveBehind
        expr: consigner_archive_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records have been waiting for the archive for {{ $value }} seconds"
          description: >-
            The oldest entry that Postgres lacks is over 15 minutes old. Signing goes on, but queries and exports from the database miss the
            newest signatures. Run `consigner archive status`. Fix any error that the command shows. If the export is only slow, look for
            locks and a slow disk in the database.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerarchivebehind
      - alert: ConsignerArchiveFallsBehind
        expr: consigner_archive_lag_entries > 100000 and deriv(consigner_archive_lag_entries[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The archive stores records more slowly than {{ $labels.instance }} produces them"
          description: >-
            Over 100,000 entries are waiting for Postgres, and their number is growing. Signing goes on, but the waiting rows fill the
            nodes' disks. If `consigner archive status` shows no error, the database is too slow. The metric consigner_archive_write_seconds
            shows how long the database takes to write a batch. Look for locks, a slow disk or a distant synchronous standby.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerarchivefallsbehind
      - alert: ConsignerOutboxFillsUp
        expr: consigner_outbox_bytes > 0.5 * consigner_outbox_limit_bytes and consigner_outbox_limit_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Archive rows on {{ $labels.instance }} fill more than half of the space allowed for them"
          description: >-
            Archive rows fill more than half of the disk space that `archive.outbox-share-percent` allots to them on this node. Nothing is
            lost, and signing goes on. If you use Postgres, `consigner archive status` says why the rows are not being exported; bring the
            database back. Without Postgres, the rows stay for ever unless you set `archive.retention` or `archive.retention-bytes`.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consigneroutboxfillsup
      - alert: ConsignerOutboxAlmostFull
        expr: consigner_outbox_bytes > 0.8 * consigner_outbox_limit_bytes and consigner_outbox_limit_bytes > 0
        labels: {severity: critical}
        annotations:
          summary: "Archive rows on {{ $labels.instance }} fill more than 80 % of the space allowed for them"
          description: >-
            Archive rows fill more than 80 % of the disk space that `archive.outbox-share-percent` allots to them. The node keeps adding
            rows even when that space is used up. Signing goes on until the disk is full, and the disks of all nodes fill at the same pace.
            If you use Postgres, run `consigner archive status` and bring the database back. Otherwise set `archive.retention`. You can also
            enlarge the disks. Never delete the archive's files by hand.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consigneroutboxalmostfull
