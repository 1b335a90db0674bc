//! `DIR/cluster.json`, which describes the cluster that `consigner dev` runs. Its format is stable.

use consigner_base::durable;
use consigner_base::error::{Context as _, Error};
use consigner_client::{CallError, ClusterClient};
use consigner_net::ClientTls;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Name of the file in the directory of `consigner dev`.
const FILE_NAME: &str = "cluster.json";

/// The whole file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// The nodes, sorted by id.
    pub nodes: Vec<NodeEntry>,
    /// CA certificate of the API.
    pub ca: PathBuf,
    /// Certificate that may sign.
    pub client_cert: PathBuf,
    /// Its key.
    pub client_key: PathBuf,
    /// Certificate that may do everything.
    pub admin_cert: PathBuf,
    /// Its key.
    pub admin_key: PathBuf,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    pub id: u64,
    /// Process id of the current or most recent child.
    pub pid: u32,
    /// `https://127.0.0.1:PORT`.
    pub api_url: String,
    /// `host:port` for peer traffic.
    pub peer_addr: String,
    /// `http://127.0.0.1:PORT/metrics`.
    pub metrics_url: String,
    /// Log, state, snapshots.
    pub data_dir: PathBuf,
}

impl Deployment {
    /// Reads the file in `dir`.
    pub fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(FILE_NAME);
        let text = std::fs::read(&path).with_context(|| {
            format!(
                "{} cannot be read; is `consigner dev --dir` running there?",
                path.display()
            )
        })?;
        serde_json::from_slice(&text).with_context(|| {
            format!(
                "{} is not a cluster file that this version can read",
                path.display()
            )
        })
    }

    /// Atomically replaces the file in `dir`, with nodes sorted by id.
    pub fn write(&self, dir: &Path) -> Result<(), Error> {
        let path = dir.join(FILE_NAME);
        let mut sorted = self.clone();
        sorted.nodes.sort_by_key(|node| node.id);
        durable::replace(&path, &serde_json::to_vec_pretty(&sorted)?, durable::PUBLIC)
            .with_context(|| format!("{} cannot be written", path.display()))
    }

    /// The API of every node, by id.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.api_url.clone()).collect()
    }

    /// A client with the signing certificate.
    pub fn signer(&self, idle_per_host: usize) -> Result<ClusterClient, CallError> {
        ClusterClient::new(self.endpoints(), &self.signer_tls(), idle_per_host)
    }

    pub(crate) fn signer_tls(&self) -> ClientTls {
        ClientTls {
            cert: self.client_cert.clone(),
            key: self.client_key.clone(),
            ca: self.ca.clone(),
        }
    }

    /// A client with the admin certificate.
    pub fn admin(&self) -> Result<ClusterClient, CallError> {
        let tls = ClientTls {
            cert: self.admin_cert.clone(),
            key: self.admin_key.clone(),
            ca: self.ca.clone(),
        };
        ClusterClient::new(self.endpoints(), &tls, 1)
    }

    /// The node of this id.
    #[must_use]
    pub fn node(&self, id: u64) -> Option<&NodeEntry> {
        self.nodes.iter().find(|node| node.id == id)
    }
}
