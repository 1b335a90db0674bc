{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- $asAdmin := not (empty (include "consigner.backsUpAsAdmin" .)) }}
{{- /* The pods' own names, because a Service routes to no pod that is not ready, and a paused cluster needs backups too. */}}
{{- $endpoints := list }}
{{- range until (int .Values.replicas) }}
{{- $host := (include "consigner.member" (list $ .) | fromYaml).host }}
{{- $endpoints = append $endpoints (print "https://" $host ":" (include "consigner.adminPort" $)) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "consigner.metadata" (list . (include "consigner.backupJob" .)) | nindent 2 }}
  annotations:
    consigner/caller: {{ $asAdmin | ternary (first .Values.admins) (include "consigner.backupCaller" .) | quote }}
spec:
  schedule: {{ $backup.schedule | default "17 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 6
      # A Job that hangs would keep all later ones from starting.
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            {{- include "consigner.backupLabels" . | nindent 12 }}
        spec:
          {{- include "consigner.pod" . | nindent 10 }}
          restartPolicy: Never
          {{- with .Values.nodeAffinity }}
          affinity: {nodeAffinity: {{ toJson . }}}
          {{- end }}
          containers:
            - name: backup
              {{- include "consigner.container" . | nindent 14 }}
              args:
                - cluster
                - backup
                - --endpoint={{ join "," $endpoints }}
                - --ca=/etc/consigner/tls/ca.crt
                - --cert=/etc/consigner/tls/tls.crt
                - --key=/etc/consigner/tls/tls.key
                - --passphrase-file=/etc/consigner/backup/passphrase
                - --to=/var/lib/consigner-backup
                - --keep={{ $backup.keep | default 30 | int }}
              # Deriving the key from the passphrase takes 128 MiB.
              resources:
                requests: {cpu: 100m, memory: 256Mi}
                limits: {memory: 1Gi}
              volumeMounts:
                - {name: tls, mountPath: /etc/consigner/tls, readOnly: true}
                - {name: passphrase, mountPath: /etc/consigner/backup, readOnly: true}
                - {name: backups, mountPath: /var/lib/consigner-backup}
          volumes:
            {{- include "consigner.callerVolume" (list . ($asAdmin | ternary "admin" "backup")) | nindent 12 }}
            - name: passphrase
              secret: {secretName: {{ $backup.passphraseSecret | quote }}, defaultMode: 288}
            - name: backups
              persistentVolumeClaim: {claimName: {{ $backup.claim | quote }}}
{{- end }}
