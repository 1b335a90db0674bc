{{/* NAME in values.yaml and in the manual. */}}
{{- define "consigner.name" -}}
{{- $default := contains "consigner" .Release.Name | ternary .Release.Name (print .Release.Name "-consigner") -}}
{{- .Values.fullnameOverride | default $default -}}
{{- end -}}

{{- define "consigner.releaseLabels" -}}
app.kubernetes.io/name: consigner
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "consigner.nodeLabels" -}}
{{ include "consigner.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "consigner.jobLabels" -}}
{{ include "consigner.releaseLabels" . }}
app.kubernetes.io/component: bootstrap
{{- end -}}

{{- define "consigner.backupLabels" -}}
{{ include "consigner.releaseLabels" . }}
app.kubernetes.io/component: backup
{{- end -}}

{{/* The common name of the backups' certificate. */}}
{{- define "consigner.backupCaller" -}}
daily-backup
{{- end -}}

{{- define "consigner.backupJob" -}}
{{- /* Kubernetes adds 11 characters for each Job, and allows 63. */ -}}
{{ include "consigner.name" . | trunc 45 | trimSuffix "-" }}-backup
{{- end -}}

{{/*
Not empty if the backups use the first administrator's certificate. An upgrade leaves a CronJob with that one, because
the chart cannot change the policy, which would refuse the other.
*/}}
{{- define "consigner.backsUpAsAdmin" -}}
{{- if kindIs "bool" .Values.backup.asAdmin -}}
{{- .Values.backup.asAdmin | ternary "true" "" -}}
{{- else if not (include "consigner.policy" .) -}}
true
{{- else -}}
{{- with lookup "batch/v1" "CronJob" .Release.Namespace (include "consigner.backupJob" .) -}}
{{- if ne (dig "metadata" "annotations" "consigner/caller" "" .) (include "consigner.backupCaller" .) }}true{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* An object's metadata. Takes (list $ NAME) or (list $ NAME LABELS). */}}
{{- define "consigner.metadata" -}}
{{- $ := first . -}}
name: {{ index . 1 | quote }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "consigner.releaseLabels" $ | nindent 2 }}
  app.kubernetes.io/version: {{ $.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  helm.sh/chart: {{ print $.Chart.Name "-" $.Chart.Version | replace "+" "_" }}
  {{- range slice . 2 }}{{ with . }}{{ toYaml . | nindent 2 }}{{ end }}{{ end }}
{{- end -}}

{{- define "consigner.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (include "consigner.name" .) -}}
{{- end -}}

{{/* The domain of the pods' DNS names. */}}
{{- define "consigner.podDomain" -}}
{{ include "consigner.name" . }}-peer.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Pod name, member id, DNS name and the pod's own Service, as YAML. Takes (list $ ORDINAL). */}}
{{- define "consigner.member" -}}
{{- $ := first . -}}
{{- $pod := print (include "consigner.name" $) "-" (last .) -}}
pod: {{ $pod }}
id: "{{ get $.Values.memberIds (toString (last .)) | default (add1 (last .)) | int64 }}"
host: {{ $pod }}.{{ include "consigner.podDomain" $ }}
service: {{ include "consigner.name" $ }}-peer-{{ last . }}
{{- end -}}

{{/* The enabled listeners for clients and operators, each with its port and Service, as YAML. */}}
{{- define "consigner.listeners" -}}
{{- $name := include "consigner.name" . -}}
api: {port: 9000, service: {{ $name }}}
{{- range $listener, $port := dict "admin" 9003 "keymanager" 9004 "token-door" 9005 }}
{{- if (get $.Values.listeners $listener).enabled }}
{{ $listener }}: {port: {{ $port }}, service: {{ $name }}-{{ $listener }}}
{{- end }}
{{- end }}
{{- end -}}

{{- define "consigner.adminListener" -}}
{{- .Values.listeners.admin.enabled | ternary "admin" "api" -}}
{{- end -}}

{{- define "consigner.adminPort" -}}
{{- (get (include "consigner.listeners" . | fromYaml) (include "consigner.adminListener" .)).port -}}
{{- end -}}

{{/* The names that all nodes answer to, as a JSON list. `kubectl port-forward` needs the local ones. */}}
{{- define "consigner.hosts" -}}
{{- $hosts := list -}}
{{- range include "consigner.listeners" . | fromYaml -}}
{{- $short := print .service "." $.Release.Namespace -}}
{{- $hosts = concat $hosts (list .service $short (print $short ".svc") (print $short ".svc." $.Values.clusterDomain)) -}}
{{- end -}}
{{- concat $hosts (list "localhost" "127.0.0.1") .Values.hosts | uniq | toJson -}}
{{- end -}}

{{/* The Secrets with certificates, as YAML. `peers` covers the largest cluster, so that growing changes no pod. */}}
{{- define "consigner.secrets" -}}
{{- $name := include "consigner.name" . -}}
{{- $given := .Values.tls.secrets -}}
api: {{ $given.api | default (print $name "-api") | quote }}
admin: {{ $given.admin | default (print $name "-admin-" (first .Values.admins)) | quote }}
backup: {{ $given.backup | default (print $name "-admin-" (include "consigner.backupCaller" .)) | quote }}
peers:
{{- range until 7 }}
  - {{ if lt . (len $given.peers) }}{{ index $given.peers . | quote }}{{ else }}{{ $name }}-peer-{{ . }}{{ end }}
{{- end }}
{{- end -}}
