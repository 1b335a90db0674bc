//! `consigner connect`.

use super::access::AccessArgs;
use super::exit::{CommandResult, Exit};
use super::{output, sidecar_metrics};
use clap::Args;
use consigner_client::job::usage;
use consigner_dev::deployment::Deployment;
use consigner_keys::keystore::MemoryLimit;
use consigner_net::{ClientTls, HostAllowlist};
use consigner_node::config::{LogConfig, LogFormat, values};
use consigner_node::serve::logging;
use consigner_node::serve::token::read_token;
use consigner_sidecar::{
    self as connect, ConnectError, ConnectOptions, CredentialFiles, KeyManagerOptions, Listen,
    MetricsOptions,
};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// `consigner connect`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ConnectArgs {
    /// Where the validator client connects, without TLS: IP:PORT or unix:PATH
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9900", value_parser = parse_listen)]
    listen: Listen,
    /// URLs of all nodes, comma-separated, e.g. https://node1.example:9000 [env:
    /// CONSIGNER_ENDPOINT]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    endpoint: Vec<String>,
    /// CA certificates that issued the nodes' certificates, PEM [env: CONSIGNER_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The validator client's certificate, PEM [env: CONSIGNER_CERT]
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Its private key, PEM [env: CONSIGNER_KEY]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// YAML file with endpoint, ca, cert and key. Unlike other commands, the sidecar has no default
    /// profile [env: CONSIGNER_PROFILE]
    #[arg(long, value_name = "FILE|NAME")]
    profile: Option<PathBuf>,
    /// Directory of `consigner dev`, instead of the five options above
    #[arg(long, value_name = "DIR", conflicts_with_all = ["endpoint", "ca", "cert", "key"])]
    dir: Option<PathBuf>,
    /// Time limit of a request; keep it below the client's timeout (Nimbus: 3 s). For blocks,
    /// attestations and other urgent duties it counts from their arrival, and for other requests from
    /// their first try. An execution payload gets at least 6 s
    #[arg(long, value_name = "TIME", default_value = "2800ms", value_parser = parse_duration)]
    deadline: Duration,
    /// How long to wait for a node's answer before another node is asked too. The wait ends earlier
    /// if the node's answer to a ping is late by a quarter of this time
    #[arg(long, value_name = "TIME", default_value = "400ms", value_parser = parse_duration)]
    try_timeout: Duration,
    /// Follow redirects to nodes that are not among the endpoints, if the CA issued their
    /// certificates
    #[arg(long)]
    follow_any: bool,
    /// Allow an address that other machines can reach. Anyone who connects there can sign with this
    /// certificate
    #[arg(long)]
    allow_non_loopback: bool,
    /// Host names that clients may use besides localhost and loopback addresses
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    host_allowlist: Vec<String>,
    /// Serve metrics at http://IP:PORT/metrics [default: the address in metrics.yaml, in the folder of --profile]
    #[arg(long, value_name = "IP:PORT", value_parser = parse_address)]
    metrics_listen: Option<SocketAddr>,
    /// Lowest severity that is logged: error, warn, info, debug, trace
    #[arg(long, value_name = "LEVEL", default_value = "info", env = "CONSIGNER_LOG_LEVEL", value_parser = parse_log_level)]
    log_level: String,
    #[command(flatten)]
    keymanager: KeyManagerArgs,
}

/// None of these is read from the environment or a profile, so that the key manager is never
/// enabled by accident.
#[derive(Debug, Args)]
#[command(next_help_heading = "Key manager")]
struct KeyManagerArgs {
    /// Serve the key manager API without TLS: IP:PORT or unix:PATH, which may be the same as
    /// --listen. Anyone who connects there can import and delete keys
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    keymanager_listen: Option<Listen>,
    /// A certificate that may manage keys, PEM; used for these calls only [default with --dir: the
    /// administrator's]
    #[arg(long, value_name = "FILE", requires_all = ["keymanager_listen", "keymanager_key"])]
    keymanager_cert: Option<PathBuf>,
    /// Its private key, PEM
    #[arg(long, value_name = "FILE", requires = "keymanager_cert")]
    keymanager_key: Option<PathBuf>,
    /// A bearer token for these calls, in addition to the certificate or instead of it
    #[arg(long, value_name = "FILE", requires = "keymanager_listen")]
    keymanager_token_file: Option<PathBuf>,
    /// URLs of the nodes' keymanager.listen, if they have one, comma-separated [default: those of
    /// --endpoint]
    #[arg(
        long,
        value_name = "URL",
        value_delimiter = ',',
        requires = "keymanager_listen"
    )]
    keymanager_endpoint: Vec<String>,
    /// CA certificates that issued the certificates of those listeners, PEM [default: --ca]
    #[arg(long, value_name = "FILE", requires = "keymanager_listen")]
    keymanager_ca: Option<PathBuf>,
    /// Let imports bring back keys that were deleted from the cluster, and answer a repeated deletion
    /// with `deleted`. Use it only while no other signer has those keys
    #[arg(long, requires = "keymanager_listen")]
    keymanager_accept_deleted: bool,
}

const EXAMPLES: &str = "Examples:
  consigner connect --profile cluster/clients/validator/profile.yaml
  consigner connect --endpoint https://n1:9000,https://n2:9000,https://n3:9000 \\
    --ca ca.pem --cert vc.pem --key vc-key.pem
  consigner connect --dir ./consigner-dev
  consigner connect --listen unix:/run/consigner/connect.sock --dir ./consigner-dev
  consigner connect --dir ./consigner-dev --keymanager-listen 127.0.0.1:9900

Then start the client on the same machine, with a new data folder and no keystores:
  Prysm      --validators-external-signer-url=http://127.0.0.1:9900
             --validators-external-signer-public-keys=http://127.0.0.1:9900/api/v1/eth2/publicKeys
  Nimbus     --web3-signer-url=http://127.0.0.1:9900
  Lodestar   --externalSigner.url http://127.0.0.1:9900 --externalSigner.fetch
  Grandine   --web3signer-urls http://127.0.0.1:9900
  Vero       --remote-signer-url http://127.0.0.1:9900
  Teku       --validators-external-signer-url=http://127.0.0.1:9900
             --validators-external-signer-public-keys=external-signer
  Lighthouse url: http://127.0.0.1:9900 in validator_definitions.yml, and --disable-auto-discover

Certificates and the token are read again when they change, and on SIGHUP, which also reads the profile's endpoints.
SIGTERM lets requests finish.
Exit codes: 0 stopped as asked, 1 failed, 2 usage (also: an address that is not loopback).";

/// Round trips within one site differ by less, and those to the next site by more.
const TIE_MARGIN: Duration = Duration::from_millis(5);

/// The loopback host names, which are always on the host allowlist.
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

fn parse_listen(text: &str) -> Result<Listen, String> {
    let listen = match text.strip_prefix("unix:") {
        Some(path) => (!path.is_empty()).then(|| Listen::Unix(path.into())),
        None => values::listen(text).map(Listen::Tcp),
    };
    listen.ok_or_else(|| "expected IP:PORT or unix:PATH".to_owned())
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    values::listen(text).ok_or_else(|| "not IP:PORT".to_owned())
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    values::duration(text)
        .ok_or_else(|| "expected a duration with a unit, such as 400ms or 2s".to_owned())
}

fn parse_log_level(text: &str) -> Result<String, String> {
    let known = values::word(text, &["error", "warn", "info", "debug", "trace"]);
    known
        .map(str::to_owned)
        .ok_or_else(|| "expected one of error, warn, info, debug, trace".to_owned())
}

impl ConnectArgs {
    pub(crate) fn options(&self) -> CommandResult<ConnectOptions> {
        let (endpoints, tls) = self.endpoints_and_tls()?;
        let hosts = self.build_host_allowlist()?;
        let metrics = self.metrics_listen.map(|listen| MetricsOptions {
            listen,
            hosts: hosts.clone(),
            callers: None,
            log_lines_dropped: logging::dropped,
        });
        Ok(ConnectOptions {
            hosts,
            key_manager: self.key_manager_options(&endpoints, &tls)?,
            listen: self.listen.clone(),
            metrics: metrics.or_else(|| sidecar_metrics::beside(self.profile.as_ref()?)),
            allow_non_loopback: self.allow_non_loopback,
            endpoints,
            tls,
            may_be_admin: self.cert.is_some() || self.profile.is_some() || self.dir.is_some(),
            deadline: self.deadline,
            try_timeout: self.try_timeout,
            tie_margin: TIE_MARGIN,
            memory_limit: MemoryLimit::now().map(|limit| limit.limit),
            follow_any: self.follow_any,
        })
    }

    fn endpoints_and_tls(&self) -> CommandResult<(Vec<String>, ClientTls)> {
        if let Some(dir) = self
            .dir
            .as_deref()
            .filter(|dir| consigner_directory::is_init_directory(dir))
        {
            return Err(usage(format!(
                "--dir {0} would sign with the administrator's certificate. Use a client's files \
                 instead: --profile {0}/clients/NAME/profile.yaml, which `consigner init update` writes",
                dir.display()
            )));
        }

        let access = AccessArgs {
            endpoint: self.endpoint.clone(),
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
            profile: self.profile.clone(),
            dir: self.dir.clone(),
            json: false,
        };
        // Do not fall back to the default profile. It holds an operator's certificate, which must
        // not end up behind an unauthenticated port by accident.
        let Some(deployment) = access.dev_deployment()? else {
            return access.endpoints_and_tls(false);
        };

        let endpoints = deployment.endpoints();
        let Deployment {
            ca,
            client_cert: cert,
            client_key: key,
            ..
        } = deployment;
        Ok((endpoints, ClientTls { cert, key, ca }))
    }

    fn key_manager_options(
        &self,
        endpoints: &[String],
        signing: &ClientTls,
    ) -> CommandResult<Option<KeyManagerOptions>> {
        let args = &self.keymanager;
        let Some(listen) = args.keymanager_listen.clone() else {
            return Ok(None);
        };

        let token = args.keymanager_token_file.clone();
        let mut identity = args
            .keymanager_cert
            .clone()
            .zip(args.keymanager_key.clone());
        if identity.is_none() && token.is_none() {
            let Some(dir) = &self.dir else {
                return Err(usage(
                    "--keymanager-listen needs a credential of its own: --keymanager-cert with \
                     --keymanager-key, --keymanager-token-file, or both. The certificate given \
                     with --cert is used only for signing",
                ));
            };
            let deployment = Deployment::read(dir)?;
            identity = Some((deployment.admin_cert, deployment.admin_key));
        }

        let ca = args
            .keymanager_ca
            .clone()
            .unwrap_or_else(|| signing.ca.clone());
        let endpoints = if args.keymanager_endpoint.is_empty() {
            endpoints
        } else {
            &args.keymanager_endpoint
        };
        let credential = CredentialFiles {
            ca,
            identity,
            token,
            read_token,
        };

        Ok(Some(KeyManagerOptions {
            listen,
            endpoints: endpoints.to_vec(),
            credential,
            accept_deleted: args.keymanager_accept_deleted,
            import_refusal: None,
        }))
    }

    /// Builds the host allowlist from the loopback names, the listen addresses and
    /// `--host-allowlist`. A wildcard is passed on alone, because it must be the only entry.
    fn build_host_allowlist(&self) -> CommandResult<HostAllowlist> {
        let wildcard = matches!(self.host_allowlist.as_slice(), [only] if matches!(only.as_str(), "*" | "all"));
        let mut hosts = self.host_allowlist.clone();
        if !wildcard {
            hosts.extend(LOOPBACK_HOSTS.map(str::to_owned));
            let listeners = [
                Some(&self.listen),
                self.keymanager.keymanager_listen.as_ref(),
            ]
            .into_iter()
            .flatten();
            let addresses = listeners.filter_map(|listen| match listen {
                Listen::Tcp(addr) => Some(*addr),
                Listen::Unix(_) => None,
            });
            let addresses = addresses.chain(self.metrics_listen);
            // The allowlist accepts an IPv6 address without brackets.
            hosts.extend(addresses.map(|addr| addr.ip().to_string()));
        }

        HostAllowlist::parse(&hosts).map_err(usage)
    }
}

/// Runs the command.
pub async fn main(args: ConnectArgs) -> CommandResult {
    logging::start(&LogConfig {
        level: args.log_level.clone(),
        format: LogFormat::Text,
    });

    // The process holds the client's private key.
    let hardening = consigner_keys::harden_process();
    if !hardening.is_complete() {
        tracing::warn!("{hardening}");
    }

    let options = args.options()?;
    let read_again = || {
        args.options()
            .map_err(|error| ConnectError::Usage(error.to_string()))
    };
    let announce = |sidecar: &connect::Sidecar| {
        let mut text = format!(
            "connect: listening on {}, {} nodes",
            sidecar.listen,
            sidecar.node_count()
        );
        text.extend(
            sidecar
                .metrics()
                .map(|metrics| format!("\nconnect: metrics on http://{metrics}/metrics")),
        );
        text.extend(
            sidecar
                .key_manager_listen
                .as_ref()
                .map(|listen| format!("\nconnect: key manager on {listen}")),
        );

        // Print from another thread: standard output may be the same stalled pipe as the log, and
        // this task must keep handling signals.
        if let Err(error) = std::thread::Builder::new().spawn(move || output::line(&text)) {
            tracing::warn!(%error, "cannot print the listen address to standard output");
        }
    };

    match connect::until_stopped(options, read_again, announce).await {
        Ok(()) => Ok(Exit::Done),
        Err(ConnectError::Usage(reason)) => Err(usage(reason)),
        Err(ConnectError::Failed(error)) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_and_socket_files_are_private() {
        let cases = [
            ("127.0.0.1:9900", true),
            ("127.8.9.10:0", true),
            ("localhost:9900", true),
            ("[::1]:9900", true),
            ("[::ffff:127.0.0.1]:9900", true),
            ("unix:/run/consigner.sock", true),
            ("0.0.0.0:9900", false),
            ("[::]:9900", false),
            ("10.0.0.1:9900", false),
            ("[::ffff:10.0.0.1]:9900", false),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_listen(text).unwrap().is_private(), expected, "{text}");
        }
    }

    #[test]
    fn what_is_no_address_is_refused() {
        for text in [
            "",
            "unix:",
            "9900",
            "127.0.0.1",
            "signer.example:9900",
            "http://127.0.0.1:9900",
        ] {
            assert_eq!(parse_listen(text).ok(), None, "{text:?}");
        }
    }
}
