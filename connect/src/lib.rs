//! `consigner connect`: the sidecar beside a validator client that has no client certificate.
//!
//! ```text
//! validator client --plain HTTP, loopback--> door | unix -> service -> dispatch --mutual TLS--> nodes
//!                                                              |          |  ^
//!                                                           surface     plan nodes <- ping
//! ```
//!
//! | module | what it owns |
//! |---|---|
//! | [`listen`] | where the plain side may listen |
//! | `surface` | what passes, and what never does |
//! | `service` | HTTP towards the client, limits |
//! | `plan` | whom to ask next and when: retries, hedges, redirects; pure |
//! | `dispatch` | asking, and what answers mean |
//! | `keymanager`, `credential` | calls of the key manager API, which are never repeated, and what they show |
//! | `nodes`, `ping` | who answers and who leads |
//! | `pin` | which cluster is asked, and no other |
//! | `unix`, `telemetry` | the socket file, the counters |
//!
//! Repeating a request to sign is safe: the cluster repeats the signature of a root that it has signed, and refuses another.
//! Deliberately absent: keys, signatures, any judgement of a message; slashing protection is the cluster's alone.

mod credential;
mod dispatch;
mod keymanager;
pub mod listen;
mod nodes;
mod pin;
mod ping;
mod plan;
mod service;
mod surface;
mod telemetry;
#[cfg(test)]
mod tests;
mod unix;

pub use credential::{CredentialError, CredentialFiles};
pub use listen::Listen;

use consigner_net::door::{CONNECTIONS_MAX, Door, DoorConfig, DoorLimits};
use consigner_net::{ClientTls, DoorError, HostAllowlist, TlsError};
use consigner_node::serve::telemetry::{self as exporter, MetricsService};
use dispatch::Dispatcher;
use keymanager::KeyManager;
use nodes::Nodes;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Nimbus gives up after 3 s in all.
pub const DEADLINE: Duration = Duration::from_millis(2_800);

/// A signature takes a few milliseconds. Who is silent for so long is frozen, cut off, or waits for an election; then the
/// second one costs nothing, because both wait for the same leader.
pub const TRY_TIMEOUT: Duration = Duration::from_millis(400);

/// Beyond a request's own deadline, for its answer to be written at a stop.
const DRAIN_MARGIN: Duration = Duration::from_secs(1);

/// A scraper or two.
const METRICS_CONNECTIONS_MAX: usize = 16;

/// What a sidecar is made of.
#[derive(Debug, Clone)]
pub struct ConnectOptions {
    /// The plain side.
    pub listen: Listen,
    /// Where metrics are read, if anywhere.
    pub metrics: Option<SocketAddr>,
    /// The key manager API, if it is served.
    pub key_manager: Option<KeyManagerOptions>,
    /// May these be reached from other machines.
    pub allow_non_loopback: bool,
    /// Which `Host` a client may name.
    pub hosts: HostAllowlist,
    /// `https://HOST[:PORT]` of each node.
    pub endpoints: Vec<String>,
    /// Towards the nodes.
    pub tls: ClientTls,
    /// From the head of a request to its answer.
    pub deadline: Duration,
    /// After which silence another node is asked, too.
    pub try_timeout: Duration,
    /// Follow redirects to nodes that are not among the endpoints.
    pub follow_any: bool,
}

/// The key manager API on the plain side.
#[derive(Debug, Clone)]
pub struct KeyManagerOptions {
    /// A listener of its own, or that of the signing side.
    pub listen: Listen,
    /// `https://HOST[:PORT]` where each node serves it.
    pub endpoints: Vec<String>,
    /// Towards the nodes, for these calls only.
    pub credential: CredentialFiles,
}

/// Why a sidecar does not run.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Whoever reaches the plain side signs with the sidecar's certificate.
    #[error(
        "{0} can be reached from other machines, and whoever reaches it signs with this certificate; listen on \
         127.0.0.1, or say --allow-non-loopback if a firewall or the container's network keeps others out"
    )]
    NotLoopback(String),
    /// Whoever reaches the key manager imports and deletes keys.
    #[error(
        "{0} can be reached from other machines, and whoever reaches it imports and deletes keys; listen on \
         127.0.0.1, or say --allow-non-loopback if a firewall or the container's network keeps others out"
    )]
    KeyManagerNotLoopback(String),
    /// No endpoint, or one that is no URL of a node.
    #[error("endpoint \"{0}\" is not https://HOST[:PORT]")]
    Endpoint(String),
    /// The deadlines contradict each other.
    #[error("--try-timeout must be shorter than --deadline")]
    Deadlines,
    /// The certificates cannot be used.
    #[error("cannot use the client certificate")]
    Tls(#[from] TlsError),
    /// The key manager's credential cannot be used.
    #[error(transparent)]
    Credential(#[from] CredentialError),
    /// The address is taken or not ours.
    #[error(transparent)]
    Door(#[from] DoorError),
    /// The socket file cannot be made.
    #[error("cannot listen on unix:{}", path.display())]
    Unix {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// Signals cannot be caught.
    #[error("cannot catch signals")]
    Signals(#[source] std::io::Error),
    /// A part ended by itself.
    #[error("a part of the sidecar ended unexpectedly")]
    Ended,
}

impl ConnectError {
    /// Whether the command line is to blame.
    #[must_use]
    pub const fn is_usage(&self) -> bool {
        match self {
            Self::NotLoopback(_) | Self::KeyManagerNotLoopback(_) | Self::Endpoint(_) | Self::Deadlines => true,
            Self::Tls(_) | Self::Credential(_) | Self::Door(_) | Self::Unix { .. } | Self::Signals(_) | Self::Ended => {
                false
            }
        }
    }
}

/// A sidecar that serves.
pub struct Sidecar {
    dispatcher: Arc<Dispatcher>,
    listen: Listen,
    key_manager: Option<(Listen, Arc<KeyManager>)>,
    metrics: Option<SocketAddr>,
    stop: CancellationToken,
    /// Doors, which end after `stop`.
    doors: JoinSet<usize>,
    /// Loops without an end; cut when dropped.
    _loops: JoinSet<()>,
}

impl Sidecar {
    /// Binds, then serves.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn start(options: ConnectOptions) -> Result<Self, ConnectError> {
        let nodes = check(&options)?;
        let ConnectOptions { listen, key_manager, metrics, hosts, tls, deadline, try_timeout, follow_any, .. } =
            options;
        let dispatcher = Dispatcher::new(nodes, tls, try_timeout, follow_any)?;
        let key_manager = key_manager.map(|options| manager(options, &dispatcher)).transpose()?;
        let stop = CancellationToken::new();
        let (mut doors, mut loops) = (JoinSet::new(), JoinSet::new());
        let is_shared = key_manager.as_ref().is_some_and(|(own, _)| own.is_same(&listen));
        // All are bound before the first one serves.
        let metrics_door = match metrics {
            Some(addr) => Some(bind("metrics", addr, METRICS_CONNECTIONS_MAX, deadline).await?),
            None => None,
        };
        let longest = deadline.max(keymanager::DEADLINE);
        let signing_side = Plain::bind("connect", listen, if is_shared { longest } else { deadline }).await?;
        let own_side = match &key_manager {
            Some((own, _)) if !is_shared => Some(Plain::bind("keymanager", own.clone(), longest).await?),
            _ => None,
        };
        let listen = signing_side.listen();
        let managed_at = own_side.as_ref().unwrap_or(&signing_side).listen();
        let key_manager = key_manager.map(|(_, manager)| manager);
        let mut serve = |side: Plain, signing, key_manager| {
            let hosts = matches!(side, Plain::Tcp(_)).then(|| hosts.clone());
            let service = service::Sidecar::new(dispatcher.clone(), signing, key_manager, hosts, deadline);
            doors.spawn(side.serve(service, stop.clone()));
        };
        serve(signing_side, true, key_manager.clone().filter(|_| is_shared));
        if let Some(side) = own_side {
            serve(side, false, key_manager.clone());
        }
        let key_manager = key_manager.map(|manager| (managed_at, manager));
        let metrics = metrics_door.as_ref().map(Door::local_addr);
        if let Some(door) = metrics_door {
            doors.spawn(door.serve(metrics_service(hosts, dispatcher.clone(), &mut loops), stop.clone()));
        }
        for node in 0..dispatcher.nodes().len() {
            loops.spawn(ping::keep_warm(dispatcher.clone(), node));
        }
        Ok(Self { dispatcher, listen, key_manager, metrics, stop, doors, _loops: loops })
    }

    /// Where it listens, with the port that was taken.
    #[must_use]
    pub const fn listen(&self) -> &Listen {
        &self.listen
    }

    /// Where the key manager API is served, with the port that was taken.
    #[must_use]
    pub fn key_manager(&self) -> Option<&Listen> {
        self.key_manager.as_ref().map(|(listen, _)| listen)
    }

    /// Where metrics are read, with the port that was taken.
    #[must_use]
    pub const fn metrics(&self) -> Option<SocketAddr> {
        self.metrics
    }

    /// How many nodes it knows.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.dispatcher.nodes().len()
    }

    /// Reads certificates and the token again. Requests under way keep their connections, later ones use new ones.
    ///
    /// # Errors
    /// A bad file; its side keeps what it had.
    pub fn reload(&self) -> Result<(), ConnectError> {
        let signing = self.dispatcher.reload().map_err(ConnectError::from);
        let managing = self.key_manager.as_ref().map_or(Ok(()), |(_, manager)| manager.reload());
        let reloaded = signing.and(managing.map_err(ConnectError::from));
        telemetry::reloaded(reloaded.is_ok());
        reloaded
    }

    /// Stops listening and lets requests under way finish within their deadline.
    pub async fn stop(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.doors.join_next().await {
            match ended {
                Ok(0) => {}
                Ok(cut) => tracing::warn!(cut, "connections were cut"),
                Err(error) => tracing::error!(%error, "a door ended badly"),
            }
        }
    }
}

/// Serves until SIGTERM or SIGINT, then drains; reads certificates again on SIGHUP. `announce` is called once it
/// serves.
///
/// # Errors
/// See [`ConnectError`].
pub async fn until_stopped(options: ConnectOptions, announce: impl FnOnce(&Sidecar)) -> Result<(), ConnectError> {
    let caught = |kind: SignalKind| -> Result<Signal, ConnectError> { signal(kind).map_err(ConnectError::Signals) };
    let mut terminate = caught(SignalKind::terminate())?;
    let mut interrupt = caught(SignalKind::interrupt())?;
    let mut hang_up = caught(SignalKind::hangup())?;
    exporter::recorder();
    let mut sidecar = Sidecar::start(options).await?;
    announce(&sidecar);
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = hang_up.recv() => match sidecar.reload() {
                Ok(()) => tracing::info!("certificates read again"),
                Err(error) => {
                    let error = consigner_node::report::one_line(&error);
                    tracing::error!(error, "certificates not read again; the old ones stay in use");
                }
            },
            // No door ends before it is told to.
            _ = sidecar.doors.join_next() => return Err(ConnectError::Ended),
        }
    }
    tracing::info!("stopping");
    sidecar.stop().await;
    Ok(())
}

fn check(options: &ConnectOptions) -> Result<Nodes, ConnectError> {
    let metrics = options.metrics.map(Listen::Tcp);
    let exposed = [Some(&options.listen), metrics.as_ref()].into_iter().flatten().find(|listen| !listen.is_private());
    if let Some(listen) = exposed.filter(|_| !options.allow_non_loopback) {
        return Err(ConnectError::NotLoopback(listen.to_string()));
    }
    let exposed = options.key_manager.as_ref().filter(|manager| !manager.listen.is_private());
    if let Some(manager) = exposed.filter(|_| !options.allow_non_loopback) {
        return Err(ConnectError::KeyManagerNotLoopback(manager.listen.to_string()));
    }
    if options.try_timeout >= options.deadline {
        return Err(ConnectError::Deadlines);
    }
    if options.endpoints.is_empty() {
        return Err(ConnectError::Endpoint(String::new()));
    }
    Nodes::new(&options.endpoints).map_err(ConnectError::Endpoint)
}

fn manager(options: KeyManagerOptions, signing: &Arc<Dispatcher>) -> Result<(Listen, Arc<KeyManager>), ConnectError> {
    let nodes = Nodes::new(&options.endpoints).map_err(ConnectError::Endpoint)?;
    Ok((options.listen, Arc::new(KeyManager::new(nodes, signing.clone(), options.credential)?)))
}

/// A bound listener of the plain side.
enum Plain {
    Tcp(Box<Door>),
    Unix { socket: unix::Socket, path: PathBuf, drain: Duration },
}

impl Plain {
    async fn bind(name: &str, listen: Listen, deadline: Duration) -> Result<Self, ConnectError> {
        match listen {
            Listen::Tcp(addr) => Ok(Self::Tcp(Box::new(bind(name, addr, CONNECTIONS_MAX, deadline).await?))),
            Listen::Unix(path) => match unix::Socket::bind(&path) {
                Ok(socket) => Ok(Self::Unix { socket, path, drain: deadline + DRAIN_MARGIN }),
                Err(source) => Err(ConnectError::Unix { path, source }),
            },
        }
    }

    fn listen(&self) -> Listen {
        match self {
            Self::Tcp(door) => Listen::Tcp(door.local_addr()),
            Self::Unix { path, .. } => Listen::Unix(path.clone()),
        }
    }

    async fn serve(self, service: service::Sidecar, stop: CancellationToken) -> usize {
        match self {
            Self::Tcp(door) => door.serve(service, stop).await,
            Self::Unix { socket, drain, .. } => socket.serve(service, stop, drain).await,
        }
    }
}

/// A door that lets a request take until its `deadline`, also at a stop.
async fn bind(name: &str, addr: SocketAddr, connections_max: usize, deadline: Duration) -> Result<Door, DoorError> {
    let usual = DoorLimits::default();
    let drain_timeout = deadline + DRAIN_MARGIN;
    let stall_timeout = usual.stall_timeout.max(drain_timeout);
    let limits = DoorLimits { connections_max, drain_timeout, stall_timeout, ..usual };
    Door::bind(DoorConfig { name: name.to_owned(), addr, tls: None, admit: None, limits }).await
}

fn metrics_service(hosts: HostAllowlist, dispatcher: Arc<Dispatcher>, loops: &mut JoinSet<()>) -> MetricsService {
    let recorder = exporter::recorder();
    telemetry::describe();
    let upkeep = recorder.clone();
    loops.spawn(async move {
        loop {
            tokio::time::sleep(exporter::UPKEEP_INTERVAL).await;
            upkeep.run_upkeep();
        }
    });
    let before = move || {
        telemetry::record(dispatcher.nodes());
        String::new()
    };
    MetricsService::new(recorder, hosts, Arc::new(before))
}
