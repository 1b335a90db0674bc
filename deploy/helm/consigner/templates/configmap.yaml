apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "consigner.metadata" (list . (include "consigner.name" .)) | nindent 2 }}
data:
  {{- range until (int .Values.replicas) }}
  {{- $member := include "consigner.member" (list $ .) | fromYaml }}
  {{ $member.pod }}.yaml: |
    {{- include "consigner.config" (list $ $member) | nindent 4 }}
  {{- end }}
  host-aliases: |
    {{- range until (int .Values.replicas) }}
    {{- $member := include "consigner.member" (list $ .) | fromYaml }}
    {{ $member.host }} {{ $member.service }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}.
    {{- end }}
  {{- with .Values.networkFile }}
  network: {{ toJson . }}
  {{- end }}
  {{- with include "consigner.policy" . }}
  policy: {{ toJson . }}
  {{- end }}
