# The reference of values; docs/getting-started/kubernetes.md is the manual. Required: clusterId, network, a sealer
# and, on a public network, bootstrap.feeRecipients and beacon.urls.

# Names this cluster for its whole life: `openssl rand -hex 16`, in quotes.
clusterId: ""

# mainnet, hoodi, sepolia, holesky, plataberget, gnosis, chiado, lukso or minimal.
network: ""
# Instead of a name: the text of the network's config.yaml (--set-file). It needs genesis-validators-root under `config`.
networkFile: ""

# After an import, a restore or an outage, a key starts only once a beacon node has watched an epoch without seeing it
# (docs/concepts/doppelganger.md). On a public network, an install or an upgrade needs beacon.urls or the opt-out below.
beacon:
  # All your beacon nodes, such as [http://beacon.ethereum.svc:5052]. If a URL holds a token, leave this empty, and set
  # CONSIGNER_BEACON_URL (comma-separated) from a Secret in extraEnv.
  urls: []
# false starts keys without looking for another signer. With null, it is on with beacon nodes and on a public network.
doppelgangerProtection: null

# 1, 3, 5 or 7. After the first start this only starts and stops pods; `consigner cluster` changes the members.
replicas: 3

# Pod N is member N+1, unless it is listed here. An id is used once, so a pod with a new volume needs another.
# {"1": 12} makes pod 1 member 12. Adding ten each time keeps clear of the ids of other pods.
memberIds: {}

# RollingUpdate goes on even if another pod is down, and may so take the quorum. Where upgrades run unattended, as with
# Argo CD's automatic sync, choose OnDelete and restart the pods with `kubectl drain` or the eviction API, or by hand.
updateStrategy: RollingUpdate

# The Job that forms the cluster. `helm install` runs it, and `helm upgrade` only if it has not succeeded yet.
bootstrap:
  enabled: true
  # For `helm template` and Argo CD, to which every render is an install: a time shortly after the first start, such
  # as "2027-01-31T18:00:00Z", after which the Job is left out. Without it, a render that changes the Job is refused by
  # Kubernetes, because a second Job could form an empty cluster on lost volumes.
  until: ""
  # Starts a new cluster with a policy that gives `clients` their duties, but no exits or deposits. With false there is
  # none, and they may sign everything; clients: ["*"] needs that. A cluster that holds keys is never changed.
  policy: true
  # The only addresses to which that policy lets `clients` direct builders' payments, each in quotes, or [any].
  feeRecipients: []

# A CronJob that writes encrypted backups to a volume. Copy them to another site.
backup:
  enabled: false
  schedule: "17 3 * * *"
  # With false it has the certificate daily-backup, to which the first policy allows nothing but backups. With true it is
  # the first administrator. null means false, unless the values have no policy, or the running CronJob is an administrator.
  asAdmin: null
  # How many stay on the volume, beside any that is the last with some key.
  keep: 30
  # A Secret of yours with the key `passphrase`, 16 bytes or more. Keep a copy outside of Kubernetes.
  passphraseSecret: ""
  # A PersistentVolumeClaim of yours, which outlives the release.
  claim: ""

# Flags of `consigner cluster restore`, which then fills the empty volume before the node starts. Use a new release with
# a new clusterId, one replica and no bootstrap, and mount the sources with extraVolumes. Once the cluster has resumed,
# remove this and those volumes together: the pod cannot restart with it, and more pods could not share them.
# docs/runbooks/kubernetes.md#restore has an example.
#   restore: [--backup=/backup/file, --passphrase-file=/passphrase/text, --survivor=/old-volume/data, --yes]
restore: []

# What wraps the keys (docs/reference/key-services.md). Fill in one. The sealers' other settings go under `config`.
sealer:
  # With several, while the master key changes: local, aws-kms or vault-transit.
  use: ""
  local:
    # A Secret of yours with 32 random bytes in hexadecimal. Its files appear in /etc/consigner/sealer.
    secret: ""
    key: sealing.key
  awsKms:
    # Id, ARN or alias. The role comes from serviceAccount.annotations or from EKS Pod Identity.
    keyId: ""
    region: ""
  vaultTransit:
    address: ""
    key: ""
    # The role of Vault's Kubernetes login, bound to the service account.
    role: ""
    # The audience that the role demands, if any.
    audience: ""
    # A Secret with Vault's CA in ca.crt; without it, the image's CAs apply.
    caSecret: ""

# true keeps the keys in a sandboxed child process of each node (docs/internals/keyholder.md). That needs seccomp, so choose
# false on a runtime that lets no process add a filter. With null, a new release has one, and an upgrade changes nothing.
keyholder: null

# Common names of the certificates that may sign, and of those that may administrate. The Job is the first administrator.
# Under a policy, a name that you add later also needs `consigner policy apply --grant NAME=validator`, or `=operator`.
# With config: {api: {clients: ["@policy"]}} the policy alone admits clients, and a change of `clients` restarts no pod.
clients: [validator]
admins: [admin]

# Further names and addresses under which clients reach the nodes, such as a load balancer's.
hosts: []

tls:
  # cert-manager or secrets. deploy/helm/issue-certificates makes the Secrets for the latter.
  source: cert-manager
  # Issues the Secrets NAME-peer-N, NAME-api, NAME-client-CLIENT and NAME-admin-ADMIN. Nodes reload renewed ones.
  certManager:
    # Each is a reference such as {kind: ClusterIssuer, name: vault}, to an issuer that fills ca.crt; for an empty one
    # the chart makes a CA. `client` also issues the nodes' API certificate. Each needs a root of its own,
    # because ca.crt holds the root, and `peer` must sign nobody else.
    issuers:
      peer: {}
      client: {}
      admin: {}
    duration: 2160h
    renewBefore: 1080h
    # A Secret with the key `password`. With it, clients' Secrets also hold keystore.p12 and truststore.p12.
    pkcs12PasswordSecret: ""
  # Secrets of yours, each with tls.crt, tls.key and ca.crt.
  secrets:
    # One for each pod, in order: for serverAuth and clientAuth, with the pod's name as common name and
    # POD.NAME-peer.NAMESPACE.svc.cluster.local as DNS name. Adding one restarts no pod if it is called NAME-peer-N.
    peers: []
    # For NAME.NAMESPACE.svc, *.NAME-peer.NAMESPACE.svc.cluster.local, localhost and `hosts`. Its ca.crt holds its own
    # CA and the clients'.
    api: ""
    # The first administrator's. Its ca.crt holds the administrators' CA, and is all that the nodes see of it.
    admin: ""
    # With backup.enabled: one from the administrators' CA, with the common name daily-backup.
    backup: ""

# Each listener has a NetworkPolicy, which admits the peers in `from`; an empty list admits nobody. The peer listener
# (9001) admits only the nodes. Services pass TLS through: nothing in front of them may end it.
# Some networks do not enforce NetworkPolicies. So a new release also refuses public IPv4 addresses that no ipBlock in
# `from` names, unless the listener's Service has another type than ClusterIP or listenAddress is [::].
# config.LISTENER.ip-allowlist replaces that default.
listeners:
  # Port 9000, Service NAME.
  api:
    from:
      - podSelector: {}
    service: {type: ClusterIP, annotations: {}}
  # Port 9002, also for the probes.
  metrics:
    from:
      - namespaceSelector:
          matchLabels: {kubernetes.io/metadata.name: monitoring}
  # Port 9003, Service NAME-admin. Without it, the API port serves administrators.
  admin:
    enabled: false
    from: []
    service: {type: ClusterIP, annotations: {}}
  # Port 9004, Service NAME-keymanager.
  keymanager:
    enabled: false
    from: []
    service: {type: ClusterIP, annotations: {}}
  # Port 9005, Service NAME-token-door: for clients that show a token instead of a certificate.
  token-door:
    enabled: false
    from: []
    service: {type: ClusterIP, annotations: {}}

networkPolicy:
  enabled: true
  # With any rule here, nodes reach only each other, DNS and what the rules allow: the beacon nodes, KMS, Vault, the archive.
  egress: []

# Settings of docs/reference/settings.md, merged into each node's file. A change restarts the pods one by one.
#   config:
#     log: {format: json}
#     audit: {files-max: 20}
config: {}

# Enable the rules and the dashboard in one release only: they cover all clusters that a Prometheus scrapes.
monitoring:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  rules:
    enabled: false
    labels: {}
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}
    annotations: {}

image:
  # No image is published. Build one (docs/reference/packages.md), push it to your registry and name it here. The default works
  # only if the image is already loaded on every Kubernetes node.
  repository: consigner
  # The chart's appVersion if empty.
  tag: ""
  # sha256:.., instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# One volume for each pod, kept when the pod or the release goes. Never fill one from a snapshot.
persistence:
  size: 10Gi
  # The default class if empty.
  storageClass: ""

# Decrypting a keystore on a node takes 256 MiB. A CPU limit would delay the attestations at the start of each slot.
resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 1Gi}

serviceAccount:
  create: true
  # NAME if empty.
  name: ""
  # Workload identity, such as eks.amazonaws.com/role-arn.
  annotations: {}

# required or preferred: no two pods on one host; pods evenly over the zones, which needs hosts with a zone label.
spread:
  hosts: required
  zones: preferred
nodeSelector: {}
nodeAffinity: {}
tolerations: []
priorityClassName: ""

podLabels: {}
podAnnotations: {}
# The pods' user and groups. Set each to null where the platform assigns them, as OpenShift does.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

# For files and variables that `config` needs. Give a Secret's volume `defaultMode: 0440`.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# [::] where pods have IPv6 addresses.
listenAddress: 0.0.0.0
clusterDomain: cluster.local

# NAME, which begins the names of all objects: the release's name, with -consigner unless it contains that.
fullnameOverride: ""
