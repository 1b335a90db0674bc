# Prometheus alerting rules for certificates, revocation lists and the audit log. See docs/reference/metrics.md.
groups:
  - name: consigner-perimeter
    rules:
      - alert: ConsignerCertificateEndsSoon
        # Certificates and CAs of the listeners; a working renewal replaces them weeks earlier.
        expr: (consigner_tls_certificate_expiry_seconds{what!="crl"} - time()) / 86400 < 14
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.what }} of listener {{ $labels.door }} on {{ $labels.instance }} ends in {{ $value | humanize }} days"
          description: Replace the file; the node reads it by itself, or at once on SIGHUP or POST /reload.
      - alert: ConsignerCertificateEndsNow
        expr: (consigner_tls_certificate_expiry_seconds{what!="crl"} - time()) / 86400 < 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.what }} of listener {{ $labels.door }} on {{ $labels.instance }} ends within two days"
          description: Replace the file now; the node reloads it by itself.
      - alert: ConsignerRevocationListEndsNow
        # Lists live for a day or a week, so only one that is about to run out is late.
        expr: consigner_tls_certificate_expiry_seconds{what="crl"} - time() < 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A revocation list of listener {{ $labels.door }} on {{ $labels.instance }} ends within an hour or has ended"
          description: "Fetch the CA's newest list. With stale-crl: refuse, an expired list shuts out everybody of that CA."
      - alert: ConsignerCertificateFilesUnusable
        expr: consigner_tls_reload_failed == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "New TLS files of listener {{ $labels.door }} on {{ $labels.instance }} cannot be used; the old ones stay"
          description: The log of the node names the file and the reason.
      - alert: ConsignerAuditFailing
        # Signing goes on, but keys and policy cannot be changed through this node.
        expr: consigner_audit_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The audit of {{ $labels.instance }} cannot be written; changes are refused there"
          description: Look at the disk of audit.dir. Signing goes on.
      - alert: ConsignerAuditChainBroken
        # Counted at the start, before the first scrape: increase() would not see it.
        expr: consigner_audit_chain_breaks_total > 0
        labels: {severity: critical}
        annotations:
          summary: "The audit chain of {{ $labels.instance }} did not hold what it should"
          description: Run consigner audit verify on that node before anything else is changed there.
      - alert: ConsignerAuditLeftOut
        expr: increase(consigner_audit_left_out_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Lines were left out of the audit of {{ $labels.instance }}"
          description: The disk of audit.dir is slow or failing.
