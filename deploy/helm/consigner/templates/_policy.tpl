{{/* The policy that the Job starts the cluster with; empty if there is none. A policy cannot say "*". */}}
{{- define "consigner.policy" -}}
{{- if and .Values.bootstrap.policy (not (has "*" (concat .Values.clients .Values.admins))) -}}
{{- $roles := .Files.Get "files/policy.yaml" | trim -}}
{{- with without (.Values.bootstrap.feeRecipients | default list) "any" -}}
{{- $roles = replace "REGISTRATION]" (print "REGISTRATION], fee-recipients: " (toJson .)) $roles -}}
{{- end -}}
{{ $roles }}
{{- range $role, $names := dict "validator" .Values.clients "operator" .Values.admins "backup" (list (include "consigner.backupCaller" .)) }}
{{- range $names }}
  - name: {{ regexReplaceAll "[^A-Za-z0-9._@/-]" . "-" | quote }}
    certificate: {common-name: {{ quote . }}}
    roles: [{{ $role }}]
{{- end }}
{{- end }}
{{- end -}}
{{- end -}}

{{/* Not empty on a public network, by its name or, for a networkFile, by its genesis validators root. */}}
{{- define "consigner.isPublic" -}}
{{- $roots := list
  "4b363db94e286120d76eb905340fdd4e54bfe9f06bf33ff6cf5ad27f511bfe95"
  "212f13fc4df078b6cb7db228f1c8307566dcecf900867401a92023d7ba99cb5f"
  "d8ea171f3c94aea21ebc42a1ed61052acf3f9209c00e4efbaaddac09ed9b8078"
  "bb4a1a9e3f7f4e10edcd734e4acc3b5ffd4f830efe0af2748fa458cfee5d2658"
  "9143aa7c615a7f7115e2b6aac319c03529df8242ae705fba9df39b79c59fa8b1"
  "f5dcb5564e829aab27264b9becd5dfaa017085611224cb3036f573368dbb9d47"
  "9d642dac73058fbf39c0ae41ab1e34e4d889043cb199851ded7095bc99eb4c1e"
  "a27edd68cde5c396f499157945d062a010308ce5ed5719a6b1e12ad2a51b97e6" -}}
{{- with get .Values.config "genesis-validators-root" -}}
{{- if has (toString . | lower | trimPrefix "0x") $roots }}true{{ end -}}
{{- else -}}
{{- if ne .Values.network "minimal" }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Refuses to form a cluster with rights that no value has asked for. A release that is formed is not checked. */}}
{{- define "consigner.checkFirstPolicy" -}}
{{- $recipients := .Values.bootstrap.feeRecipients | default list -}}
{{- if and (has "any" $recipients) (gt (len $recipients) 1) -}}
  {{- fail "bootstrap.feeRecipients names addresses and also any: give one or the other" -}}
{{- else if not .Values.bootstrap.policy -}}
  {{- if without $recipients "any" -}}
    {{- fail "bootstrap.feeRecipients needs a policy: remove it, or set bootstrap.policy to true" -}}
  {{- end -}}
{{- else if has "*" (concat .Values.clients .Values.admins) -}}
  {{- fail "clients or admins has \"*\", which a policy cannot say: name the callers, or set bootstrap.policy to false, and every client may sign everything, exits included" -}}
{{- else if and (not $recipients) (include "consigner.isPublic" .) -}}
  {{- fail "bootstrap.feeRecipients is not set: list the addresses that your validator clients use, in quotes, or write [any] to let them direct builders' payments to any address" -}}
{{- end -}}
{{- end -}}
