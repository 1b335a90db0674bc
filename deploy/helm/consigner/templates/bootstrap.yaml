{{- /*
Forms the cluster, once: on lost volumes a second run would form an empty one. So a Job that has succeeded is never
replaced. It is no hook, because `helm install --wait` runs hooks only once the pods are ready.
*/ -}}

{{- define "consigner.bootstrap" -}}
{{- $policy := include "consigner.policy" . -}}
backoffLimit: 3
template:
  metadata:
    labels:
      {{- include "consigner.jobLabels" . | nindent 6 }}
  spec:
    {{- include "consigner.pod" . | nindent 4 }}
    restartPolicy: Never
    {{- with .Values.nodeAffinity }}
    affinity: {nodeAffinity: {{ toJson . }}}
    {{- end }}
    containers:
      - name: bootstrap
        {{- include "consigner.container" . | nindent 8 }}
        args:
          - cluster
          - init
          - --wait=15m
          - --endpoint=https://{{ (include "consigner.member" (list . 0) | fromYaml).host }}:{{ include "consigner.adminPort" . }}
          - --ca=/etc/consigner/tls/ca.crt
          - --cert=/etc/consigner/tls/tls.crt
          - --key=/etc/consigner/tls/tls.key
          {{- if $policy }}
          - --policy=/etc/consigner/config/policy
          {{- else }}
          - --no-policy
          {{- end }}
          {{- range until (int .Values.replicas) }}
          {{- with include "consigner.member" (list $ .) | fromYaml }}
          - --member={{ .id }},{{ .pod }},{{ .host }}:9001,https://{{ .host }}:9000
          {{- end }}
          {{- end }}
        resources:
          requests: {cpu: 10m, memory: 32Mi}
          limits: {cpu: 500m, memory: 128Mi}
        volumeMounts:
          - {name: tls, mountPath: /etc/consigner/tls, readOnly: true}
          - {name: config, mountPath: /etc/consigner/config, readOnly: true}
    volumes:
      - name: config
        configMap: {name: {{ include "consigner.name" . }}}
      {{- include "consigner.callerVolume" (list . "admin") | nindent 6 }}
{{- end -}}

{{- $name := print (include "consigner.name" .) "-init" -}}
{{- $until := .Values.bootstrap.until -}}
{{- $isOver := and $until (now.After (toDate "2006-01-02T15:04:05Z07:00" $until)) -}}
{{- $isWanted := and .Values.bootstrap.enabled (not $isOver) -}}
{{- $spec := "" -}}
{{- $isNew := and $isWanted .Release.IsInstall -}}

{{- if .Release.IsUpgrade -}}
  {{- range (lookup "batch/v1" "Job" .Release.Namespace "").items -}}
    {{- $recorded := dig "metadata" "annotations" "consigner/spec" "" . -}}
    {{- if and $recorded (eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name) -}}
      {{- if dig "status" "succeeded" 0 . -}}
        {{- /* Kept as it is, or `helm rollback` would create it again. */ -}}
        {{- $name = .metadata.name -}}
        {{- $spec = $recorded -}}
      {{- else -}}
        {{- $isNew = $isWanted -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- if and $isNew (not $spec) -}}
  {{- $imports := list -}}
  {{- range $section, $settings := pick (.Values.config.keys | default dict) "source" "import" -}}
    {{- if $settings }}{{ $imports = append $imports (print "config.keys." $section) }}{{ end -}}
  {{- end -}}
  {{- range .Values.extraEnv -}}
    {{- if regexMatch "^CONSIGNER_KEYS_(SOURCE|IMPORT)_" .name }}{{ $imports = append $imports (print "extraEnv " .name) }}{{ end -}}
  {{- end -}}
  {{- with $imports -}}
    {{- fail (print (first .) " is set at the first start: every install of these values would form another cluster with the same keys and no history. Add it once the cluster is formed and holds the histories; with `helm template` or Argo CD, set bootstrap.enabled to false then") -}}
  {{- end -}}
  {{- include "consigner.checkFirstPolicy" . -}}
  {{- $spec = include "consigner.bootstrap" . | fromYaml | toJson -}}
  {{- /* A Job cannot change, so a corrected one needs another name. */ -}}
  {{- if or $until .Release.IsUpgrade -}}
    {{- $name = print $name "-" (print $spec .Release.Revision | sha256sum | trunc 8) -}}
  {{- end -}}
{{- end -}}

{{- with $spec }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "consigner.metadata" (list $ $name) | nindent 2 }}
  annotations:
    consigner/spec: {{ quote . }}
spec:
  {{- fromJson . | toYaml | nindent 2 }}
{{- end }}
