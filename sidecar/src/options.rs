//! The sidecar's options and start-up errors.

use crate::credential::CredentialFiles;
use crate::listen::Listen;
use consigner_base::error::Error;
use consigner_net::{ClientTls, HostAllowlist, IpAllowlist};
use std::net::SocketAddr;
use std::time::Duration;

/// The settings of a sidecar.
#[derive(Debug, Clone)]
pub struct ConnectOptions {
    /// Where validator clients connect, without TLS.
    pub listen: Listen,
    /// Where metrics are read, if anywhere.
    pub metrics: Option<MetricsOptions>,
    /// The key manager API, if it is served.
    pub key_manager: Option<KeyManagerOptions>,
    /// Whether the listeners may be reachable from other machines.
    pub allow_non_loopback: bool,
    /// Which `Host` a client may name.
    pub hosts: HostAllowlist,
    /// `https://HOST[:PORT]` of each node.
    pub endpoints: Vec<String>,
    /// The client certificate that the sidecar presents to the nodes.
    pub tls: ClientTls,
    /// Whether that certificate may be an administrator's.
    pub may_be_admin: bool,
    /// The time allowed for an answer: from the arrival of an urgent request, and from the first
    /// attempt of any other. Nimbus gives up after 3 s in total.
    pub deadline: Duration,
    /// How long to wait for a node that answers pings, before another node may be asked too. A node counts as
    /// silent if a ping exceeds the node's usual round trip by a quarter of this time.
    pub try_timeout: Duration,
    /// Nodes whose round trips are within this of each other count as equally near.
    pub tie_margin: Duration,
    /// The bytes of memory that the process may have, if that is known.
    pub memory_limit: Option<u64>,
    /// Follow redirects to nodes that are not among the endpoints.
    pub follow_any: bool,
}

/// The metrics of a sidecar.
#[derive(Debug, Clone)]
pub struct MetricsOptions {
    pub listen: SocketAddr,
    /// Which `Host` a scraper may name.
    pub hosts: HostAllowlist,
    /// Who may connect, if `consigner init` has set up the metrics. The operator has not chosen
    /// their port in that case, so the sidecar starts even if the port is taken.
    pub callers: Option<IpAllowlist>,
    /// How many lines the log of the process has dropped.
    pub log_lines_dropped: fn() -> u64,
}

impl MetricsOptions {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.listen, &self.hosts, &self.callers) == (other.listen, &other.hosts, &other.callers)
    }
}

/// The key manager API of a sidecar.
#[derive(Debug, Clone)]
pub struct KeyManagerOptions {
    /// A listener of its own, or the one for signing.
    pub listen: Listen,
    /// `https://HOST[:PORT]` where each node serves it.
    pub endpoints: Vec<String>,
    /// The credential that is presented to the nodes, for key manager calls only.
    pub credential: CredentialFiles,
    /// Whether imports may bring back keys that were deleted from the cluster.
    pub accept_deleted: bool,
    /// If set, every import is refused with this reason.
    pub import_refusal: Option<String>,
}

/// Why a sidecar does not run.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// A file, an address or a system call failed.
    #[error("{0}")]
    Failed(Error),
}

impl From<Error> for ConnectError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl ConnectOptions {
    pub(crate) fn check(&self) -> Result<(), ConnectError> {
        let signing_risk = "can request signatures with the sidecar's certificate";
        self.require_local_listener(&self.listen, signing_risk)?;
        if let Some(metrics) = self
            .metrics
            .as_ref()
            .filter(|options| options.callers.is_none())
        {
            self.require_local_listener(
                &Listen::Tcp(metrics.listen),
                "can read the sidecar's metrics",
            )?;
        }
        if let Some(key_manager) = &self.key_manager {
            self.require_local_listener(&key_manager.listen, "can import and delete keys")?;
        }

        if self.try_timeout >= self.deadline {
            return Err(ConnectError::Usage(
                "--try-timeout must be shorter than --deadline".to_owned(),
            ));
        }

        Ok(())
    }

    fn require_local_listener(&self, listen: &Listen, risk: &str) -> Result<(), ConnectError> {
        if listen.is_private() || self.allow_non_loopback {
            return Ok(());
        }

        Err(ConnectError::Usage(format!(
            "{listen} can be reached from other machines, and anyone who connects to it {risk}. \
             Listen on 127.0.0.1, or pass --allow-non-loopback if a firewall or the container's \
             network keeps others out"
        )))
    }
}
