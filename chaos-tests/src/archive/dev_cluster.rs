//! A cluster of `consigner dev`, for the measurement of throughput: `consigner bench` signs for
//! epochs far ahead of the clock, which only development nodes allow.

use super::ArchiveError;
use crate::oracle::history::Clock;
use crate::oracle::recorder::Address;
use crate::oracle::{History, RequestRecorder};
use consigner_net::{ClientTls, TlsError};
use consigner_testkit::cluster::Dev;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::command;
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// Three running nodes, killed on drop.
pub(super) struct DevCluster {
    _dev: Dev,
    manifest: Manifest,
    home: TempDir,
}

/// The contents of `cluster.json`.
#[derive(Deserialize)]
struct Manifest {
    nodes: Vec<NodeEntry>,
    ca: PathBuf,
    admin_cert: PathBuf,
    admin_key: PathBuf,
}

#[derive(Deserialize)]
struct NodeEntry {
    id: u64,
    pid: u32,
    api_url: String,
}

impl DevCluster {
    /// Starts the nodes with so many interop validators, and waits until all are ready.
    pub async fn start(
        binary: &Path,
        validators: u64,
        overlay: &str,
    ) -> Result<Self, ArchiveError> {
        let home = TempDir::with_prefix("consigner-chaos-")?;
        let file = home.path().join("overlay.yaml");
        std::fs::write(&file, overlay)?;

        let arguments = [
            &format!("--base-port={}", reserve_nodes(3)),
            &format!("--validators={validators}"),
            "--config-overlay",
            &file.to_string_lossy(),
        ];
        let mut dev = Dev::spawn(command(binary), home.path(), &arguments)?;
        let started = tokio::task::spawn_blocking(move || (dev.becomes_ready(), dev)).await;
        let (is_ready, mut dev) = started.map_err(io::Error::other)?;
        if !is_ready {
            return Err(ArchiveError::Broken {
                what: "consigner dev",
                why: dev.diagnostics(),
            });
        }

        let manifest = std::fs::read(home.path().join("cluster.json"))?;
        Ok(Self {
            _dev: dev,
            manifest: serde_json::from_slice(&manifest).map_err(io::Error::from)?,
            home,
        })
    }

    pub fn dir(&self) -> &Path {
        self.home.path()
    }

    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.manifest.nodes.iter().map(|node| node.pid)
    }

    /// A client of all nodes, with the operator's certificate.
    pub fn recorder(&self) -> Result<RequestRecorder, TlsError> {
        let operator = ClientTls {
            cert: self.manifest.admin_cert.clone(),
            key: self.manifest.admin_key.clone(),
            ca: self.manifest.ca.clone(),
        };
        let addresses = self.manifest.nodes.iter().map(|node| Address {
            node: node.id,
            url: node.api_url.clone(),
        });

        let history = Arc::new(History::new(Clock::start()));
        RequestRecorder::to(addresses.collect(), &operator, &operator, history)
    }
}
