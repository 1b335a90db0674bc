# Prometheus alerting rules for the sidecars. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-sidecar
    rules:
      - alert: ConsignerSidecarFailsDuties
        expr: increase(consigner_connect_duties_failed_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The sidecar {{ $labels.instance }} could not get duties of its validator client signed"
          description: >-
            In the last five minutes, the sidecar got neither a signature nor a refusal from the cluster for some duties. The nodes might
            never have seen those requests. `journalctl -u consigner-connect` on the client's machine says what each node answered. If
            `consigner cluster status` finds nothing wrong, look at the network between that machine and the nodes, and at the sidecar's
            certificate.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersidecarfailsduties
      - alert: ConsignerSidecarDown
        # In a job of another name, a sidecar is known by the metrics that it has had.
        expr: |
          up{job="consigner-connect"} == 0
          or up == 0 and on (job, instance) last_over_time(consigner_connect_duties_failed_total[1h])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The sidecar {{ $labels.instance }} does not answer"
          description: >-
            If the sidecar is down, its validator client signs nothing, and the nodes cannot report the missed duties, because the nodes get
            no requests. Run `systemctl status consigner-connect` on the client's machine. If the sidecar is running, check that Prometheus
            can reach the sidecar's metrics port.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersidecardown
      - alert: ConsignerSidecarLostNode
        expr: consigner_connect_nodes_down > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The sidecar {{ $labels.instance }} cannot reach at least one node"
          description: >-
            For ten minutes, this sidecar has been unable to reach at least one node. The sidecar's validator client depends on the
            remaining nodes, so restarting one of those nodes can cost duties even if the cluster is healthy. `journalctl -u
            consigner-connect` on the client's machine names the unreachable node and the reason. If `consigner cluster status` shows that
            node as ready, let the sidecar through the firewalls between the client's machine and that node. If the node was replaced, run
            `consigner apply`.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersidecarlostnode
