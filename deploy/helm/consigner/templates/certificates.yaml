{{- /* A Certificate and its Secret share their name. Takes (list $ NAME SPEC). */ -}}
{{- define "consigner.certificate" }}
{{- $values := (first .).Values.tls.certManager }}
{{- $key := dict "algorithm" "ECDSA" "size" 256 "encoding" "PKCS8" "rotationPolicy" "Always" }}
{{- $defaults := dict "secretName" (index . 1) "duration" $values.duration "renewBefore" $values.renewBefore "privateKey" $key }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "consigner.metadata" (initial .) | nindent 2 }}
spec:
  {{- mergeOverwrite $defaults (last .) | toYaml | nindent 2 }}
{{- end }}

{{- /* Takes (list $ NAME SPEC). */ -}}
{{- define "consigner.issuer" }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "consigner.metadata" (initial .) | nindent 2 }}
spec:
  {{- last . | toYaml | nindent 2 }}
{{- end }}

{{- if eq .Values.tls.source "cert-manager" }}
{{- $name := include "consigner.name" . }}
{{- $secrets := include "consigner.secrets" . | fromYaml }}
{{- $issuers := deepCopy .Values.tls.certManager.issuers }}
{{- $root := dict "kind" "Issuer" "name" (print $name "-self-signed") }}

{{- if not (and $issuers.peer $issuers.client $issuers.admin) }}
{{- include "consigner.issuer" (list . $root.name (dict "selfSigned" dict)) }}
{{- end }}

{{- range $role := list "peer" "client" "admin" }}
{{- if not (get $issuers $role) }}
{{- $ca := print $name "-ca-" $role }}
{{- /* A renewed CA keeps its key, so that what it has issued stays valid. */}}
{{- include "consigner.certificate" (list $ $ca (dict
  "isCA" true "commonName" $ca "issuerRef" $root "usages" (list "cert sign" "crl sign")
  "duration" "87600h" "renewBefore" "8760h" "privateKey" (dict "rotationPolicy" "Never"))) }}
{{- include "consigner.issuer" (list $ $ca (dict "ca" (dict "secretName" $ca))) }}
{{- $_ := set $issuers $role (dict "kind" "Issuer" "name" $ca) }}
{{- end }}
{{- end }}

{{- range until (int .Values.replicas) }}
{{- $member := include "consigner.member" (list $ .) | fromYaml }}
{{- include "consigner.certificate" (list $ (index $secrets.peers .) (dict
  "commonName" $member.pod "dnsNames" (list $member.host) "issuerRef" $issuers.peer
  "usages" (list "digital signature" "server auth" "client auth"))) }}
{{- end }}

{{- $names := list (print "*." (include "consigner.podDomain" .)) }}
{{- $addresses := list }}
{{- range include "consigner.hosts" . | fromJsonArray }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- include "consigner.certificate" (list . $secrets.api (dict
  "commonName" $name "dnsNames" $names "ipAddresses" $addresses "issuerRef" $issuers.client
  "usages" (list "digital signature" "server auth"))) }}

{{- range $role, $callers := dict "client" .Values.clients "admin" (append .Values.admins (include "consigner.backupCaller" .)) }}
{{- range $callers }}
{{- $spec := dict "commonName" . "issuerRef" (get $issuers $role) "usages" (list "digital signature" "client auth") }}
{{- with eq $role "client" | ternary $.Values.tls.certManager.pkcs12PasswordSecret "" }}
{{- $password := dict "name" . "key" "password" }}
{{- $_ := set $spec "keystores" (dict "pkcs12" (dict "create" true "profile" "Modern2023" "passwordSecretRef" $password)) }}
{{- end }}
{{- include "consigner.certificate" (list $ (print $name "-" $role "-" .) $spec) }}
{{- end }}
{{- end }}
{{- end }}
