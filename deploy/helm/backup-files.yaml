# A pod that shows the backups' volume to `kubectl cp`, which needs a tar that Consigner's image lacks.
# Delete it after use: it may keep the CronJob's pod from attaching the volume.
apiVersion: v1
kind: Pod
metadata:
  name: backup-files
spec:
  automountServiceAccountToken: false
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  # The user of the chart's podSecurityContext, who owns the files.
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: files
      image: busybox:stable
      command: [busybox, sleep, "3600"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backups, mountPath: /backups}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: consigner-backups}
