{{/* The kinds of sealer that the values fill in, as a JSON list. */}}
{{- define "consigner.sealers" -}}
{{- $kinds := list -}}
{{- with .Values.sealer -}}
{{- if .local.secret }}{{ $kinds = append $kinds "local" }}{{ end -}}
{{- if .awsKms.keyId }}{{ $kinds = append $kinds "aws-kms" }}{{ end -}}
{{- if .vaultTransit.address }}{{ $kinds = append $kinds "vault-transit" }}{{ end -}}
{{- end -}}
{{- toJson $kinds -}}
{{- end -}}

{{/*
The first node's file in the running release. It is empty at an install, and with `helm template`, which sees no cluster.
A default that a later chart has added applies only if this is empty or has it too, so that an upgrade turns nothing on.
*/}}
{{- define "consigner.installed" -}}
{{- $name := include "consigner.name" . -}}
{{- if not (hasKey . "installed") -}}
{{- $_ := set . "installed" (lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" (print $name "-0.yaml") "") -}}
{{- end -}}
{{- .installed -}}
{{- end -}}

{{/*
A listener's default ip-allowlist as a JSON list, or nothing: all networks that are not public, and those that its
NetworkPolicy admits. The chart cannot know who calls from outside or over IPv6. Takes (list $ LISTENER).
*/}}
{{- define "consigner.allowlist" -}}
{{- $ := first . -}}
{{- $listener := get $.Values.listeners (last .) | default dict -}}
{{- $installed := get (include "consigner.installed" $ | fromYaml) (last .) -}}
{{- $isInternal := and (eq (dig "service" "type" "ClusterIP" $listener) "ClusterIP") (eq $.Values.listenAddress "0.0.0.0") -}}
{{- if and $isInternal (or (not $installed) (hasKey $installed "ip-allowlist")) -}}
{{- $networks := list "127.0.0.0/8" "10.0.0.0/8" "172.16.0.0/12" "192.168.0.0/16" "100.64.0.0/10" -}}
{{- /* Providers also take pods' and probes' addresses from these. */ -}}
{{- $networks = concat $networks (list "169.254.0.0/16" "198.18.0.0/15" "240.0.0.0/4") -}}
{{- range $listener.from }}{{ with (.ipBlock).cidr }}{{ $networks = append $networks . }}{{ end }}{{ end -}}
{{- uniq $networks | toJson -}}
{{- end -}}
{{- end -}}

{{/* The chart's settings for one node. Takes (list $ MEMBER). */}}
{{- define "consigner.settings" -}}
{{- $ := first . -}}
{{- $member := last . -}}
{{- $values := $.Values -}}
{{- $installed := include "consigner.installed" $ | fromYaml -}}
{{- $hasKeyholder := or (not $installed) (eq (toString (($installed.keys).keyholder).address) "child") -}}
{{- if kindIs "bool" $values.keyholder }}{{ $hasKeyholder = $values.keyholder }}{{ end -}}
node:
  id: {{ $member.id }}
  name: {{ $member.pod }}
  # Below the volume's root, which belongs to Kubernetes.
  data-dir: /var/lib/consigner/data
cluster:
  id: {{ $values.clusterId | quote }}
  join-token-file: /etc/consigner/join/{{ $member.pod }}
network: {{ $values.network | default "/etc/consigner/config/network" }}
{{- range $listener, $_ := include "consigner.listeners" $ | fromYaml }}
{{ $listener }}:
  listen: "{{ $values.listenAddress }}:{{ .port }}"
  host-allowlist: {{ append (include "consigner.hosts" $ | fromJsonArray) $member.host | toJson }}
  {{- with include "consigner.allowlist" (list $ $listener) }}
  ip-allowlist: {{ . }}
  {{- end }}
  {{- if eq $listener "keymanager" }}
  enabled: true
  {{- else if eq $listener "api" }}
  advertise-url: https://{{ $member.host }}:9000
  # Clients outside of Kubernetes cannot follow a redirect to a pod.
  follower-requests: forward
  # Services learn at once that a pod stops; this is the time for every host's proxy to follow.
  drain-delay: 4s
  clients: {{ toJson $values.clients }}
  admins: {{ toJson $values.admins }}
  tls:
    cert: /etc/consigner/tls/api.crt
    key: /etc/consigner/tls/api.key
    client-ca: /etc/consigner/tls/client-ca.crt
    admin-ca: /etc/consigner/tls/admin-ca.crt
  {{- end }}
{{- end }}
peer:
  listen: "{{ $values.listenAddress }}:9001"
  advertise: {{ $member.host }}:9001
  {{- with include "consigner.allowlist" (list $ "peer") }}
  ip-allowlist: {{ . }}
  {{- end }}
  tls:
    cert: /etc/consigner/tls/{{ $member.pod }}/tls.crt
    key: /etc/consigner/tls/{{ $member.pod }}/tls.key
    ca: /etc/consigner/tls/{{ $member.pod }}/ca.crt
metrics:
  listen: "{{ $values.listenAddress }}:9002"
  {{- with include "consigner.allowlist" (list $ "metrics") }}
  ip-allowlist: {{ . }}
  {{- end }}
{{- if and (not ($values.config.limits).identity) (or (not $installed) ($installed.limits).identity) }}
limits:
  # As `consigner init` sets it, to stop a client that runs wild.
  identity: {per-second: 5000, burst: 50000}
{{- end }}
keys:
  {{- if $hasKeyholder }}
  keyholder:
    address: child
  {{- end }}
  sealer:
    use: {{ $values.sealer.use | default (include "consigner.sealers" $ | fromJsonArray | first) }}
    {{- with $values.sealer.local }}{{ if .secret }}
    local:
      key-file: /etc/consigner/sealer/{{ .key }}
    {{- end }}{{ end }}
    {{- with $values.sealer.awsKms }}{{ if .keyId }}
    aws-kms:
      key-id: {{ .keyId | quote }}
      {{- with .region }}
      region: {{ quote . }}
      {{- end }}
    {{- end }}{{ end }}
    {{- with $values.sealer.vaultTransit }}{{ if .address }}
    vault-transit:
      address: {{ .address | quote }}
      key: {{ .key | quote }}
      {{- if .role }}
      auth: kubernetes
      role: {{ .role | quote }}
      jwt-file: /etc/consigner/vault/token
      {{- end }}
      {{- if .caSecret }}
      ca: /etc/consigner/vault/ca.crt
      {{- end }}
    {{- end }}{{ end }}
{{- end -}}

{{/* One node's configuration file. Takes (list $ MEMBER). */}}
{{- define "consigner.config" -}}
{{- mergeOverwrite (include "consigner.settings" . | fromYaml) (deepCopy (first .).Values.config) | toYaml -}}
{{- end -}}
