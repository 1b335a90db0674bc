{{/* The policy that the Job starts the cluster with; empty if there is none. A policy cannot say "*". */}}
{{- define "consigner.policy" -}}
{{- if and .Values.bootstrap.policy (not (has "*" (concat .Values.clients .Values.admins))) -}}
{{ .Files.Get "files/policy.yaml" | trim }}
{{- range $role, $names := dict "validator" .Values.clients "operator" .Values.admins "backup" (list (include "consigner.backupCaller" .)) }}
{{- range $names }}
  - name: {{ regexReplaceAll "[^A-Za-z0-9._@/-]" . "-" | quote }}
    certificate: {common-name: {{ quote . }}}
    roles: [{{ $role }}]
{{- end }}
{{- end }}
{{- end -}}
{{- end -}}
