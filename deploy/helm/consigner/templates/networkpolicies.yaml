{{- if .Values.networkPolicy.enabled }}
{{- $name := include "consigner.name" . }}
{{- $nodes := dict "podSelector" (dict "matchLabels" (include "consigner.nodeLabels" . | fromYaml)) }}
{{- $jobs := list (dict "podSelector" (dict "matchLabels" (include "consigner.jobLabels" . | fromYaml))) }}
{{- if (.Values.backup).enabled }}
{{- $jobs = append $jobs (dict "podSelector" (dict "matchLabels" (include "consigner.backupLabels" . | fromYaml))) }}
{{- end }}
{{- $listeners := include "consigner.listeners" . | fromYaml | merge (dict "peer" (dict "port" 9001) "metrics" (dict "port" 9002)) }}
{{- range $listener, $_ := $listeners }}
{{- $from := eq $listener "peer" | ternary (list $nodes) (dig $listener "from" list $.Values.listeners) }}
{{- if eq $listener (include "consigner.adminListener" $) }}{{ $from = concat $from $jobs }}{{ end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "consigner.metadata" (list $ (print $name "-" $listener)) | nindent 2 }}
spec:
  {{- toYaml $nodes | nindent 2 }}
  policyTypes: [Ingress]
  {{- /* A rule without peers would admit everybody. */}}
  {{- if $from }}
  ingress:
    - ports:
        - {port: {{ .port }}, protocol: TCP}
      from: {{- toYaml $from | nindent 8 }}
  {{- end }}
{{- end }}
{{- with .Values.networkPolicy.egress }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "consigner.metadata" (list $ (print $name "-egress")) | nindent 2 }}
spec:
  {{- toYaml $nodes | nindent 2 }}
  policyTypes: [Egress]
  egress:
    - ports:
        - {port: 9001, protocol: TCP}
      to: {{- list $nodes | toYaml | nindent 8 }}
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}
