# Prometheus alerting rules for certificates, revocation lists and the audit log. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-perimeter
    rules:
      - alert: ConsignerCertificateEndsSoon
        # Certificates and CAs of the listeners; a working renewal replaces them weeks earlier.
        expr: (consigner_tls_certificate_expiry_seconds{what!="crl"} - time()) / 86400 < 14
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.what }} of listener {{ $labels.door }} on {{ $labels.instance }} expires in {{ $value | humanize }} days"
          description: >-
            A certificate or CA of this listener expires within 14 days, after which clients or peers cannot connect. Certificates that were
            issued together expire together, and their expiry stops the whole cluster. `consigner doctor` lists each certificate with its
            expiry date. Renew the expiring certificate and replace its file, which the node reloads by itself
            (docs/runbooks/certificates.md#renew-certificates). If the label `what` is `client`, the certificate belongs to a recent caller,
            and the status page names that caller.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignercertificateendssoon
      - alert: ConsignerCertificateEndsNow
        expr: (consigner_tls_certificate_expiry_seconds{what!="crl"} - time()) / 86400 < 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.what }} of listener {{ $labels.door }} on {{ $labels.instance }} expires within two days"
          description: >-
            A certificate or CA of this listener expires within two days, or has expired. After the expiry, clients or peers cannot connect
            to the listener. Renew the certificate now and replace its file. No restart is needed
            (docs/runbooks/certificates.md#renew-certificates). If you have already replaced the file, check whether
            ConsignerCertificateFilesUnusable is firing. If the label `what` is `client`, the certificate belongs to a recent caller, and
            the status page names that caller.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignercertificateendsnow
      - alert: ConsignerRevocationListEndsNow
        # Lists live for a day or a week, so only one that is about to run out is late.
        expr: consigner_tls_certificate_expiry_seconds{what="crl"} - time() < 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A revocation list of listener {{ $labels.door }} on {{ $labels.instance }} expires within an hour or has expired"
          description: >-
            The job that fetches this listener's revocation lists has fallen behind. By default an overdue list stays in use, so newer
            revocations are missed. With `stale-crl: refuse`, the node rejects every certificate from the CA whose list is overdue. Fetch
            the CA's newest list and replace the file, which the node reloads by itself.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerrevocationlistendsnow
      - alert: ConsignerCertificateFilesUnusable
        expr: consigner_tls_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "New TLS files of listener {{ $labels.door }} on {{ $labels.instance }} cannot be used; the old ones remain in use"
          description: >-
            The listener's TLS files have changed, and one of them cannot be used, for example a certificate without its key. The node keeps
            using all the old files, so no renewal or revocation takes effect. A restart of the node would fail. The node's log names the
            file and the reason. Fix the file before any restart, and test the file with `consigner config check`.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignercertificatefilesunusable
      - alert: ConsignerAuditFailing
        expr: consigner_audit_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.instance }} cannot be written, so that node refuses changes"
          description: >-
            The node cannot write its audit log. The node goes on signing without audit records, but answers 503 to changes of keys, policy
            and members. The node's log has the error. Make room in `audit.dir`, or fix the disk or the permissions of `audit.dir`.
            Meanwhile, make changes through another node. Never delete audit files by hand.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerauditfailing
      - alert: ConsignerAuditChainBroken
        # Counted at the start, before the first scrape: increase() would not see it.
        expr: consigner_audit_chain_breaks_total > 0
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.instance }} was altered, shortened or restored"
          description: >-
            At startup, the node found its audit log altered, shortened or restored from a copy, and began a new hash chain. Signing goes
            on, but the old lines might have been tampered with. Copy `audit.dir`, run `consigner audit verify` with the endpoints of other
            nodes, and compare the audit log with the lines that you shipped elsewhere (docs/reference/access.md#audit-log). The alert ends
            with the node's next start.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerauditchainbroken
      - alert: ConsignerAuditLeftOut
        expr: increase(consigner_audit_left_out_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Lines were dropped from the audit log of {{ $labels.instance }}"
          description: >-
            The audit log's queue was full or its disk failed, so some events were counted but not written. Signing goes on. `consigner
            audit verify` shows where lines were left out. Look for write errors in the node's log, and check whether the disk of
            `audit.dir` is slow. If you have set `audit.attestation-sample`, a larger value writes fewer lines.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerauditleftout
