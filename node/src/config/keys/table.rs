//! Every setting, declared once: its help, name, type and default. The order is that of `--help`
//! and of the reference. Where the crate that uses a value has a default for it, the row takes that.

use super::row::{
    Defaulted, Key, Rows, Setting, choice, defaulted, described, inherited, named, optional,
    required, section,
};
use super::types::*;
use crate::config::keyholder::KeyholderAddress;
use crate::config::values::{LogFormat, SealerKind, VaultMethod};
use consigner_api::{CredentialBackoff, FollowerRequests, Limits, RateLimit};
use consigner_keyholder::attestation::Pcr;
use consigner_keys::remote::AzureAuthMode;
use consigner_net::tls::{CipherSuites, ClientAuth, StaleCrl, TlsVersion};
use consigner_net::{Balancers, HostAllowlist, IpAllowlist, ListenerLimits};
use consigner_postgres::database::ChannelBinding;
use consigner_raft::{DiskOptions, Timing};
use consigner_rules::primitives::{ClusterId, Root};
use consigner_rules::threshold::limits::Exits;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

/// All settings, nested as in the file: `TABLE.api.tls.cert` is `api.tls.cert`.
pub static TABLE: LazyLock<Table> = LazyLock::new(Table::new);

section! {
    Table {
        node: Node = Node::new(),
        cluster: Cluster = Cluster::new(),
        /// Network whose fork schedule and genesis apply.
        network: Defaulted<String> = defaulted(network(), "mainnet"),
        /// Genesis validators root of the chain; needed with a network file.
        genesis_validators_root: Setting<Root> = optional(root()),
        /// Genesis time, if the network does not define it. The ceiling, floors and the policy's
        /// future-slots depend on it.
        genesis_time: Setting<u64> = optional(date()),
        beacon: Beacon = Beacon::new(),
        api: Api = Api::new(),
        peer: Peer = Peer::new(),
        metrics: Metrics = Metrics::new(),
        keys: Keys = Keys::new(),
        keymanager: KeyManager = KeyManager::new(),
        admin: Admin = Admin::new(),
        token_door: TokenListener = TokenListener::new(),
        oauth: OAuth = OAuth::new(),
        limits: RequestLimits = RequestLimits::new(),
        audit: Audit = Audit::new(),
        archive: Archive = Archive::new(),
        log: Log = Log::new(),
        traces: Traces = Traces::new(),
        raft: Raft = Raft::new(),
        disk: Disk = Disk::new(),
    }

    Node {
        /// This node's id in the cluster; never reuse it for another disk.
        id: Setting<u64> = required(positive()),
        /// This node's name, which is the common name of its peer certificate.
        name: Setting<String> = required(name()),
        /// Directory for the log, the state and snapshots.
        data_dir: Setting<PathBuf> = required(path()),
        /// File that holds the process id while the node runs.
        pid_file: Setting<PathBuf> = optional(path()),
        /// The node exits if its startup makes no progress for this long.
        start_timeout: Defaulted<Duration> = defaulted(duration(), "120s"),
    }

    Cluster {
        /// Random id of the cluster, the same on all nodes.
        id: Setting<ClusterId> = required(cluster_id()),
        /// File with the one-time token that lets this node join a cluster.
        join_token_file: Setting<PathBuf> = optional(path()),
        /// Whether to refuse duties that are ahead of the clock (the ceiling), and to set a floor
        /// after an outage. Turn it off only on test networks.
        clock_protection: Defaulted<bool> = defaulted(switch(), true),
        /// Whether signing waits for `cluster resume` after an outage of over an hour. On by
        /// default in newly formed clusters.
        pause_after_outage: Setting<bool> = optional(switch()),
        /// Whether a key that has been silent, as after an import or an outage, may sign only after a
        /// beacon node has seen no activity of its validator for an epoch. On by default on a public
        /// network, and wherever beacon.url is set.
        doppelganger_protection: Setting<bool> = optional(switch()),
    }

    Beacon {
        /// URLs of your beacon nodes. Doppelganger protection asks them whether another signer is
        /// using a held key.
        url: Setting<Vec<String>> = optional(urls()),
    }

    Api {
        /// Where validator clients and operators connect.
        listen: Defaulted<SocketAddr> = defaulted(listen(), "127.0.0.1:9000"),
        /// URL at which redirected clients reach this node.
        advertise_url: Setting<String> = optional(https_url()),
        /// How a follower passes requests to the leader.
        follower_requests: Defaulted<FollowerRequests> =
            choice(FOLLOWER_REQUESTS, FollowerRequests::default()),
        /// Common names of the clients that may sign, or `@policy` to leave that to the policy.
        clients: Setting<Vec<String>> = required(names()),
        /// Common names that may use /admin and sign, until a policy is applied.
        admins: Defaulted<Vec<String>> = defaulted(names(), ""),
        /// Common name of the client whose blocks and attestations go first, if several clients run
        /// the same validators.
        preferred_client: Setting<String> = optional(text()),
        /// Maximum number of sign requests in flight; further ones get 503 at once.
        sign_requests_max: Defaulted<usize> =
            defaulted(positive(), Limits::default().sign_requests_max),
        /// Maximum number of open connections.
        connections_max: Defaulted<u64> =
            defaulted(positive(), ListenerLimits::default().connections_max),
        /// Time after which an idle connection is closed.
        idle_timeout: Defaulted<Duration> =
            defaulted(duration(), time(ListenerLimits::default().idle_timeout)),
        /// How long a node that is shutting down keeps serving while /ready returns 503; at most
        /// 4s.
        drain_delay: Defaulted<Duration> = defaulted(duration(), "1500ms"),
        access as "": Access = Access::new(),
        tls: Tls = Tls::new(),
    }

    Access {
        allowlists as "": Allowlists = Allowlists::new(),
        /// Layer-4 load balancers, which must send a PROXY header (version 2).
        balancers: Defaulted<Option<Balancers>> = defaulted(balancers(), ""),
    }

    Allowlists {
        /// Allowed values of the Host header.
        host_allowlist: Defaulted<HostAllowlist> = defaulted(hosts(), "localhost,127.0.0.1"),
        /// Addresses and networks that may connect.
        ip_allowlist: Defaulted<IpAllowlist> = defaulted(addresses(), "*"),
    }

    Tls {
        /// Server certificate chain, PEM, leaf first.
        cert: Setting<PathBuf> = optional(path()),
        /// Private key of the server certificate, PEM.
        key: Setting<PathBuf> = optional(path()),
        /// PKCS#12 file with chain and key, instead of cert and key.
        pkcs12: Setting<PathBuf> = optional(path()),
        /// File whose first line is the password of the PKCS#12 file.
        pkcs12_password_file: Setting<PathBuf> = optional(path()),
        /// CAs that may issue client certificates, PEM.
        client_ca: Setting<PathBuf> = optional(path()),
        /// The only CAs that may issue administrators' certificates, PEM.
        admin_ca: Setting<PathBuf> = optional(path()),
        /// File with a line `COMMON-NAME SHA-256-FINGERPRINT` for each client.
        known_clients: Setting<PathBuf> = optional(path()),
        rules as "": TlsRules = TlsRules::new(),
        // Teku pins TLS 1.2, and Nimbus offers nothing newer.
        /// Oldest TLS version that is accepted.
        min_version: Setting<TlsVersion> = choice(TLS_VERSIONS, TlsVersion::Tls12).inheritable(),
    }

    TlsRules {
        /// Certificate revocation lists, PEM. If any is given, every trusted CA needs one.
        crl: Setting<Vec<PathBuf>> = defaulted(paths(), "").inheritable(),
        /// What to do when a revocation list has expired.
        stale_crl: Setting<StaleCrl> = choice(STALE_CRL, StaleCrl::default()).inheritable(),
        /// IANA names of cipher suites, in order of preference. If empty, all safe ones are used.
        cipher_suites: Setting<CipherSuites> = defaulted(cipher_suites(), "").inheritable(),
    }

    Peer {
        /// Where the other nodes connect.
        listen: Setting<SocketAddr> = required(listen()),
        /// Address at which the other nodes reach this one; peer.listen if not set.
        advertise: Setting<String> = optional(host_port()),
        /// Addresses and networks of the other nodes.
        ip_allowlist: Defaulted<IpAllowlist> = defaulted(addresses(), "*"),
        tls: PeerTls = PeerTls::new(),
    }

    PeerTls {
        /// Certificate chain presented to the other nodes, PEM, leaf first.
        cert: Setting<PathBuf> = required(path()),
        /// Private key of the peer certificate, PEM.
        key: Setting<PathBuf> = required(path()),
        /// CAs that issue the nodes' certificates, PEM.
        ca: Setting<PathBuf> = required(path()),
        /// Oldest TLS version that is accepted between nodes.
        min_version: Defaulted<TlsVersion> = choice(TLS_VERSIONS, TlsVersion::Tls13),
        rules as "": TlsRules = TlsRules::new(),
    }

    Metrics {
        /// Whether Prometheus metrics are served.
        enabled: Defaulted<bool> = defaulted(switch(), true),
        /// Where metrics are served, over plain HTTP.
        listen: Defaulted<SocketAddr> = defaulted(listen(), "127.0.0.1:9002"),
        allowlists as "": Allowlists = Allowlists::new(),
    }

    Keys {
        sealer: Sealer = Sealer::new(),
        keyholder: Keyholder = Keyholder::new(),
        threshold: Threshold = Threshold::new(),
        source: Source = Source::new(),
        decrypt: Decrypt = Decrypt::new(),
        import: Import = Import::new(),
    }

    Sealer {
        /// Sealer that wraps new data keys; every configured sealer can unwrap.
        in_use as "use": Defaulted<SealerKind> =
            choice(&SealerKind::ALL.map(|kind| (kind.word(), kind)), SealerKind::Local),
        local: LocalSealer = LocalSealer::new(),
        aws_kms: AwsKms = AwsKms::new(),
        vault_transit: VaultTransit = VaultTransit::new(),
    }

    LocalSealer {
        /// Key file that wraps the data keys.
        key_file: Setting<PathBuf> = optional(credential()),
        /// File with a passphrase, instead of the key file.
        passphrase_file: Setting<PathBuf> = optional(credential()),
        /// Earlier key files, needed until `keys rewrap` is done.
        previous_key_files: Defaulted<Vec<PathBuf>> = defaulted(credentials(), ""),
        /// Earlier passphrase files, needed until `keys rewrap` is done.
        previous_passphrase_files: Defaulted<Vec<PathBuf>> = defaulted(credentials(), ""),
    }

    AwsKms {
        /// Id, ARN or alias of the KMS key that wraps data keys.
        key_id: Setting<String> = optional(text()),
        aws as "": Aws = Aws::new(),
    }

    Aws {
        /// AWS region. If not set, it is taken from the ARN or from the standard AWS provider
        /// chain.
        region: Setting<String> = optional(text()),
        /// Endpoint to use instead of the region's.
        endpoint: Setting<String> = optional(service_url()),
        /// Profile in the AWS configuration files.
        profile: Setting<String> = optional(text()),
    }

    VaultTransit {
        /// Vault server whose transit engine wraps the data keys.
        address: Setting<String> = optional(service_url()),
        /// Name of the transit key.
        key: Setting<String> = optional(text()),
        /// Mount path of the transit engine.
        mount: Defaulted<String> = defaulted(text(), "transit"),
        vault as "": Vault = Vault::new(),
    }

    Vault {
        /// Vault namespace.
        namespace: Setting<String> = optional(text()),
        /// CAs of the Vault server, PEM; the system's if not set.
        ca: Setting<PathBuf> = optional(path()),
        /// How the node logs in to Vault.
        auth: Defaulted<VaultMethod> =
            choice(&VaultMethod::ALL.map(|method| (method.word(), method)), VaultMethod::Token),
        /// Mount path of the auth method; the method's name if not set.
        auth_mount: Setting<String> = optional(text()),
        /// File with a Vault token; VAULT_TOKEN if not set.
        token_file: Setting<PathBuf> = optional(path()),
        /// File with the role id, for the approle auth method.
        role_id_file: Setting<PathBuf> = optional(path()),
        /// File with the secret id, for the approle auth method.
        secret_id_file: Setting<PathBuf> = optional(path()),
        /// Vault role. The kubernetes auth method needs it, and so does the cert method if several
        /// roles match.
        role: Setting<String> = optional(text()),
        /// File with the service account token, for the kubernetes auth method.
        jwt_file: Defaulted<PathBuf> = defaulted(path(), JWT_FILE),
        /// Client certificate for the cert auth method, PEM.
        cert: Setting<PathBuf> = optional(path()),
        /// Private key of the client certificate, PEM.
        cert_key: Setting<PathBuf> = optional(path()),
    }

    Keyholder {
        /// Address of the keyholder that holds the keys: `child` for a child process, the path of
        /// its socket, or vsock:CID[:PORT] (experimental).
        address: Setting<KeyholderAddress> = optional(keyholder_address()),
        /// Measurements of the enclave images that are accepted.
        pcr0: Defaulted<Vec<Pcr>> = defaulted(pcrs(), ""),
        /// Measurement of the certificate that must have signed the enclave image.
        pcr8: Setting<Pcr> = optional(pcr()),
        /// Root CA of the enclave's attestation documents, PEM; the AWS Nitro Enclaves root if not
        /// set.
        root_ca: Setting<PathBuf> = optional(path()),
    }

    Threshold {
        /// Common names of the administrators who may import and delete threshold keys, whatever the
        /// policy says. If the list is not empty, this node holds shares and refuses to import whole
        /// keys.
        admins: Defaulted<Vec<String>> = defaulted(names(), ""),
        /// Public keys of the validators whose exits this host's shares may sign, or `all`. A
        /// change in the file needs no restart.
        exits: Defaulted<Exits> = defaulted(exits(), ""),
        /// Whether this host's shares may sign commitments of Commit-Boost.
        commit_boost: Defaulted<bool> = defaulted(switch(), false),
    }

    Source {
        /// Directory of Web3Signer key configuration files.
        key_config_path: Setting<PathBuf> = optional(path()),
        /// Directory of EIP-2335 keystores, in any client's layout.
        keystores_path: Setting<PathBuf> = optional(path()),
        /// Directory with one password file for each keystore.
        keystores_passwords_path: Setting<PathBuf> = optional(path()),
        /// File with one password for all keystores.
        keystores_password_file: Setting<PathBuf> = optional(path()),
        /// The tag that new keys from this node's sources get. The policy must define it.
        tag: Setting<String> = optional(name()),
        /// How often the directories are checked for changes.
        poll_interval: Defaulted<Duration> = defaulted(duration(), "60s"),
        /// Whether to accept, with a warning, key files that other users can read.
        allow_loose_permissions: Defaulted<bool> = defaulted(switch(), false),
        aws_secrets: AwsSecrets = AwsSecrets::new(),
        azure_vault: AzureVault = AzureVault::new(),
        gcp_secrets: GcpSecrets = GcpSecrets::new(),
        vault_kv: VaultKv = VaultKv::new(),
    }

    AwsSecrets {
        /// Whether keys are read from AWS Secrets Manager.
        enabled: Defaulted<bool> = defaulted(switch(), false),
        /// Read only secrets whose names begin with one of these.
        prefixes_filter: Defaulted<Vec<String>> = defaulted(texts(), ""),
        /// Read only secrets that have all of these tags.
        tags: Defaulted<Vec<(String, String)>> = defaulted(pairs(), ""),
        aws as "": Aws = Aws::new(),
    }

    AzureVault {
        /// Whether keys are read from an Azure Key Vault.
        enabled: Defaulted<bool> = defaulted(switch(), false),
        /// Name of the vault, as in NAME.vault.azure.net.
        name: Setting<String> = optional(text()),
        /// How the node logs in to Azure.
        auth_mode: Defaulted<AzureAuthMode> = defaulted(azure_auth_mode(), "client_secret"),
        /// Tenant of the application; AZURE_TENANT_ID if not set.
        tenant_id: Setting<String> = optional(text()),
        /// Application or user-assigned identity; AZURE_CLIENT_ID if not set.
        client_id: Setting<String> = optional(text()),
        /// File with the client secret; AZURE_CLIENT_SECRET if not set.
        client_secret_file: Setting<PathBuf> = optional(path()),
        /// Read only secrets that have all of these tags.
        tags: Defaulted<Vec<(String, String)>> = defaulted(azure_tags(), ""),
        /// Timeout of one request to Azure.
        timeout: Defaulted<Duration> = defaulted(duration(), "60s"),
        /// Endpoint to use instead of https://NAME.vault.azure.net.
        endpoint: Setting<String> = optional(service_url()),
    }

    GcpSecrets {
        /// Whether keys are read from GCP Secret Manager.
        enabled: Defaulted<bool> = defaulted(switch(), false),
        /// Project that holds the secrets.
        project_id: Setting<String> = optional(text()),
        /// Read only secrets that match this filter, in Google's syntax.
        filter: Setting<String> = optional(text()),
        /// Endpoint to use instead of https://secretmanager.googleapis.com.
        endpoint: Setting<String> = optional(service_url()),
    }

    VaultKv {
        /// Vault server whose KV v2 engine holds the keys to read.
        address: Setting<String> = optional(service_url()),
        /// Mount path of the KV v2 engine.
        mount: Defaulted<String> = defaulted(text(), "secret"),
        /// Folder below the mount; everything in it is read.
        path: Defaulted<String> = defaulted(folder(), ""),
        vault as "": Vault = Vault::new(),
    }

    Decrypt {
        /// How many keystores are decrypted in parallel.
        threads: Defaulted<usize> = defaulted(positive(), 1),
        /// Maximum memory for all key derivations together.
        memory_max: Defaulted<u64> = defaulted(bytes(), "512MiB"),
    }

    Import {
        /// For development only: number of interop keys to import.
        interop_count: Defaulted<u64> = defaulted(count(), 0),
        /// For development only: file with hexadecimal secret keys to import, one per line.
        raw_keys_file: Setting<PathBuf> = optional(path()),
    }

    KeyManager {
        /// Whether the key manager API is served.
        enabled: Defaulted<bool> = defaulted(switch(), false),
        /// Separate listener for the key manager API; the API port serves it if not set.
        listen: Setting<SocketAddr> = optional(listen()),
        /// File with a bearer token that every call must also carry.
        token_file: Setting<PathBuf> = optional(path()),
        rate: Rate = Rate::new(
            RateLimit::default(),
            "Calls per second that one caller may make; 0: no limit.",
            "Calls that one caller may make in a burst.",
        ),
        access as "": Access = Access::new(),
        tls: OperatorTls = OperatorTls::new(),
    }

    Admin {
        /// Separate listener for /admin; the API port serves it if not set.
        listen: Setting<SocketAddr> = optional(listen()),
        access as "": Access = Access::new(),
        tls: OperatorTls = OperatorTls::new(),
    }

    OperatorTls {
        /// Whether callers of this listener need a certificate, or a token is enough.
        client_certificate: Defaulted<ClientAuth> = choice(CLIENT_AUTH, ClientAuth::Required),
        inherited as "": Tls = inherited(Tls::new()),
    }

    TokenListener {
        /// Listener for clients that sign with a token instead of a certificate.
        listen: Setting<SocketAddr> = optional(listen()),
        access as "": Access = Access::new(),
        tls: Tls = inherited(Tls::new()),
    }

    OAuth {
        /// Issuer of access tokens (JWT), exactly as in their iss claim. Setting it enables these
        /// tokens.
        issuer: Setting<String> = optional(text()),
        /// Accepted audiences; a token must name one of them.
        audience: Defaulted<Vec<String>> = defaulted(texts(), ""),
        /// File with the issuer's public keys (JWKS).
        jwks_file: Setting<PathBuf> = optional(path()),
        /// URL of the issuer's public keys, instead of the file.
        jwks_url: Setting<String> = optional(link()),
        /// CAs of the JWKS server, PEM; the system's if not set.
        ca: Setting<PathBuf> = optional(path()),
        /// Clock skew allowed between the issuer and the node.
        leeway: Defaulted<Duration> = defaulted(duration(), "30s"),
        /// How often the public keys are fetched again.
        refresh: Defaulted<Duration> = defaulted(duration(), "10min"),
    }

    RequestLimits {
        identity: Rate = Rate::new(
            RateLimit { per_second: 0, burst: 1000 },
            "Requests per second for each identity, unless the policy sets a rate; 0: no limit.",
            "Requests that one identity may make in a burst.",
        ),
        api: Rate = Rate::new(
            RateLimit { per_second: 0, burst: 10000 },
            "Requests per second on the API port; 0: no limit.",
            "Requests in a burst on the API port.",
        ),
        keymanager: Rate = Rate::new(
            RateLimit { per_second: 50, burst: 500 },
            "Requests per second on keymanager.listen; 0: no limit.",
            "Requests in a burst on keymanager.listen.",
        ),
        admin: Rate = Rate::new(
            RateLimit { per_second: 50, burst: 500 },
            "Requests per second on admin.listen; 0: no limit.",
            "Requests in a burst on admin.listen.",
        ),
        token_door: Rate = Rate::new(
            RateLimit { per_second: 0, burst: 10000 },
            "Requests per second on token-door.listen; 0: no limit.",
            "Requests in a burst on token-door.listen.",
        ),
        failed_credentials: FailedCredentials = FailedCredentials::new(),
    }

    Rate(default: RateLimit, rate_help: &'static str, burst_help: &'static str) {
        per_second: Defaulted<u32> = described(rate_help, defaulted(count(), default.per_second)),
        burst: Defaulted<u32> = described(burst_help, defaulted(positive(), default.burst)),
    }

    FailedCredentials {
        /// Number of wrong tokens that one address may send before it has to wait; 0: no limit.
        free: Defaulted<u32> = defaulted(count(), CredentialBackoff::default().free),
        /// Initial wait after too many wrong tokens; it doubles with each further one.
        pause: Defaulted<Duration> =
            defaulted(duration(), time(CredentialBackoff::default().first)),
        /// Maximum wait after too many wrong tokens.
        pause_max: Defaulted<Duration> =
            defaulted(duration(), time(CredentialBackoff::default().longest)),
    }

    Audit {
        /// Whether decisions are written to the signed audit log.
        enabled: Defaulted<bool> = defaulted(switch(), true),
        /// Directory of the audit log; the `audit` directory in node.data-dir if not set.
        dir: Setting<PathBuf> = optional(path()),
        /// Size at which a new file is started.
        rotate_size: Defaulted<u64> = defaulted(bytes(), "64MiB"),
        /// How many files are kept; 0: all. Never delete any by hand.
        files_max: Defaulted<u64> = defaulted(count(), 0),
        /// Record one in this many attestations and similar duties; 0: none.
        attestation_sample: Defaulted<u64> = defaulted(count(), 0),
        /// Maximum number of lines between signed checkpoints.
        checkpoint_lines: Defaulted<u64> = defaulted(positive(), 1000),
        /// Longest time that a line waits for its checkpoint.
        checkpoint_interval: Defaulted<Duration> = defaulted(duration(), "10s"),
        /// How often the head of the audit log is stored in the replicated state, as an anchor.
        anchor_interval: Defaulted<Duration> = defaulted(duration(), "5min"),
    }

    Archive {
        /// Percentage of the disk that is allotted to archive records. The node warns as they fill
        /// this space, but does not stop at it. Records that the database has already confirmed may
        /// use half of the space.
        outbox_share_percent: Defaulted<u64> = defaulted(positive(), 20),
        /// How long records are kept when there is no database; forever if not set.
        retention: Setting<Duration> = optional(time_span()),
        /// The older form of archive.retention, as a number of days.
        retention_days: Setting<u64> = optional(positive()),
        /// Maximum disk space for records when there is no database; unlimited if not set.
        retention_bytes: Setting<u64> = optional(bytes()),
        postgres: Postgres = Postgres::new(),
    }

    Postgres {
        /// URL of the archive database, postgres://USER@HOST:PORT/DATABASE. If not set, each node
        /// keeps the records on its own disk.
        url: Setting<String> = optional(text()),
        /// CAs that may issue the database server's certificate, PEM.
        ca: Setting<PathBuf> = optional(path()),
        /// This node's client certificate chain for the database, PEM.
        cert: Setting<PathBuf> = optional(path()),
        /// Private key of the client certificate, PEM.
        key: Setting<PathBuf> = optional(path()),
        /// File with the password, read for each new connection.
        password_file: Setting<PathBuf> = optional(path()),
        /// Environment variable with the password, instead of the file.
        password_env: Setting<String> = optional(variable()),
        /// SCRAM channel binding. If not set, it is `require` when TLS and a password are used, and
        /// `prefer` otherwise.
        channel_binding: Setting<ChannelBinding> = optional(one_of(CHANNEL_BINDINGS)),
        /// Whether to connect without TLS, in which case the server is not verified.
        insecure_no_tls: Defaulted<bool> = defaulted(switch(), false),
        /// Number of records at which a batch is written.
        batch_rows: Defaulted<u64> = defaulted(positive(), 5000),
        /// Time after which a smaller batch is written.
        flush_interval: Defaulted<Duration> = defaulted(duration(), "2s"),
        /// How long nodes keep records that the database has confirmed, in case it loses them.
        keep_confirmed: Defaulted<Duration> = defaulted(time_span(), "48h"),
        /// The older form of archive.postgres.keep-confirmed, as a number of hours.
        keep_confirmed_hours: Setting<u64> = optional(count()),
        /// Timeout of each call to the database.
        deadline: Defaulted<Duration> = defaulted(duration(), "30s"),
    }

    Log {
        /// Lowest severity that is logged.
        level: Defaulted<&'static str> = defaulted(word(LOG_LEVELS), "info"),
        /// Format of the log lines.
        format: Defaulted<LogFormat> = choice(LOG_FORMATS, LogFormat::Text),
    }

    Traces {
        /// URL of an OTLP/HTTP collector; the path defaults to /v1/traces. Setting it enables
        /// tracing.
        endpoint: Setting<String> = optional(collector()),
        /// Fraction of sign requests that are traced, among those without a traceparent header.
        sample_ratio: Defaulted<f64> = defaulted(ratio(), 1),
        /// CAs that may issue the collector's certificate, PEM; the system's if not set.
        ca: Setting<PathBuf> = optional(path()),
        /// File with headers to send to the collector, such as a token; one `Name: value` per line.
        headers_file: Setting<PathBuf> = optional(path()),
    }

    Raft {
        /// Interval between the leader's heartbeats, which pause while the cluster is stable; at
        /// most a fifth of the lease.
        heartbeat: Defaulted<Duration> = defaulted(duration(), time(Timing::default().heartbeat)),
        /// Obsolete: the node always behaves as with `driver`, and `builtin` only causes a warning.
        election: Defaulted<&'static str> = defaulted(word(ELECTIONS), "driver"),
        /// Obsolete and ignored. A value other than the default causes a warning.
        election_min: Defaulted<Duration> = defaulted(duration(), "350ms"),
        /// Obsolete and ignored. A value other than the default causes a warning.
        election_max: Defaulted<Duration> = defaulted(duration(), "400ms"),
        /// Time without contact after which followers suspect that the leader has failed, and an
        /// isolated node stops signing. Use the same value on all nodes.
        lease: Defaulted<Duration> = defaulted(duration(), time(Timing::default().lease)),
        /// How long a request waits for a leader.
        leader_wait: Defaulted<Duration> =
            defaulted(duration(), time(Timing::default().leader_wait)),
        /// How often a follower that has forwarded a request checks its connection to the leader. It
        /// sends the request again if the connection is dead, but not if the leader is only slow.
        forward_try: Defaulted<Duration> =
            defaulted(duration(), time(Timing::default().forward_try)),
        /// Whether this node becomes the leader whenever it can.
        preferred_leader: Defaulted<bool> = defaulted(switch(), false),
        /// Highest rules version to which this node lets the cluster upgrade; 0: the newest that
        /// all members support.
        rules_max: Defaulted<u32> = defaulted(count(), 0),
        /// Number of log entries between snapshots.
        snapshot_every: Defaulted<u64> = defaulted(positive(), 2000),
        /// Maximum growth of the Raft log between snapshots. Also the maximum size of the entries
        /// that are kept although the newest snapshot covers them.
        snapshot_bytes: Defaulted<u64> =
            defaulted(bytes(), mebibytes(DiskOptions::default().snapshot_bytes)),
    }

    Disk {
        /// Disk usage at which the node warns.
        warn_percent: Defaulted<u64> = defaulted(positive(), DiskOptions::default().warn_percent),
        /// Disk usage at which the node stops serving and gives up leadership. If this is 95 or more,
        /// the node stops only when it also has less than 6 GiB free.
        stop_percent: Defaulted<u64> = defaulted(positive(), DiskOptions::default().stop_percent),
    }
}

const FOLLOWER_REQUESTS: &[(&str, FollowerRequests)] = &[
    ("auto", FollowerRequests::Auto),
    ("redirect", FollowerRequests::Redirect),
    ("forward", FollowerRequests::Forward),
];
const TLS_VERSIONS: &[(&str, TlsVersion)] =
    &[("1.2", TlsVersion::Tls12), ("1.3", TlsVersion::Tls13)];
const STALE_CRL: &[(&str, StaleCrl)] = &[("warn", StaleCrl::Warn), ("refuse", StaleCrl::Refuse)];
const CLIENT_AUTH: &[(&str, ClientAuth)] = &[
    ("required", ClientAuth::Required),
    ("optional", ClientAuth::Optional),
];
const CHANNEL_BINDINGS: &[(&str, ChannelBinding)] = &[
    ("require", ChannelBinding::Require),
    ("prefer", ChannelBinding::Prefer),
];
const LOG_LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];
const LOG_FORMATS: &[(&str, LogFormat)] = &[("text", LogFormat::Text), ("json", LogFormat::Json)];
const ELECTIONS: &[&str] = &["driver", "builtin"];

/// Where Kubernetes mounts the token of a pod's service account.
const JWT_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Writes a duration as a user would: `2s` or `350ms`.
fn time(duration: Duration) -> String {
    if duration.subsec_millis() == 0 {
        format!("{}s", duration.as_secs())
    } else {
        format!("{}ms", duration.as_millis())
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{}MiB", bytes >> 20)
}
