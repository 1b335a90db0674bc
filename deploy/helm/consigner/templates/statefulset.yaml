{{- include "consigner.validate" . -}}
{{- $name := include "consigner.name" . -}}
{{- $secrets := include "consigner.secrets" . | fromYaml -}}
{{- $vault := .Values.sealer.vaultTransit -}}
{{- /* The settings of no pod in particular: a change of replicas or memberIds restarts none. */ -}}
{{- $shared := include "consigner.config" (list . (dict "pod" "any" "id" "1" "host" (include "consigner.podDomain" .))) -}}
{{- $checksum := dict "checksum/config" (print $shared .Values.networkFile | sha256sum) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "consigner.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peer
  # No pod is ready before a quorum runs.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.updateStrategy }}}
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "consigner.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "consigner.nodeLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        {{- merge $checksum .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "consigner.pod" . | nindent 6 }}
      serviceAccountName: {{ include "consigner.serviceAccount" . | quote }}
      # A node ends within 10 s of SIGTERM, its drain delay included.
      terminationGracePeriodSeconds: 30
      {{- $selector := dict "matchLabels" (include "consigner.nodeLabels" . | fromYaml) }}
      {{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
      {{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $selector }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{ toJson . }}
        {{- end }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $zone | nindent 16 }}
          {{- if eq .Values.spread.hosts "preferred" }}
            - weight: 100
              podAffinityTerm: {{- toYaml $host | nindent 16 }}
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $host | toYaml | nindent 12 }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          {{- toYaml $zone | nindent 10 }}
      {{- with .Values.restore }}
      initContainers:
        - name: restore
          {{- include "consigner.nodeContainer" $ | nindent 10 }}
          args: {{ concat (list "cluster" "restore" "--config=$(CONSIGNER_CONFIG)") . | toJson }}
      {{- end }}
      containers:
        - name: consigner
          {{- include "consigner.nodeContainer" . | nindent 10 }}
          args: [run]
          ports:
            {{- range $listener, $_ := include "consigner.listeners" . | fromYaml }}
            - {name: {{ $listener }}, containerPort: {{ .port }}}
            {{- end }}
            - {name: peer, containerPort: 9001}
            - {name: metrics, containerPort: 9002}
          # A node listens once it has read its data, and a restart would only begin that again: it gets a day.
          startupProbe:
            httpGet: {path: /upcheck, port: metrics}
            periodSeconds: 2
            failureThreshold: 43200
          # Not /ready: a restart brings no quorum back, and closes keys that a failing sealer cannot open again.
          livenessProbe:
            httpGet: {path: /upcheck, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Two failures, so that an election takes no pod out of the Services.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
      # Mode 288 is 0440.
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        # All pods have the same volumes, and a subPath would miss renewals: so each sees the other nodes' keys.
        - name: tls
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: {{ $secrets.api | quote }}
                  items:
                    - {key: tls.crt, path: api.crt}
                    - {key: tls.key, path: api.key}
                    - {key: ca.crt, path: client-ca.crt}
              - secret:
                  name: {{ $secrets.admin | quote }}
                  items:
                    - {key: ca.crt, path: admin-ca.crt}
              {{- range $ordinal, $secret := $secrets.peers }}
              - secret:
                  name: {{ $secret | quote }}
                  optional: {{ gt $ordinal 0 }}
                  items:
                    {{- range list "tls.crt" "tls.key" "ca.crt" }}
                    - {key: {{ . }}, path: {{ $name }}-{{ $ordinal }}/{{ . }}}
                    {{- end }}
              {{- end }}
        - name: join
          secret: {secretName: {{ $name }}-join, optional: true, defaultMode: 288}
        {{- with .Values.sealer.local.secret }}
        - name: sealer
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- if include "consigner.hasVaultFiles" . }}
        - name: vault
          projected:
            defaultMode: 288
            sources:
              {{- if $vault.role }}
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 3600
                  {{- with $vault.audience }}
                  audience: {{ quote . }}
                  {{- end }}
              {{- end }}
              {{- with $vault.caSecret }}
              - secret:
                  name: {{ quote . }}
                  items:
                    - {key: ca.crt, path: ca.crt}
              {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size | quote }}}
