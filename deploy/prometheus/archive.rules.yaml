# Prometheus alerting rules for the archive database. See docs/reference/metrics.md, and docs/ARCHIVE.md for what to do.
groups:
  - name: consigner-archive
    rules:
      - alert: ConsignerArchivePaused
        # Signing goes on; records wait in the outbox of each node.
        expr: consigner_archive_state == 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive takes no records from {{ $labels.instance }}"
          description: "`consigner archive status` says why; consigner_archive_errors_total has the class."
      - alert: ConsignerTwoClusters
        # A cluster was restored from this one and both are running: with the same keys they will sign conflicting
        # messages.
        expr: increase(consigner_archive_errors_total{class="superseded"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs beside the cluster that took its place: stop one of the two at once"
          description: "`consigner archive status` names the newer cluster."
      - alert: ConsignerArchiveContradicts
        # Altered rows, another cluster's database, or lost rows that only a member that does not answer may still have.
        expr: increase(consigner_archive_errors_total{class=~"conflict|foreign|behind|hole"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The archive does not hold what {{ $labels.instance }} expects ({{ $labels.class }})"
          description: Run `consigner archive status`, then `consigner archive verify`.
      - alert: ConsignerArchiveGap
        # The database lost rows that no member has any more. The export goes on, and slashing protection is not affected.
        expr: increase(consigner_archive_gaps_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records are lost: {{ $labels.instance }} wrote a gap into the archive"
          description: "`consigner archive status` names the range; docs/ARCHIVE.md says how to bring in a newer backup."
      - alert: ConsignerArchiveBehind
        expr: consigner_archive_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records wait for the archive since {{ $value }} seconds"
          description: "`consigner archive status` says why."
      - alert: ConsignerArchiveFallsBehind
        expr: consigner_archive_lag_entries > 100000 and deriv(consigner_archive_lag_entries[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The archive takes records more slowly than {{ $labels.instance }} makes them"
          description: Look for locks or a slow disk in the database.
      - alert: ConsignerOutboxFillsUp
        expr: consigner_outbox_bytes > 0.5 * consigner_outbox_limit_bytes and consigner_outbox_limit_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The outbox of {{ $labels.instance }} takes half of its share of the disk"
          description: Bring the database back; without one, set a retention.
      - alert: ConsignerOutboxAlmostFull
        # Signing goes on beyond the share, until the disk itself is full: the last call before the disk's own alerts.
        expr: consigner_outbox_bytes > 0.8 * consigner_outbox_limit_bytes and consigner_outbox_limit_bytes > 0
        labels: {severity: critical}
        annotations:
          summary: "The outbox of {{ $labels.instance }} takes four fifths of its share of the disk"
          description: Bring the database back; without one, set a retention. Signing goes on until the disk is full.
