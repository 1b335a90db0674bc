//! `consigner connect` on Web3Signer's port.

use super::mode::ACCEPT_DELETED;
use super::old_keys;
use super::options::Options;
use super::volume::{CLIENT, KEY_MANAGER, Volume};
use crate::connect::ConnectArgs;
use crate::exit::CommandResult;
use crate::output;
use clap::{Args as _, Command, FromArgMatches as _};
use consigner_base::error::one_line;
use consigner_client::job::{failed, usage};
use consigner_client::{CallError, ClusterClient, QUICK_TIMEOUT, retry};
use consigner_node::config::Config;
use consigner_sidecar::{ConnectError, ConnectOptions, Sidecar};
use serde::de::IgnoredAny;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// How long the port stays closed while the node lists no keys.
const KEYS_WAIT_MAX: Duration = Duration::from_secs(90);

/// Where this process reaches its node. The name that others use may not resolve in the container.
pub(super) fn node_url(config: &Config) -> String {
    let listen = config.api.listener.listen;
    match &config.api.advertise_url {
        Some(url) if !listen.ip().is_unspecified() => url.clone(),
        Some(_) | None => format!("https://{}", reachable(listen)),
    }
}

pub(super) fn reachable(mut listen: SocketAddr) -> SocketAddr {
    if listen.ip().is_unspecified() {
        listen.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    listen
}

/// Returns the sidecar's options once the node lists its keys. Launchers start the validator client
/// as soon as the port is open, and some clients ask for the keys only once.
///
/// After a restart it is enough that the node can sign, because a running client's duties must not wait for new
/// keystores. The lists and `/upcheck` are then refused until those are open.
pub(super) async fn prepare(
    options: &Options,
    volume: &Volume,
    config: &Config,
    is_restart: bool,
) -> CommandResult<ConnectOptions> {
    let mut sidecar = connect_options(options, volume, config)?;
    if let (Some(manager), Some(database)) = (&mut sidecar.key_manager, &options.database) {
        manager.import_refusal =
            old_keys::import_refusal(&options.given, database, &options.database_password).await;
        if let Some(reason) = &manager.import_refusal {
            tracing::warn!("{reason}");
        }
    }
    if options.accepts_deleted {
        tracing::warn!("imports bring back deleted keys until you take {ACCEPT_DELETED} out");
    }
    if volume.has_grown()? {
        // No log level may hide this.
        output::stderr_line(
            "warning: this stand-in has grown into a cluster. If its volume were lost, the cluster's \
             CAs would be lost too, and this container would form a second cluster. Follow \
             docs/reference/web3signer.md#make-a-grown-stand-in-ordinary",
        );
    }

    let nodes = ClusterClient::new(sidecar.endpoints.clone(), &sidecar.tls, 1)?;
    let get = async |path| {
        nodes
            .get_json(path, QUICK_TIMEOUT)
            .await?
            .json::<IgnoredAny>()
    };
    let can_serve = || async {
        match get("/api/v1/eth2/publicKeys").await {
            Err(_) if is_restart && get("/ready").await.is_ok() => Ok(()),
            listed => listed.map(drop),
        }
    };
    if let Err(error) = retry(KEYS_WAIT_MAX, CallError::is_transient, can_serve).await {
        tracing::warn!(error = one_line(&error), "the node does not list its keys");
    }
    Ok(sidecar)
}

fn connect_options(
    options: &Options,
    volume: &Volume,
    config: &Config,
) -> CommandResult<ConnectOptions> {
    let matches = ConnectArgs::augment_args(Command::new("connect").no_binary_name(true))
        .try_get_matches_from(flags(options, volume, config)?)?;
    ConnectArgs::from_arg_matches(&matches)?.options()
}

fn flags(options: &Options, volume: &Volume, config: &Config) -> CommandResult<Vec<String>> {
    let cluster = volume.cluster();
    let mut endpoints = volume.endpoints()?;
    endpoints.retain(|url| Some(url) != config.api.advertise_url.as_ref());
    endpoints.insert(0, node_url(config));
    if !config.keys.source.is_empty() {
        // Until all nodes are upgraded, the others do not know which keys have left the sources.
        endpoints.truncate(1);
    }

    let cluster = cluster.display();
    let listen = options.listen;
    let hosts = options.given.texts("api.host-allowlist").join(",");
    let mut flags = vec![
        format!("--listen={listen}"),
        "--allow-non-loopback".to_owned(),
        format!("--host-allowlist={hosts}"),
        format!("--endpoint={}", endpoints.join(",")),
        format!("--ca={cluster}/{CLIENT}/ca.pem"),
        format!("--cert={cluster}/{CLIENT}/cert.pem"),
        format!("--key={cluster}/{CLIENT}/key.pem"),
        // The node's level applies. Its variable may hold one that `connect` does not take.
        "--log-level=info".to_owned(),
    ];
    if options.has_key_manager() {
        flags.extend([
            format!("--keymanager-listen={listen}"),
            format!("--keymanager-cert={cluster}/{KEY_MANAGER}/cert.pem"),
            format!("--keymanager-key={cluster}/{KEY_MANAGER}/key.pem"),
        ]);
        if options.accepts_deleted {
            flags.push("--keymanager-accept-deleted".to_owned());
        }
    }
    Ok(flags)
}

/// Serves until SIGTERM or SIGINT. SIGHUP reads the list of nodes again.
pub(super) async fn serve(
    sidecar: ConnectOptions,
    options: &Options,
    volume: &Volume,
    config: &Config,
) -> CommandResult<()> {
    let announce = |sidecar: &Sidecar| {
        if let Some(metrics) = &config.metrics
            && let Err(error) =
                volume.note_health_url(&format!("http://{}", reachable(metrics.listen)))
        {
            tracing::warn!(%error, "the volume cannot be written, so the health check will fail");
        }

        let powers = match sidecar.key_manager_listen {
            Some(_) => "sign, and import and delete keys",
            None => "sign",
        };
        // No log level may hide this.
        output::stderr_line(&format!(
            "standing in for Web3Signer on {}. THIS PORT HAS NO AUTHENTICATION: whoever reaches it \
             can {powers}. Do not publish it",
            sidecar.listen
        ));
    };

    let read_again = || {
        connect_options(options, volume, config)
            .map_err(|error| ConnectError::Usage(error.to_string()))
    };
    consigner_sidecar::until_stopped(sidecar, read_again, announce)
        .await
        .map_err(|error| match error {
            ConnectError::Usage(reason) => usage(reason),
            ConnectError::Failed(error) => failed(error),
        })
}
