# A local volume, because fsGroup does not apply to a hostPath.
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-N}
spec:
  storageClassName: local
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/lib/volume-N}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]
