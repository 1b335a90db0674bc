{{/* What the nodes' pods and the Job's have in common. */}}
{{- define "consigner.pod" -}}
automountServiceAccountToken: false
# Kubernetes would set CONSIGNER_* variables for the Services, which the program reads as settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  # Otherwise every start opens the node's private files to the group.
  fsGroupChangePolicy: OnRootMismatch
  {{- range $key, $value := .Values.podSecurityContext }}
  {{- if not (kindIs "invalid" $value) }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "consigner.container" -}}
{{- $image := .Values.image -}}
{{- $version := empty $image.digest | ternary (print ":" ($image.tag | default .Chart.AppVersion)) (print "@" $image.digest) -}}
image: {{ print $image.repository $version | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The volume with which a Job calls the nodes. Takes (list $ "admin") or (list $ "backup"). */}}
{{- define "consigner.callerVolume" -}}
{{- $secrets := include "consigner.secrets" (first .) | fromYaml -}}
- name: tls
  projected:
    defaultMode: 288
    sources:
      - secret:
          name: {{ $secrets.api | quote }}
          items:
            - {key: ca.crt, path: ca.crt}
      - secret:
          name: {{ get $secrets (last .) | quote }}
          items:
            - {key: tls.crt, path: tls.crt}
            - {key: tls.key, path: tls.key}
{{- end -}}

{{- define "consigner.hasVaultFiles" -}}
{{- with .Values.sealer.vaultTransit }}{{ if and .address (or .role .caSecret) }}true{{ end }}{{ end -}}
{{- end -}}

{{/* A container with a node's settings and files. */}}
{{- define "consigner.nodeContainer" -}}
{{ include "consigner.container" . }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: POD_IP
    valueFrom: {fieldRef: {fieldPath: status.podIP}}
  - name: CONSIGNER_CONFIG
    value: /etc/consigner/config/$(POD_NAME).yaml
  - name: HOSTALIASES
    value: /etc/consigner/config/host-aliases
  # Prometheus asks a pod by its address.
  - name: CONSIGNER_METRICS_HOST_ALLOWLIST
    {{- $hosts := list "localhost" "127.0.0.1" "$(POD_IP)" (print "$(POD_NAME)." (include "consigner.podDomain" .)) }}
    {{- $more := dig "metrics" "host-allowlist" list .Values.config | join "," }}
    value: {{ has $more (list "*" "all") | ternary $more (append $hosts $more | compact | join ",") | quote }}
  {{- $allowed := include "consigner.allowlist" (list . "metrics") }}
  {{- if and $allowed (not (hasKey (.Values.config.metrics | default dict) "ip-allowlist")) }}
  # The probes come from the host, whose address may be public.
  - name: HOST_IP
    valueFrom: {fieldRef: {fieldPath: status.hostIP}}
  - name: CONSIGNER_METRICS_IP_ALLOWLIST
    value: {{ append (fromJsonArray $allowed) "$(HOST_IP)" | join "," | quote }}
  {{- end }}
  {{- /* Not in the file: a pod of 0.5.0 that restarts during an upgrade would refuse them there. */}}
  {{- with (.Values.beacon).urls }}
  - name: CONSIGNER_BEACON_URL
    value: {{ join "," . | quote }}
  {{- end }}
  {{- if kindIs "bool" .Values.doppelgangerProtection }}
  - name: CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION
    value: {{ quote .Values.doppelgangerProtection }}
  {{- end }}
  {{- with .Values.extraEnv }}{{ toYaml . | nindent 2 }}{{ end }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
volumeMounts:
  - {name: data, mountPath: /var/lib/consigner}
  - {name: config, mountPath: /etc/consigner/config, readOnly: true}
  - {name: tls, mountPath: /etc/consigner/tls, readOnly: true}
  - {name: join, mountPath: /etc/consigner/join, readOnly: true}
  {{- if .Values.sealer.local.secret }}
  - {name: sealer, mountPath: /etc/consigner/sealer, readOnly: true}
  {{- end }}
  {{- if include "consigner.hasVaultFiles" . }}
  - {name: vault, mountPath: /etc/consigner/vault, readOnly: true}
  {{- end }}
  {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end -}}
