apiVersion: v1
kind: Service
metadata:
  {{- include "consigner.metadata" (list . (print (include "consigner.name" .) "-peer") (dict "app.kubernetes.io/component" "peer")) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes become ready only by finding each other, and Prometheus must see those that are not.
  publishNotReadyAddresses: true
  selector:
    {{- include "consigner.nodeLabels" . | nindent 4 }}
  ports:
    - {name: peer, port: 9001, targetPort: peer, appProtocol: tls}
    - {name: metrics, port: 9002, targetPort: metrics, appProtocol: http}
{{- /*
A new pod has a new address, and DNS keeps the old one for up to 30 s. A Service's address stays, so the nodes try that first.
Members and certificates keep the pods' names: host-aliases in the ConfigMap leads from those to these Services.
*/}}
{{- range until (int .Values.replicas) }}
{{- $member := include "consigner.member" (list $ .) | fromYaml }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "consigner.metadata" (list $ $member.service) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "consigner.nodeLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $member.pod }}
  ports:
    - {name: peer, port: 9001, targetPort: peer, appProtocol: tls}
{{- end }}
{{- range $listener, $_ := include "consigner.listeners" . | fromYaml }}
{{- $service := (get $.Values.listeners $listener).service }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "consigner.metadata" (list $ .service) | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- omit $service "annotations" | toYaml | nindent 2 }}
  selector:
    {{- include "consigner.nodeLabels" $ | nindent 4 }}
  ports:
    - {name: {{ $listener }}, port: {{ .port }}, targetPort: {{ $listener }}, appProtocol: tls}
{{- end }}
