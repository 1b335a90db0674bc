//! An independent reader of the `cluster.json` that `consigner dev` writes.

use consigner_net::ClientTls;
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// The contents of `cluster.json`.
#[derive(Debug, Clone, Deserialize)]
pub struct Manifest {
    /// Sorted by id.
    pub nodes: Vec<NodeEntry>,
    ca: PathBuf,
    client_cert: PathBuf,
    client_key: PathBuf,
    admin_cert: PathBuf,
    admin_key: PathBuf,
}

/// One node.
#[derive(Debug, Clone, Deserialize)]
pub struct NodeEntry {
    pub id: u64,
    /// The id of its current or most recent process.
    pub pid: u32,
    /// `https://127.0.0.1:PORT`.
    pub api_url: String,
    /// `http://127.0.0.1:PORT/metrics`.
    pub metrics_url: String,
}

impl Manifest {
    /// Reads the file from a cluster's directory.
    pub fn read(dir: &Path) -> std::io::Result<Self> {
        let text = std::fs::read(dir.join("cluster.json"))?;
        serde_json::from_slice(&text).map_err(std::io::Error::other)
    }

    /// The certificate that may sign.
    #[must_use]
    pub fn client(&self) -> ClientTls {
        ClientTls {
            cert: self.client_cert.clone(),
            key: self.client_key.clone(),
            ca: self.ca.clone(),
        }
    }

    /// The certificate that may do everything.
    #[must_use]
    pub fn admin(&self) -> ClientTls {
        ClientTls {
            cert: self.admin_cert.clone(),
            key: self.admin_key.clone(),
            ca: self.ca.clone(),
        }
    }

    /// The process of a node.
    #[must_use]
    pub fn pid(&self, id: u64) -> Option<u32> {
        self.nodes
            .iter()
            .find(|node| node.id == id)
            .map(|node| node.pid)
    }
}
