//! How one node of a fleet is started.

use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The name under which every machine on loopback is called.
const LOCALHOST: &str = "localhost";

/// Where a node runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    /// Its name or address.
    pub name: String,
    /// Port of the API.
    pub port: u16,
    /// The words in front of a command that make it run there.
    pub launcher: Vec<String>,
}

impl Host {
    pub(super) fn on_loopback(port: u16) -> Self {
        Self {
            name: LOCALHOST.to_owned(),
            port,
            launcher: Vec::new(),
        }
    }

    pub(super) fn api_url(&self) -> String {
        format!("https://{}:{}", self.name, self.port)
    }

    /// As `init` takes it.
    pub(super) fn for_init(&self) -> String {
        let listens_on = if self.name == LOCALHOST {
            "=127.0.0.1"
        } else {
            ""
        };
        format!("{}:{}{listens_on}", self.name, self.port)
    }
}

/// The file that `consigner init` has written for a node, and the flags that override it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    pub node: u64,
    /// Port of the API; peers and metrics have the next two.
    pub port: u16,
    /// Its `consigner.yaml`.
    pub file: PathBuf,
    /// The folder of its data directory and its log.
    pub dir: PathBuf,
    pub(super) host: String,
    pub(super) launcher: Vec<String>,
    pub(super) flags: Vec<String>,
}

impl NodeConfig {
    /// Overrides a setting, such as `peer.listen`, for this node alone.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Display) -> Self {
        self.flags
            .push(format!("--{}={value}", key.replace('.', "-")));
        self
    }

    /// The loopback address of the listener whose port is this far above the API's.
    #[must_use]
    pub fn listener(&self, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + offset).into()
    }

    /// The URL of its API.
    #[must_use]
    pub fn api_url(&self) -> String {
        format!("https://{}:{}", self.host, self.port)
    }

    /// The URL of its metrics.
    #[must_use]
    pub fn metrics_url(&self) -> String {
        format!("http://{}/metrics", self.listener(2))
    }

    /// Its peer address.
    #[must_use]
    pub fn peer_addr(&self) -> String {
        format!("{}:{}", self.host, self.port + 1)
    }

    /// Its data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The log shared by all its processes.
    #[must_use]
    pub fn log_file(&self) -> PathBuf {
        self.dir.join("log")
    }
}
