# Prometheus alerting rules for the archive database. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-archive
    rules:
      - alert: ConsignerArchivePaused
        expr: consigner_archive_state == 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive takes no records from {{ $labels.instance }}"
          description: >-
            The leader has failed to write to Postgres for five minutes. Signing goes on, and rows wait in each node's outbox,
            where they take disk space. `consigner archive status` names the class of the error and its reason;
            docs/concepts/archive.md#when-the-database-fails has the cure for each class. The leader retries by itself.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerarchivepaused
      - alert: ConsignerTwoClusters
        expr: increase(consigner_archive_errors_total{class="superseded"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs beside the cluster that took its place: stop one of the two at once"
          description: >-
            A cluster was restored from this one and has adopted its archive, but this one still runs. Both hold the same keys and
            share no history, so they can get validators slashed. `consigner archive status` names the newer cluster. Stop all
            nodes of one of them now, as a rule the old one, and revoke their access to KMS or Vault. See
            docs/concepts/archive.md#after-a-restore.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignertwoclusters
      - alert: ConsignerArchiveContradicts
        expr: increase(consigner_archive_errors_total{class=~"conflict|foreign|behind|hole"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The archive does not hold what {{ $labels.instance }} expects ({{ $labels.class }})"
          description: >-
            The database has altered rows (`conflict`), belongs to another cluster (`foreign`), or rows are missing that only an
            absent member may still have (`behind`, `hole`). Slashing protection does not depend on it, but the archive cannot be
            trusted until this is explained. Run `consigner archive status`, then `consigner archive verify`. Correct the URL,
            start the absent member or restore the database, as docs/concepts/archive.md#when-the-database-fails says for the class.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerarchivecontradicts
      - alert: ConsignerArchiveGap
        expr: increase(consigner_archive_gaps_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records are lost: {{ $labels.instance }} wrote a gap into the archive"
          description: >-
            The database lost rows, in a failover or a restore, that no member has any more. The export goes on and slashing
            protection is not affected, but nothing proves the rows before the gap. `consigner archive status` names the range.
            Restore a database backup that has them (docs/concepts/archive.md#lost-rows-and-gaps), and keep
            `archive.postgres.keep-confirmed` above your backup interval.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerarchivegap
      - alert: ConsignerArchiveBehind
        expr: consigner_archive_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records wait for the archive since {{ $value }} seconds"
          description: >-
            The oldest entry that Postgres lacks is over 15 minutes old. Signing goes on, but queries and exports from the
            database miss the newest signatures. `consigner archive status` says whether the export fails or is only slow: mend
            the error that it names, or look for locks and a slow disk in the database.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerarchivebehind
      - alert: ConsignerArchiveFallsBehind
        expr: consigner_archive_lag_entries > 100000 and deriv(consigner_archive_lag_entries[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The archive takes records more slowly than {{ $labels.instance }} makes them"
          description: >-
            Over 100,000 entries wait for Postgres, and their number grows. Signing goes on while the outboxes fill the nodes'
            disks. If `consigner archive status` shows no error, the database is too slow: consigner_archive_write_seconds is the
            time of a batch. Look for locks, a slow disk or a distant synchronous standby.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerarchivefallsbehind
      - alert: ConsignerOutboxFillsUp
        expr: consigner_outbox_bytes > 0.5 * consigner_outbox_limit_bytes and consigner_outbox_limit_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The outbox of {{ $labels.instance }} takes half of its share of the disk"
          description: >-
            Archive rows take half of `archive.outbox-share-percent` of this node's disk. Nothing is lost and signing goes on.
            With Postgres, `consigner archive status` says why they do not leave: bring the database back. Without it they stay
            for ever, unless you set `archive.retention` or `archive.retention-bytes`.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consigneroutboxfillsup
      - alert: ConsignerOutboxAlmostFull
        expr: consigner_outbox_bytes > 0.8 * consigner_outbox_limit_bytes and consigner_outbox_limit_bytes > 0
        labels: {severity: critical}
        annotations:
          summary: "The outbox of {{ $labels.instance }} takes four fifths of its share of the disk"
          description: >-
            Archive rows take 80 % of their share of this node's disk, and they grow beyond it. Signing goes on until the disk is
            full, and the disks of all nodes fill at the same pace. Bring the database back (`consigner archive status`), set a
            retention if there is none, or enlarge the disks. Never delete the archive's files by hand.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consigneroutboxalmostfull
