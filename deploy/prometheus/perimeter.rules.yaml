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
          summary: "{{ $labels.what }} of listener {{ $labels.door }} on {{ $labels.instance }} ends in {{ $value | humanize }} days"
          description: >-
            A certificate or CA of this listener ends within 14 days. After that, clients or peers cannot connect; certificates
            that were issued together end together, and stop the cluster. `consigner doctor` names each with its end. Renew it and
            replace the file, which the node reloads by itself (docs/concepts/access.md#replace-certificates). `client` is the certificate
            of a recent caller, which the status page names.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignercertificateendssoon
      - alert: ConsignerCertificateEndsNow
        expr: (consigner_tls_certificate_expiry_seconds{what!="crl"} - time()) / 86400 < 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.what }} of listener {{ $labels.door }} on {{ $labels.instance }} ends within two days"
          description: >-
            A certificate or CA of this listener ends within two days, or has ended. From then on no client or peer can connect to
            it. Renew it now and replace the file; no restart is needed (docs/concepts/access.md#replace-certificates). If you have done
            so, look for ConsignerCertificateFilesUnusable. `client` is a caller's certificate, which the status page names.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignercertificateendsnow
      - alert: ConsignerRevocationListEndsNow
        # Lists live for a day or a week, so only one that is about to run out is late.
        expr: consigner_tls_certificate_expiry_seconds{what="crl"} - time() < 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A revocation list of listener {{ $labels.door }} on {{ $labels.instance }} ends within an hour or has ended"
          description: >-
            The job that fetches this listener's revocation lists has fallen behind. By default an overdue list stays in use, so
            newer revocations are missed; with `stale-crl: refuse` it shuts out every certificate of its CA. Fetch the CA's newest
            list and replace the file, which the node reloads by itself.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerrevocationlistendsnow
      - alert: ConsignerCertificateFilesUnusable
        expr: consigner_tls_reload_failed == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "New TLS files of listener {{ $labels.door }} on {{ $labels.instance }} cannot be used; the old ones stay"
          description: >-
            The listener's TLS files have changed and one cannot be used, such as a certificate without its key. The node serves
            with all the old ones, so no renewal or revocation takes effect, and it would not start again. Its log names the file
            and the reason. Mend the file before any restart; `consigner config check` tests it.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignercertificatefilesunusable
      - alert: ConsignerAuditFailing
        expr: consigner_audit_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The audit of {{ $labels.instance }} cannot be written; changes are refused there"
          description: >-
            The node cannot write its audit log. Signing goes on unrecorded there, and changes of keys, policy and members through
            this node get 503. Its log has the error. Make room in `audit.dir`, or mend its disk or permissions; until then, make
            changes through another node. Never delete audit files by hand.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerauditfailing
      - alert: ConsignerAuditChainBroken
        # Counted at the start, before the first scrape: increase() would not see it.
        expr: consigner_audit_chain_breaks_total > 0
        labels: {severity: critical}
        annotations:
          summary: "The audit chain of {{ $labels.instance }} did not hold what it should"
          description: >-
            At its start the node found its audit log altered, shortened or restored from a copy, and began a new chain. Signing
            goes on, but the old lines may have been tampered with. Copy `audit.dir`, run `consigner audit verify` with the
            endpoints of other nodes, and compare with the lines that you shipped elsewhere (docs/concepts/access.md#audit-log). The alert
            ends with the node's next start.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerauditchainbroken
      - alert: ConsignerAuditLeftOut
        expr: increase(consigner_audit_left_out_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Lines were left out of the audit of {{ $labels.instance }}"
          description: >-
            The audit log's queue was full or its disk failed, so some events are only counted. Signing goes on. `consigner audit
            verify` notes where lines were left out. Look for write errors in the node's log and for a slow disk under
            `audit.dir`; a larger `audit.attestation-sample` writes fewer lines.
          runbook_url: https://github.com/consigner/consigner/blob/main/docs/reference/alerts.md#consignerauditleftout
