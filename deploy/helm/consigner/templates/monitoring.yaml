{{- $name := include "consigner.name" . }}
{{- $unlinked := "the chart's files/ links to deploy/prometheus and deploy/grafana; use a packaged chart, or a whole checkout with symbolic links" }}

{{- with .Values.monitoring.serviceMonitor }}{{ if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "consigner.metadata" (list $ $name .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "consigner.releaseLabels" $ | nindent 6 }}
      app.kubernetes.io/component: peer
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        # The rules know a node that never answered only by this job name.
        - {action: replace, targetLabel: job, replacement: consigner}
        # A pod's address changes at every restart, and the rules would take the old one for a node that is down.
        # The dashboard joins on this label, and a pod's name is unique only within its namespace.
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_name]
          separator: /
{{- end }}{{ end }}

{{- with .Values.monitoring.rules }}{{ if .enabled }}
{{- $groups := list }}
{{- range $path, $_ := $.Files.Glob "files/prometheus/*.rules.yaml" }}
{{- $groups = concat $groups ($.Files.Get $path | fromYaml).groups }}
{{- end }}
{{- if not $groups }}{{ fail (print "monitoring.rules.enabled finds no rules: " $unlinked) }}{{ end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "consigner.metadata" (list $ $name .labels) | nindent 2 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}{{ end }}

{{- with .Values.monitoring.dashboard }}{{ if .enabled }}
{{- $dashboard := $.Files.Get "files/consigner.json" }}
{{- if not (hasPrefix "{" $dashboard) }}{{ fail (print "monitoring.dashboard.enabled finds no dashboard: " $unlinked) }}{{ end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "consigner.metadata" (list $ (print $name "-dashboard") .labels) | nindent 2 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  consigner.json: |
    {{- $dashboard | trim | nindent 4 }}
{{- end }}{{ end }}
