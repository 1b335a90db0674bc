# Prometheus alerting rules for what happens to the validators, whatever the nodes say of themselves. See docs/runbooks/monitoring.md.
groups:
  - name: consigner-validators
    rules:
      - record: consigner:cluster_keys
        expr: |
          max by (job, cluster_id) (
            signing_signers_loaded_count * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info
          )
      - record: consigner:cluster_attestation_rate
        expr: |
          sum by (job, cluster_id) (
            sum without (type, outcome) (rate(consigner_sign_requests_total{type="ATTESTATION",outcome="signed"}[90s]))
            * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info
          )
      - record: consigner:cluster_attestations_per_epoch
        # Counts the validators that are active, which the keys do not. The last value stays while nothing is signed.
        expr: |
          (avg_over_time(consigner:cluster_attestation_rate[30m]) * 384 and consigner:cluster_attestation_rate > 0)
          or last_over_time(consigner:cluster_attestations_per_epoch[1h])
      - alert: ConsignerSigningStopped
        # A validator attests once in an epoch, in a random slot. The fewer there are, the longer a silence may be chance.
        expr: |
          (
            (consigner:cluster_attestation_rate == 0 and consigner:cluster_attestations_per_epoch >= 200)
            or (max_over_time(consigner:cluster_attestation_rate[150s]) == 0 and consigner:cluster_attestations_per_epoch >= 32)
            or (max_over_time(consigner:cluster_attestation_rate[12m]) == 0 and consigner:cluster_attestations_per_epoch > 0)
          )
          and consigner:cluster_keys > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} has stopped signing attestations"
          description: >-
            The cluster was signing attestations and has stopped, which can happen even if all nodes are healthy. The alert's delay depends
            on the number of active validators: 2 minutes for 200 or more, about 4 minutes for 32 to 199, and 14 minutes for fewer. After an
            outage or a restore, the cause might be a floor or a doppelganger hold (docs/concepts/doppelganger.md), and `consigner cluster
            status` says when signing starts again. If the status names no cause, the requests are not arriving. Check the validator
            clients, their beacon nodes, the load balancer and all of their certificates. If every validator has exited or moved away,
            delete the keys to end the alert.
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignersigningstopped
      - alert: ConsignerExitOrDepositSigned
        expr: increase(consigner_sign_requests_total{type=~"VOLUNTARY_EXIT|DEPOSIT",outcome="signed"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has signed a {{ $labels.type }}"
          description: >-
            A signed exit or deposit cannot be taken back, and whoever has a copy can publish it at any time. `consigner audit show` on this
            node names the client and the key. If the exit or deposit was not planned, revoke the client's access at once with `consigner
            policy apply --withdraw NAME`, and check which other clients are allowed to request exits (docs/reference/access.md#policy).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerexitordepositsigned
      - alert: ConsignerKeysDeletedByTool
        expr: increase(consigner_keymanager_deletions_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A tool has deleted keys through {{ $labels.instance }}"
          description: >-
            A tool has deleted validator keys through the key manager API, and the cluster no longer signs with those keys. `consigner audit
            show` on this node names the tool and the keys. If the deletion was not planned, withdraw the tool's role with `consigner policy
            apply --withdraw NAME`, and import the keys again (docs/runbooks/keys.md#keys-that-were-deleted).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerkeysdeletedbytool
      - record: consigner:cluster_last_backup_seconds
        # A node forgets its last backup when it restarts.
        expr: |
          max by (job, cluster_id) (
            consigner_last_backup_seconds * ignoring (cluster_id) group_left (cluster_id) consigner_cluster_info
            or last_over_time(consigner:cluster_last_backup_seconds[1h])
          )
      - alert: ConsignerBackupOld
        expr: consigner:cluster_keys > 0 unless time() - consigner:cluster_last_backup_seconds < 86400
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} has no backup from the last 26 hours"
          description: >-
            The cluster has keys, and has not been backed up for over a day. If most disks were lost now, every key that was added since the
            last backup would have to be imported again from its keystore. Run `consigner cluster backup`, and fix the daily backup job
            (docs/runbooks/restore.md#back-up).
          runbook_url: file:///usr/share/doc/consigner/docs/reference/alerts.md#consignerbackupold
