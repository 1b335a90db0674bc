//! The steps by which an operator makes a cluster with `consigner init`. Each returns its command,
//! because tests differ in how they run one and in what a failure means.

use crate::pki::{Identity, write_secret};
use crate::process::command;
use std::fmt::Display;
use std::fs;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory that `init` writes, in the operator's working directory.
const CLUSTER_DIR: &str = "cluster";

/// Imports the keys of [`Operator::write_keys`].
pub const IMPORT: &str = "keys import --web3signer-config keys";

/// An operator's program and working directory.
#[derive(Debug, Clone)]
pub struct Operator {
    binary: PathBuf,
    home: PathBuf,
}

impl Operator {
    #[must_use]
    pub fn new(binary: &Path, home: &Path) -> Self {
        Self {
            // Its commands run in another directory.
            binary: std::path::absolute(binary).unwrap(),
            home: home.to_owned(),
        }
    }

    /// `consigner LINE`, in the working directory. No argument may contain a space.
    #[must_use]
    pub fn command(&self, line: &str) -> Command {
        let mut command = command(&self.binary);
        command
            .args(line.split_whitespace())
            .current_dir(&self.home);
        command
    }

    /// Like [`Self::command`], for the cluster.
    #[must_use]
    pub fn on_cluster(&self, line: &str) -> Command {
        self.command(&format!("{line} --dir {CLUSTER_DIR}"))
    }

    /// Writes the file of a private network, and returns the flags of `init` that choose it.
    pub fn write_network(
        &self,
        file: &str,
        genesis_time: u64,
        validators_root: impl Display,
    ) -> io::Result<String> {
        fs::write(self.home.join("network.yaml"), file)?;
        Ok(format!(
            "--network network.yaml --genesis-time {genesis_time} \
             --genesis-validators-root {validators_root}"
        ))
    }

    /// Writes the cluster's directory, for nodes on these hosts.
    #[must_use]
    pub fn init(&self, hosts: &[String], flags: &str) -> Command {
        let hosts = hosts.join(",");
        self.command(&format!("init --to {CLUSTER_DIR} --host {hosts} {flags}"))
    }

    /// Replaces the settings of all nodes. The command brings them into the nodes' files.
    pub fn configure(&self, settings: &str) -> io::Result<Command> {
        fs::write(self.cluster_dir().join("shared.yaml"), settings)?;
        Ok(self.on_cluster("init update"))
    }

    /// Forms the cluster of nodes that have been started.
    #[must_use]
    pub fn form(&self) -> Command {
        self.on_cluster("cluster init --wait 3min")
    }

    /// Writes a key file of Web3Signer for each secret, which is given in hexadecimal.
    pub fn write_keys(
        &self,
        secrets: impl IntoIterator<Item = impl Deref<Target = String>>,
    ) -> io::Result<()> {
        let dir = self.home.join("keys");
        fs::create_dir_all(&dir)?;

        for (number, secret) in secrets.into_iter().enumerate() {
            let text = format!("type: file-raw\nprivateKey: \"{}\"\n", *secret);
            write_secret(&dir.join(format!("{number}.yaml")), &text);
        }
        Ok(())
    }

    #[must_use]
    pub fn cluster_dir(&self) -> PathBuf {
        self.home.join(CLUSTER_DIR)
    }

    /// The configuration file of a node.
    #[must_use]
    pub fn node_config(&self, id: u64) -> PathBuf {
        self.cluster_dir().join(format!("node{id}/consigner.yaml"))
    }

    /// The certificate in a caller's folder, such as `admin`, and the CA that the caller trusts.
    #[must_use]
    pub fn credentials(&self, folder: &str) -> (Identity, PathBuf) {
        let folder = self.cluster_dir().join(folder);
        let identity = Identity {
            cert: folder.join("cert.pem"),
            key: folder.join("key.pem"),
        };
        (identity, folder.join("ca.pem"))
    }
}
