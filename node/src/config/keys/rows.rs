//! One row for each setting: its path within the section, its form, its default and one sentence.

use crate::config::form::Form::{self, *};
use consigner_keys::remote::AzureAuthMode;

/// One leaf of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Dotted path in the file, e.g. `api.tls.cert`.
    pub path: &'static str,
    /// The form of its value.
    pub form: Form,
    /// Used when nobody sets it.
    pub default: Option<&'static str>,
    /// Whether the start fails without it.
    pub required: bool,
    /// For `--help` and the reference.
    pub help: &'static str,
}

const fn required(path: &'static str, form: Form, help: &'static str) -> Key {
    Key {
        path,
        form,
        default: None,
        required: true,
        help,
    }
}

const fn optional(path: &'static str, form: Form, help: &'static str) -> Key {
    Key {
        path,
        form,
        default: None,
        required: false,
        help,
    }
}

const fn defaulted(
    path: &'static str,
    form: Form,
    default: &'static str,
    help: &'static str,
) -> Key {
    Key {
        path,
        form,
        default: Some(default),
        required: false,
        help,
    }
}

/// The values of `api.follower-requests`.
pub const FOLLOWER_REQUESTS: &[&str] = &["auto", "redirect", "forward"];

/// The values of `keys.sealer.use`.
pub const SEALERS: &[&str] = &["local", "aws-kms", "vault-transit"];

const TLS_VERSION: Form = Word(&["1.2", "1.3"]);
const LOG_LEVEL: Form = Word(&["off", "error", "warn", "info", "debug", "trace"]);

/// Where Kubernetes mounts the token of a pod's service account.
const JWT_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

pub(super) const NODE: &[Key] = &[
    required(
        "node.id",
        Id,
        "This node's id in the cluster; never reuse it for another disk.",
    ),
    required(
        "node.name",
        Name,
        "This node's name, which is the common name of its peer certificate.",
    ),
    required(
        "node.data-dir",
        Path,
        "Directory for the log, the state and snapshots.",
    ),
    optional(
        "node.pid-file",
        Path,
        "File that holds the process id while the node runs.",
    ),
    defaulted(
        "node.start-timeout",
        Duration,
        "120s",
        "How long a start may make no progress before the node exits.",
    ),
    required(
        "cluster.id",
        ClusterId,
        "Random id of the cluster, the same on all nodes.",
    ),
    optional(
        "cluster.join-token-file",
        Path,
        "File with the one-time token that lets this node join a cluster.",
    ),
    defaulted(
        "cluster.clock-protection",
        Switch,
        "true",
        "Enforce the ceiling, and the floor after an outage; turn off only on test networks.",
    ),
    optional(
        "cluster.pause-after-outage",
        Switch,
        "Wait for `cluster resume` after an outage of over an hour; on by default in newly formed clusters.",
    ),
    defaulted(
        "network",
        Network,
        "mainnet",
        "Network whose fork schedule and genesis apply.",
    ),
    optional(
        "genesis-validators-root",
        Root,
        "Genesis validators root of the chain; needed with a network file.",
    ),
    optional(
        "genesis-time",
        Date,
        "Genesis time, if the network lacks it; for the ceiling, floors and future-slots.",
    ),
];

pub(super) const ALLOWLISTS: &[Key] = &[
    defaulted(
        "host-allowlist",
        Hosts,
        "localhost,127.0.0.1",
        "Allowed values of the Host header.",
    ),
    defaulted(
        "ip-allowlist",
        Addresses,
        "*",
        "Addresses and networks that may connect.",
    ),
];

pub(super) const BALANCERS: &[Key] = &[defaulted(
    "balancers",
    Balancers,
    "",
    "Layer-4 load balancers, which must send a PROXY header (version 2).",
)];

pub(super) const TLS_FILES: &[Key] = &[
    optional(
        "tls.cert",
        Path,
        "Server certificate chain, PEM, leaf first.",
    ),
    optional(
        "tls.key",
        Path,
        "Private key of the server certificate, PEM.",
    ),
    optional(
        "tls.pkcs12",
        Path,
        "PKCS#12 file with chain and key, instead of cert and key.",
    ),
    optional(
        "tls.pkcs12-password-file",
        Path,
        "File whose first line is the password of the PKCS#12 file.",
    ),
    optional(
        "tls.client-ca",
        Path,
        "CAs that may issue client certificates, PEM.",
    ),
    optional(
        "tls.admin-ca",
        Path,
        "The only CAs that may issue administrators' certificates, PEM.",
    ),
    optional(
        "tls.known-clients",
        Path,
        "File with a line `COMMON-NAME SHA-256-FINGERPRINT` for each client.",
    ),
];

pub(super) const TLS_RULES: &[Key] = &[
    defaulted(
        "tls.crl",
        Paths,
        "",
        "Revocation lists, PEM; if there is any, every trusted CA needs one.",
    ),
    defaulted(
        "tls.stale-crl",
        Word(&["warn", "refuse"]),
        "warn",
        "What to do when a revocation list has expired.",
    ),
    defaulted(
        "tls.cipher-suites",
        Texts,
        "",
        "IANA names of cipher suites, preferred first; empty: all safe ones.",
    ),
];

// Teku pins TLS 1.2, and Nimbus offers nothing newer.
pub(super) const API_TLS_VERSION: &[Key] = &[defaulted(
    "tls.min-version",
    TLS_VERSION,
    "1.2",
    "Oldest TLS version that is accepted.",
)];

pub(super) const CLIENT_CERTIFICATE: &[Key] = &[defaulted(
    "tls.client-certificate",
    Word(&["required", "optional"]),
    "required",
    "Whether callers of this listener need a certificate, or a token is enough.",
)];

pub(super) const API: &[Key] = &[
    defaulted(
        "listen",
        Listen,
        "127.0.0.1:9000",
        "Where validator clients and operators connect.",
    ),
    optional(
        "advertise-url",
        HttpsUrl,
        "URL at which redirected clients reach this node.",
    ),
    defaulted(
        "follower-requests",
        Word(FOLLOWER_REQUESTS),
        "auto",
        "How a follower passes requests to the leader.",
    ),
    required(
        "clients",
        Names,
        "Common names of the clients that may sign, or `@policy` to leave that to the policy.",
    ),
    defaulted(
        "admins",
        Names,
        "",
        "Common names that may use /admin and sign, until a policy is applied.",
    ),
    defaulted(
        "sign-requests-max",
        Id,
        "4096",
        "Maximum number of sign requests in flight; further ones get 503 at once.",
    ),
    defaulted(
        "connections-max",
        Id,
        "1024",
        "Maximum number of open connections.",
    ),
    defaulted(
        "idle-timeout",
        Duration,
        "100s",
        "Time after which an idle connection is closed.",
    ),
    defaulted(
        "drain-delay",
        Duration,
        "1500ms",
        "How long a stopping node serves while /ready is 503; at most 4s.",
    ),
];

pub(super) const PEER: &[Key] = &[
    required("listen", Listen, "Where the other nodes connect."),
    optional(
        "advertise",
        HostPort,
        "Address at which the other nodes reach this one; peer.listen if not set.",
    ),
    defaulted(
        "ip-allowlist",
        Addresses,
        "*",
        "Addresses and networks of the other nodes.",
    ),
    required(
        "tls.cert",
        Path,
        "Certificate chain shown to the other nodes, PEM, leaf first.",
    ),
    required("tls.key", Path, "Private key of the peer certificate, PEM."),
    required(
        "tls.ca",
        Path,
        "CAs that issue the nodes' certificates, PEM.",
    ),
    defaulted(
        "tls.min-version",
        TLS_VERSION,
        "1.3",
        "Oldest TLS version between nodes.",
    ),
];

pub(super) const METRICS: &[Key] = &[
    defaulted(
        "enabled",
        Switch,
        "true",
        "Whether Prometheus metrics are served.",
    ),
    defaulted(
        "listen",
        Listen,
        "127.0.0.1:9002",
        "Where metrics are served, over plain HTTP.",
    ),
];

pub(super) const KEYMANAGER: &[Key] = &[
    defaulted(
        "enabled",
        Switch,
        "false",
        "Whether the key manager API is served.",
    ),
    optional(
        "listen",
        Listen,
        "Separate listener for the key manager API; the API port serves it if not set.",
    ),
    optional(
        "token-file",
        Path,
        "File with a bearer token that every call must also carry.",
    ),
    defaulted(
        "rate.per-second",
        Count,
        "10",
        "Calls per second of one caller; 0: no limit.",
    ),
    defaulted(
        "rate.burst",
        Id,
        "100",
        "Calls that one caller may make in a burst.",
    ),
];

pub(super) const ADMIN: &[Key] = &[optional(
    "listen",
    Listen,
    "Separate listener for /admin; the API port serves it if not set.",
)];

pub(super) const TOKEN_LISTENER: &[Key] = &[optional(
    "listen",
    Listen,
    "Listener for clients that sign with a token instead of a certificate.",
)];

pub(super) const SEALER: &[Key] = &[
    defaulted(
        "use",
        Word(SEALERS),
        "local",
        "Sealer that wraps new data keys; every configured sealer can unwrap.",
    ),
    optional("local.key-file", Path, "Key file that wraps the data keys."),
    optional(
        "local.passphrase-file",
        Path,
        "File with a passphrase, instead of the key file.",
    ),
    defaulted(
        "local.previous-key-files",
        Paths,
        "",
        "Earlier key files, needed until `keys rewrap` is done.",
    ),
    defaulted(
        "local.previous-passphrase-files",
        Paths,
        "",
        "Earlier passphrase files, until `keys rewrap` is done.",
    ),
];

pub(super) const AWS_KMS: &[Key] = &[optional(
    "key-id",
    Text,
    "Id, ARN or alias of the KMS key that wraps data keys.",
)];

pub(super) const AWS: &[Key] = &[
    optional(
        "region",
        Text,
        "AWS region; that of the ARN or the standard chain if not set.",
    ),
    optional("endpoint", Url, "Endpoint to use instead of the region's."),
    optional("profile", Text, "Profile in the AWS configuration files."),
];

pub(super) const VAULT_TRANSIT: &[Key] = &[
    optional(
        "address",
        Url,
        "Vault server whose transit engine wraps the data keys.",
    ),
    optional("key", Text, "Name of the transit key."),
    defaulted(
        "mount",
        Text,
        "transit",
        "Mount path of the transit engine.",
    ),
];

pub(super) const VAULT: &[Key] = &[
    optional("namespace", Text, "Vault namespace."),
    optional(
        "ca",
        Path,
        "CAs of the Vault server, PEM; the system's if not set.",
    ),
    defaulted(
        "auth",
        Word(&["token", "approle", "kubernetes", "cert"]),
        "token",
        "How the node logs in to Vault.",
    ),
    optional(
        "auth-mount",
        Text,
        "Mount path of the auth method; the method's name if not set.",
    ),
    optional(
        "token-file",
        Path,
        "File with a Vault token; VAULT_TOKEN if not set.",
    ),
    optional("role-id-file", Path, "File with the role id, for approle."),
    optional(
        "secret-id-file",
        Path,
        "File with the secret id, for approle.",
    ),
    optional(
        "role",
        Text,
        "Vault role, for kubernetes, and for cert if several roles match.",
    ),
    defaulted(
        "jwt-file",
        Path,
        JWT_FILE,
        "File with the service account token, for kubernetes.",
    ),
    optional("cert", Path, "Client certificate, PEM, for cert."),
    optional(
        "cert-key",
        Path,
        "Private key of the client certificate, PEM.",
    ),
];

pub(super) const KEYHOLDER: &[Key] = &[
    optional(
        "address",
        Text,
        "Keeps the keys in a keyholder: `child`, the path of its socket, or vsock:CID[:PORT] (experimental).",
    ),
    defaulted(
        "pcr0",
        Texts,
        "",
        "Measurements of the enclave images that are accepted.",
    ),
    optional(
        "pcr8",
        Text,
        "Measurement of the certificate that must have signed the enclave image.",
    ),
    optional(
        "root-ca",
        Path,
        "Root of attestation documents, PEM; that of AWS Nitro Enclaves if not set.",
    ),
];

pub(super) const SOURCE: &[Key] = &[
    optional(
        "key-config-path",
        Path,
        "Directory of Web3Signer key configuration files.",
    ),
    optional(
        "keystores-path",
        Path,
        "Directory of EIP-2335 keystores, in any client's layout.",
    ),
    optional(
        "keystores-passwords-path",
        Path,
        "Directory with one password file for each keystore.",
    ),
    optional(
        "keystores-password-file",
        Path,
        "File with one password for all keystores.",
    ),
    defaulted(
        "poll-interval",
        Duration,
        "60s",
        "How often the directories are checked for changes.",
    ),
    defaulted(
        "allow-loose-permissions",
        Switch,
        "false",
        "Whether to accept, with a warning, key files that other users can read.",
    ),
];

pub(super) const AWS_SECRETS: &[Key] = &[
    defaulted(
        "enabled",
        Switch,
        "false",
        "Whether keys are read from AWS Secrets Manager.",
    ),
    defaulted(
        "prefixes-filter",
        Texts,
        "",
        "Read only secrets whose names begin with one of these.",
    ),
    defaulted(
        "tags",
        Pairs,
        "",
        "Read only secrets that have all of these tags.",
    ),
];

pub(super) const AZURE_VAULT: &[Key] = &[
    defaulted(
        "enabled",
        Switch,
        "false",
        "Whether keys are read from an Azure Key Vault.",
    ),
    optional(
        "name",
        Text,
        "Name of the vault, as in NAME.vault.azure.net.",
    ),
    defaulted(
        "auth-mode",
        Word(&AzureAuthMode::NAMES),
        "client_secret",
        "How the node logs in to Azure.",
    ),
    optional(
        "tenant-id",
        Text,
        "Tenant of the application; AZURE_TENANT_ID if not set.",
    ),
    optional(
        "client-id",
        Text,
        "Application or user-assigned identity; AZURE_CLIENT_ID if not set.",
    ),
    optional(
        "client-secret-file",
        Path,
        "File with the client secret; AZURE_CLIENT_SECRET if not set.",
    ),
    defaulted(
        "tags",
        Pairs,
        "",
        "Read only secrets that have all of these tags.",
    ),
    defaulted(
        "timeout",
        Duration,
        "60s",
        "Timeout of one request to Azure.",
    ),
    optional(
        "endpoint",
        Url,
        "Endpoint to use instead of https://NAME.vault.azure.net.",
    ),
];

pub(super) const GCP_SECRETS: &[Key] = &[
    defaulted(
        "enabled",
        Switch,
        "false",
        "Whether keys are read from GCP Secret Manager.",
    ),
    optional("project-id", Text, "Project that holds the secrets."),
    optional(
        "filter",
        Text,
        "Read only secrets that match this filter, in Google's syntax.",
    ),
    optional(
        "endpoint",
        Url,
        "Endpoint to use instead of https://secretmanager.googleapis.com.",
    ),
];

pub(super) const VAULT_KV: &[Key] = &[
    optional(
        "address",
        Url,
        "Vault server whose KV v2 engine holds the keys to read.",
    ),
    defaulted("mount", Text, "secret", "Mount path of the KV v2 engine."),
    defaulted(
        "path",
        Text,
        "",
        "Folder below the mount; everything in it is read.",
    ),
];

pub(super) const DECRYPT_AND_IMPORT: &[Key] = &[
    defaulted(
        "decrypt.threads",
        Id,
        "1",
        "How many keystores are decrypted in parallel.",
    ),
    defaulted(
        "decrypt.memory-max",
        Bytes,
        "512MiB",
        "Maximum memory for all key derivations together.",
    ),
    defaulted(
        "import.interop-count",
        Count,
        "0",
        "Development: interop keys to import; lets keys sign past epochs.",
    ),
    optional(
        "import.raw-keys-file",
        Path,
        "Development: file with hexadecimal secret keys to import, one per line.",
    ),
];

pub(super) const OAUTH: &[Key] = &[
    optional(
        "issuer",
        Text,
        "Issuer of access tokens (JWT), exactly as in their iss claim; enables them.",
    ),
    defaulted(
        "audience",
        Texts,
        "",
        "Accepted audiences; a token must name one of them.",
    ),
    optional(
        "jwks-file",
        Path,
        "File with the issuer's public keys (JWKS).",
    ),
    optional(
        "jwks-url",
        Link,
        "URL of the issuer's public keys, instead of the file.",
    ),
    optional(
        "ca",
        Path,
        "CAs of the JWKS server, PEM; the system's if not set.",
    ),
    defaulted(
        "leeway",
        Duration,
        "30s",
        "Clock skew allowed between the issuer and the node.",
    ),
    defaulted(
        "refresh",
        Duration,
        "10min",
        "How often the public keys are fetched again.",
    ),
];

pub(super) const LIMITS: &[Key] = &[
    defaulted(
        "identity.per-second",
        Count,
        "0",
        "Request rate of one identity if the policy sets none; 0: no limit.",
    ),
    defaulted(
        "identity.burst",
        Id,
        "1000",
        "Requests that one identity may make in a burst.",
    ),
    defaulted(
        "api.per-second",
        Count,
        "0",
        "Requests per second on the API port; 0: no limit.",
    ),
    defaulted(
        "api.burst",
        Id,
        "10000",
        "Requests in a burst on the API port.",
    ),
    defaulted(
        "keymanager.per-second",
        Count,
        "50",
        "Requests per second on keymanager.listen; 0: no limit.",
    ),
    defaulted(
        "keymanager.burst",
        Id,
        "500",
        "Requests in a burst on keymanager.listen.",
    ),
    defaulted(
        "admin.per-second",
        Count,
        "50",
        "Requests per second on admin.listen; 0: no limit.",
    ),
    defaulted(
        "admin.burst",
        Id,
        "500",
        "Requests in a burst on admin.listen.",
    ),
    defaulted(
        "token-door.per-second",
        Count,
        "0",
        "Requests per second on token-door.listen; 0: no limit.",
    ),
    defaulted(
        "token-door.burst",
        Id,
        "10000",
        "Requests in a burst on token-door.listen.",
    ),
    defaulted(
        "failed-credentials.free",
        Count,
        "5",
        "Wrong tokens from one address before it must pause; 0: never.",
    ),
    defaulted(
        "failed-credentials.pause",
        Duration,
        "1s",
        "First pause after wrong tokens; it doubles each time.",
    ),
    defaulted(
        "failed-credentials.pause-max",
        Duration,
        "60s",
        "Longest pause after wrong tokens.",
    ),
];

pub(super) const AUDIT: &[Key] = &[
    defaulted(
        "enabled",
        Switch,
        "true",
        "Whether decisions are written to the signed audit log.",
    ),
    optional(
        "dir",
        Path,
        "Directory of the audit log; the `audit` directory in node.data-dir if not set.",
    ),
    defaulted(
        "rotate-size",
        Bytes,
        "64MiB",
        "Size at which a new file is started.",
    ),
    defaulted(
        "files-max",
        Count,
        "0",
        "How many files are kept; 0: all. Never delete any by hand.",
    ),
    defaulted(
        "attestation-sample",
        Count,
        "0",
        "Record one in this many attestations and similar duties; 0: none.",
    ),
    defaulted(
        "checkpoint-lines",
        Id,
        "1000",
        "Maximum number of lines between signed checkpoints.",
    ),
    defaulted(
        "checkpoint-interval",
        Duration,
        "10s",
        "Longest time that a line waits for its checkpoint.",
    ),
    defaulted(
        "anchor-interval",
        Duration,
        "5min",
        "How often the head of the log is stored in the replicated state.",
    ),
];

pub(super) const ARCHIVE: &[Key] = &[
    defaulted(
        "outbox-share-percent",
        Id,
        "20",
        "Share of the disk that records may fill before the node warns; confirmed records may take half of it.",
    ),
    optional(
        "retention",
        TimeSpan,
        "Without a database: how long records are kept; forever if not set.",
    ),
    optional(
        "retention-days",
        Id,
        "The former spelling of archive.retention, as a number of days.",
    ),
    optional(
        "retention-bytes",
        Bytes,
        "Without a database: maximum disk space for records; unlimited if not set.",
    ),
];

pub(super) const POSTGRES: &[Key] = &[
    optional(
        "url",
        Text,
        "Archive database, postgres://USER@HOST:PORT/DATABASE; without it nodes keep their records.",
    ),
    optional(
        "ca",
        Path,
        "CAs that may issue the database server's certificate, PEM.",
    ),
    optional(
        "cert",
        Path,
        "This node's client certificate chain for the database, PEM.",
    ),
    optional("key", Path, "Private key of the client certificate, PEM."),
    optional(
        "password-file",
        Path,
        "File with the password, read for each new connection.",
    ),
    optional(
        "password-env",
        Text,
        "Environment variable with the password, instead of the file.",
    ),
    optional(
        "channel-binding",
        Word(&["require", "prefer"]),
        "SCRAM channel binding; require if there is a password.",
    ),
    defaulted(
        "insecure-no-tls",
        Switch,
        "false",
        "Whether to connect without TLS, so without verifying the server.",
    ),
    defaulted(
        "batch-rows",
        Id,
        "5000",
        "Number of records at which a batch is written.",
    ),
    defaulted(
        "flush-interval",
        Duration,
        "2s",
        "Time after which a smaller batch is written.",
    ),
    defaulted(
        "keep-confirmed",
        TimeSpan,
        "48h",
        "How long nodes keep records, in case the database loses them.",
    ),
    optional(
        "keep-confirmed-hours",
        Count,
        "The former spelling of archive.postgres.keep-confirmed, as a number of hours.",
    ),
    defaulted(
        "deadline",
        Duration,
        "30s",
        "Timeout of each call to the database.",
    ),
];

pub(super) const LOG: &[Key] = &[
    defaulted(
        "level",
        LOG_LEVEL,
        "info",
        "Lowest severity that is logged.",
    ),
    defaulted(
        "format",
        Word(&["text", "json"]),
        "text",
        "Format of the log lines.",
    ),
];

pub(super) const TRACES: &[Key] = &[
    optional(
        "endpoint",
        Collector,
        "URL of an OTLP/HTTP collector, /v1/traces if it has no path; turns traces on.",
    ),
    defaulted(
        "sample-ratio",
        Ratio,
        "1",
        "Fraction of the sign requests without a traceparent that are traced.",
    ),
    optional(
        "ca",
        Path,
        "CAs that may issue the collector's certificate, PEM; the system's if not set.",
    ),
    optional(
        "headers-file",
        Path,
        "File with headers for the collector, such as a token: one Name: value to a line.",
    ),
];

pub(super) const RAFT: &[Key] = &[
    defaulted(
        "heartbeat",
        Duration,
        "50ms",
        "Interval between the leader's heartbeats, which pause while the cluster is stable; at most a fifth of the lease.",
    ),
    defaulted(
        "election",
        Word(&["driver", "builtin"]),
        "driver",
        "What starts elections: Consigner or Raft's timers.",
    ),
    defaulted(
        "election-min",
        Duration,
        "350ms",
        "Shortest election timeout of Raft's timers.",
    ),
    defaulted(
        "election-max",
        Duration,
        "400ms",
        "Longest election timeout of Raft's timers.",
    ),
    defaulted(
        "lease",
        Duration,
        "750ms",
        "Silence after which the leader is suspected and a cut-off node stops signing; the same on all nodes.",
    ),
    defaulted(
        "leader-wait",
        Duration,
        "2s",
        "How long a request waits for a leader.",
    ),
    defaulted(
        "forward-try",
        Duration,
        "150ms",
        "Timeout of one attempt to forward a request to the leader.",
    ),
    defaulted(
        "preferred-leader",
        Switch,
        "false",
        "Whether this node leads whenever it can.",
    ),
    defaulted(
        "rules-max",
        Count,
        "0",
        "Highest rules version that this node agrees to; 0: the newest that all know.",
    ),
    defaulted(
        "snapshot-every",
        Id,
        "2000",
        "Log entries between snapshots.",
    ),
    defaulted(
        "snapshot-bytes",
        Bytes,
        "64MiB",
        "Maximum log size between snapshots, and maximum log size kept behind the newest snapshot.",
    ),
];

pub(super) const DISK: &[Key] = &[
    defaulted(
        "warn-percent",
        Id,
        "80",
        "Disk usage at which the node warns.",
    ),
    defaulted(
        "stop-percent",
        Id,
        "95",
        "Disk usage at which the node stops leading and taking proposals.",
    ),
];
