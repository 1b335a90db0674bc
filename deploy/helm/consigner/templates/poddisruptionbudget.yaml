apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "consigner.metadata" (list . (include "consigner.name" .)) | nindent 2 }}
spec:
  # The quorum.
  minAvailable: {{ div .Values.replicas 2 | add1 }}
  selector:
    matchLabels:
      {{- include "consigner.nodeLabels" . | nindent 6 }}
