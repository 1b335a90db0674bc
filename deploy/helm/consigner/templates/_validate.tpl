{{/* Refuses values that fit the schema but make no working cluster. Each message names the value and the cure. */}}
{{- define "consigner.validate" -}}
{{- $problems := list -}}
{{- range list "cluster" "protection" "sealer" "tls" "config" -}}
{{- $problems = concat $problems (include (print "consigner.problems." .) $ | splitList "\n") -}}
{{- end -}}
{{- $lines := list -}}
{{- range $problems }}{{ with trim . }}{{ $lines = append $lines (print "\n- " .) }}{{ end }}{{ end -}}
{{- with $lines }}{{ fail (join "" .) }}{{ end -}}
{{- end -}}

{{- define "consigner.problems.cluster" -}}
{{- $name := include "consigner.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,46}[a-z0-9])?$" $name) }}
  fullnameOverride: {{ $name }} cannot begin the names of Services; set one of at most 48 letters, digits and dashes, a letter first
{{- end }}
{{- if not .Values.clusterId }}
  clusterId is not set: make one with `openssl rand -hex 16` and keep it with your values
{{- end }}
{{- if and .Values.network .Values.networkFile }}
  network is {{ .Values.network }} and networkFile is set too: remove one
{{- else if not (or .Values.network .Values.networkFile) }}
  network is not set: name one, such as mainnet or hoodi, or give networkFile
{{- else if and .Values.networkFile (not (get .Values.config "genesis-validators-root")) }}
  networkFile needs config.genesis-validators-root
{{- end }}
{{- if eq (mod .Values.replicas 2) 0 }}
  replicas is {{ .Values.replicas }}: an even number survives no more failures than one fewer; use 1, 3, 5 or 7
{{- end }}
{{- if and .Values.restore (gt (int .Values.replicas) 1) }}
  restore is set and replicas is {{ .Values.replicas }}: each pod would become a cluster of its own; restore with 1, then remove restore and grow
{{- end }}
{{- if and .Values.restore .Values.bootstrap.enabled }}
  restore is set and so is bootstrap.enabled: a restored cluster is formed already; set that to false for good
{{- end }}
{{- with .Values.bootstrap.until }}{{ if (toDate "2006-01-02T15:04:05Z07:00" .).IsZero }}
  bootstrap.until is {{ . }}, which is no time in the calendar
{{- end }}{{ end }}
{{- if (.Values.backup).enabled }}
{{- if not .Values.backup.passphraseSecret }}
  backup.passphraseSecret is not set: name a Secret with the key passphrase
{{- end }}
{{- if not .Values.backup.claim }}
  backup.claim is not set: name the PersistentVolumeClaim that keeps the backups
{{- end }}
{{- if and (eq .Values.tls.source "secrets") (not .Values.tls.secrets.backup) (not (include "consigner.backsUpAsAdmin" .)) }}
  tls.secrets.backup is not set: name the Secret with the certificate of {{ include "consigner.backupCaller" . }}, which deploy/helm/issue-certificates makes too
{{- end }}
{{- end }}
{{- if has (include "consigner.backupCaller" .) (concat .Values.clients .Values.admins) }}
  clients or admins has {{ include "consigner.backupCaller" . }}, which is the name of the backups' certificate: choose another
{{- end }}
{{- $pods := dict }}
{{- range until (int .Values.replicas) }}
{{- $member := include "consigner.member" (list $ .) | fromYaml }}
{{- with get $pods $member.id }}
  memberIds: {{ . }} and {{ $member.pod }} both have the id {{ $member.id }}; give the new pod one that was never used
{{- end }}
{{- $_ := set $pods $member.id $member.pod }}
{{- end }}
{{- range .Values.clients }}{{ if has . $.Values.admins }}
  clients and admins both name {{ . }}: they have different CAs, so give them different names
{{- end }}{{ end }}
{{- range $label, $_ := pick .Values.podLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
  podLabels: Services and policies select the pods by {{ $label }}; remove it
{{- end }}
{{- if not (or .Values.serviceAccount.create (empty .Values.serviceAccount.annotations)) }}
  serviceAccount.annotations has no effect while serviceAccount.create is false: annotate your own account
{{- end }}
{{- end -}}

{{/*
What extraEnv or else `config` gives a setting, as text. It is "valueFrom" if only the pod can know.
Takes (list $ SECTION NAME).
*/}}
{{- define "consigner.ownSetting" -}}
{{- $values := (first .).Values -}}
{{- $path := rest . | join "." -}}
{{- $section := get $values.config (index . 1) -}}
{{- $found := "" -}}
{{- if kindIs "map" $section }}{{ $found = get $section (last .) }}{{ end -}}
{{- range $values.extraEnv -}}
{{- if eq .name (print "CONSIGNER_" $path | upper | replace "." "_" | replace "-" "_") -}}
{{- $found = empty .valueFrom | ternary .value "valueFrom" -}}
{{- end -}}
{{- end -}}
{{- join "" $found | trim -}}
{{- end -}}

{{/* Upgrades are checked too: with neither choice, an upgraded cluster would take no new key. */}}
{{- define "consigner.problems.protection" -}}
{{- $urls := (.Values.beacon).urls }}
{{- $ownUrls := include "consigner.ownSetting" (list . "beacon" "url") }}
{{- if and $urls $ownUrls }}
  beacon.urls is set, and so is config.beacon.url or CONSIGNER_BEACON_URL in extraEnv: name all beacon nodes in one place
{{- end }}
{{- $switch := include "consigner.ownSetting" (list . "cluster" "doppelganger-protection") }}
{{- if kindIs "bool" .Values.doppelgangerProtection }}
{{- if $switch }}
  doppelgangerProtection is set, and so is config.cluster.doppelganger-protection or its variable in extraEnv: remove one
{{- end }}
{{- $switch = toString .Values.doppelgangerProtection }}
{{- end }}
{{- $hasOptedOut := has (lower $switch) (list "false" "no" "off") }}
{{- if and (include "consigner.isPublic" .) (not (or $urls $ownUrls $hasOptedOut)) }}
  beacon.urls is not set: a public network needs beacon nodes that the pods can reach, so that a key starts only once no other signer was seen with it. List yours, or set doppelgangerProtection to false to go without
{{- end }}
{{- end -}}

{{- define "consigner.problems.sealer" -}}
{{- $kinds := include "consigner.sealers" . | fromJsonArray }}
{{- $use := .Values.sealer.use }}
{{- if not $kinds }}
  sealer: none is set; give sealer.local.secret, sealer.awsKms.keyId or sealer.vaultTransit.address
{{- else if and $use (not (has $use $kinds)) }}
  sealer.use is {{ $use }}, but only {{ join " and " $kinds }} is filled in
{{- else if and (not $use) (gt (len $kinds) 1) }}
  sealer.use is not set: choose among {{ join " and " $kinds }}
{{- end }}
{{- with .Values.sealer.vaultTransit }}
{{- if and .address (not .key) }}
  sealer.vaultTransit.key is not set: name the transit key
{{- end }}
{{- if and .address (not .role) (not (dig "keys" "sealer" "vault-transit" "auth" "" $.Values.config)) }}
  sealer.vaultTransit.role is not set: name the role of Vault's Kubernetes login, or another login in config.keys.sealer.vault-transit.auth
{{- end }}
{{- end }}
{{- end -}}

{{- define "consigner.problems.tls" -}}
{{- $secrets := .Values.tls.secrets }}
{{- if eq .Values.tls.source "secrets" }}
{{- range until (int .Values.replicas) }}{{ if ge . (len $secrets.peers) }}
  tls.secrets.peers: the pod {{ include "consigner.name" $ }}-{{ . }} has no certificate; list one Secret for each of the {{ $.Values.replicas }} replicas
{{- end }}{{ end }}
{{- if not $secrets.api }}
  tls.secrets.api is not set: name the Secret with the certificate that the nodes show to clients
{{- end }}
{{- if not $secrets.admin }}
  tls.secrets.admin is not set: name the Secret with the certificate of {{ first .Values.admins }}
{{- end }}
{{- else }}
{{- /* Only a real cluster lists kinds; `helm template` knows of no cert-manager. */}}
{{- if and (.Capabilities.APIVersions.Has "apps/v1/StatefulSet") (not (.Capabilities.APIVersions.Has "cert-manager.io/v1")) }}
  tls.source is cert-manager, which this cluster lacks: install it, or run `deploy/helm/issue-certificates ca {{ .Release.Name }} values.yaml {{ .Release.Namespace }} >>values.yaml`
{{- end }}
{{- range $key, $value := $secrets }}{{ if $value }}
  tls.secrets.{{ $key }} has no effect while tls.source is cert-manager: set tls.source to secrets
{{- end }}{{ end }}
{{- range $key, $callers := pick .Values "clients" "admins" }}{{ range $callers }}
{{- if not (regexMatch "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$" .) }}
  {{ $key }}: {{ quote . }} cannot be part of a Secret's name; use small letters, digits, dots and dashes
{{- end }}
{{- end }}{{ end }}
{{- $issuers := .Values.tls.certManager.issuers }}
{{- range $role, $issuer := omit $issuers "peer" }}
{{- if and $issuer $issuers.peer (eq $issuer.name $issuers.peer.name) (eq ($issuer.kind | default "Issuer") ($issuers.peer.kind | default "Issuer")) }}
  tls.certManager.issuers.peer and .{{ $role }} are both {{ $issuer.name }}: its certificates could pose as nodes; name another for peer, or none
{{- end }}
{{- end }}
{{- with .Values.tls.certManager }}{{ if ge (int (trimSuffix "h" .renewBefore)) (int (trimSuffix "h" .duration)) }}
  tls.certManager.renewBefore is {{ .renewBefore }}: it must be shorter than the duration, {{ .duration }}
{{- end }}{{ end }}
{{- end }}
{{- end -}}

{{/* A node refuses an unknown setting, so one typo would keep every pod from restarting. */}}
{{- define "consigner.unknownSettings" -}}
{{- $reference := .reference }}
{{- $prefix := .prefix }}
{{- range $name, $value := .section }}
{{- $path := print $prefix $name }}
{{- if contains (print "\n| `" $path "` |") $reference }}
{{- else if and (kindIs "map" $value) (contains (print "\n| `" $path ".") $reference) }}
{{- include "consigner.unknownSettings" (dict "reference" $reference "prefix" (print $path ".") "section" $value) }}
{{- else }}
  config.{{ $path }} is no setting: see docs/reference/settings.md
{{- end }}
{{- end }}
{{- end -}}

{{/* Settings that other objects depend on, each with the value that sets it. */}}
{{- define "consigner.problems.config" -}}
{{- include "consigner.unknownSettings" (dict "reference" (.Files.Get "files/settings.md") "prefix" "" "section" .Values.config) }}
{{- $keys := .Values.config.keys }}
{{- if or (and (kindIs "map" $keys) (hasKey $keys "threshold")) (contains "CONSIGNER_KEYS_THRESHOLD_" (toJson .Values.extraEnv)) }}
  keys.threshold needs separate hosts, but pods share one control plane: remove it, or use `consigner init --threshold`
{{- end }}
{{- $owned := dict
  "node.id" "memberIds" "node.name" "fullnameOverride" "node.data-dir" "persistence" "cluster.id" "clusterId"
  "network" "network" "api.clients" "clients" "api.admins" "admins" "api.advertise-url" "clusterDomain"
  "peer.listen" "listenAddress" "peer.advertise" "clusterDomain"
  "metrics.listen" "listenAddress" "metrics.enabled" "listeners.metrics" "api.listen" "listenAddress" }}
{{- $api := .Values.config.api }}
{{- if and (kindIs "map" $api) (eq (toJson $api.clients) `["@policy"]`) }}{{ $_ := unset $owned "api.clients" }}{{ end }}
{{- range list "admin" "keymanager" "token-door" }}
{{- $_ := set $owned (print . ".listen") (print "listeners." . ".enabled") }}
{{- end }}
{{- range list "api" "admin" "keymanager" "token-door" }}
{{- $_ := set $owned (print . ".host-allowlist") "hosts" }}
{{- end }}
{{- range $setting, $value := $owned }}
{{- $path := splitList "." $setting }}
{{- $section := eq (len $path) 1 | ternary $.Values.config (get $.Values.config (first $path)) }}
{{- if and (kindIs "map" $section) (hasKey $section (last $path)) }}
  config.{{ $setting }} is set by the chart: remove it, and see the value {{ $value }}
{{- end }}
{{- end }}
{{- end -}}
