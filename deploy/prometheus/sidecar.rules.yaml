# Prometheus alerting rules for the sidecars. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-sidecar
    rules:
      - alert: ConsignerSidecarFailsDuties
        expr: increase(consigner_connect_duties_failed_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The sidecar {{ $labels.instance }} has failed duties of its validator client"
          description: >-
            Within five minutes, duties got neither a signature nor the cluster's verdict. The nodes may never have seen them.
            `journalctl -u consigner-connect` on the client's machine says what each node answered. If `consigner cluster status` finds
            nothing wrong, look at the network between that machine and the nodes, and at the sidecar's certificate.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersidecarfailsduties
