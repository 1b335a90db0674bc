//! The configuration of one node of a fleet.

use consigner_testkit::settings::with_test_defaults;
use std::path::{Path, PathBuf};

/// A node's identity, ports and directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Name of its directory.
    pub name: String,
    pub node: u64,
    /// Cluster id, hexadecimal.
    pub cluster_id: String,
    /// Port of the API; peers and metrics have the next two.
    pub port: u16,
    /// The port on which it listens for peers, if a relay has the one that it advertises.
    pub peer_listen: Option<u16>,
    /// Name of its network.
    pub network: String,
    /// The section `keys.sealer`, in one line.
    pub sealer: String,
    /// Further entries of the section `keys`, in one line, each followed by a comma.
    pub keys: String,
    /// Addresses of the load balancers in front of its API.
    pub balancers: Vec<String>,
    /// `api.sign-requests-max`, unless it is the default.
    pub sign_requests_max: Option<usize>,
    /// Interop validators that it imports if the cluster lacks them.
    pub validators: u64,
    /// File with the token by which it may join a running cluster.
    pub join_token_file: Option<PathBuf>,
    /// Sections of YAML beside those written here: none of `node`, `cluster`, `network`, `api`,
    /// `peer`, `metrics`, `keymanager`, `limits`, `keys`.
    pub more: String,
}

impl NodeConfig {
    /// A node with default settings.
    #[must_use]
    pub fn new(node: u64, port: u16, cluster_id: &str) -> Self {
        let name = format!("node{node}");
        let cluster_id = cluster_id.to_owned();
        Self {
            name,
            node,
            cluster_id,
            port,
            peer_listen: None,
            network: "mainnet".to_owned(),
            sealer: "{local: {key-file: ../sealing.key}}".to_owned(),
            keys: String::new(),
            balancers: Vec::new(),
            sign_requests_max: None,
            validators: 0,
            join_token_file: None,
            more: String::new(),
        }
    }

    /// Imports these interop validators.
    #[must_use]
    pub fn with_validators(mut self, validators: u64) -> Self {
        self.validators = validators;
        self
    }

    /// May join with the token in this file.
    #[must_use]
    pub fn joining_by(mut self, token: &Path) -> Self {
        self.join_token_file = Some(token.to_owned());
        self
    }

    /// Adds an entry to the section `keys`.
    #[must_use]
    pub fn with_keys(mut self, entry: &str) -> Self {
        self.keys = format!("{}{entry}, ", self.keys);
        self
    }

    /// Adds these sections.
    #[must_use]
    pub fn with(mut self, more: &str) -> Self {
        self.more = more.to_owned();
        self
    }

    /// The URL of its API.
    #[must_use]
    pub fn api_url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// The URL of its metrics.
    #[must_use]
    pub fn metrics_url(&self) -> String {
        format!("http://127.0.0.1:{}/metrics", self.port + 2)
    }

    /// Its peer address.
    #[must_use]
    pub fn peer_addr(&self) -> String {
        format!("127.0.0.1:{}", self.port + 1)
    }

    /// `ID,NAME,PEER-HOST:PORT,API-URL`.
    #[must_use]
    pub fn member(&self) -> String {
        format!(
            "{0},node{0},{1},{2}",
            self.node,
            self.peer_addr(),
            self.api_url()
        )
    }

    /// Its directory below the fleet's.
    #[must_use]
    pub fn dir(&self, fleet: &Path) -> PathBuf {
        fleet.join(&self.name)
    }

    /// Its configuration.
    #[must_use]
    pub fn config_file(&self, fleet: &Path) -> PathBuf {
        self.dir(fleet).join("config.yaml")
    }

    /// The log shared by all its processes.
    #[must_use]
    pub fn log_file(&self, fleet: &Path) -> PathBuf {
        self.dir(fleet).join("log")
    }

    /// The text of its configuration. Paths are relative to its directory.
    #[must_use]
    pub fn config(&self) -> String {
        let Self {
            node,
            cluster_id,
            port,
            network,
            sealer,
            keys,
            balancers,
            validators,
            more,
            ..
        } = self;

        let token = self.join_token_file.as_ref();
        let token = token.map_or_else(String::new, |file| {
            format!(", join-token-file: {:?}", file.display().to_string())
        });
        let peer = self.peer_addr();
        let peer_listen = self.peer_listen.unwrap_or(port + 1);
        let metrics = port + 2;
        let url = self.api_url();
        let limit = self
            .sign_requests_max
            .map_or_else(String::new, |max| format!("\n  sign-requests-max: {max}"));

        format!(
            r#"node: {{id: {node}, name: node{node}, data-dir: data, pid-file: pid}}
cluster: {{id: "{cluster_id}"{token}}}
network: {network}
api:
  listen: 127.0.0.1:{port}
  advertise-url: "{url}"
  tls: {{cert: ../node{node}/api.pem, key: ../node{node}/api-key.pem, client-ca: ../certs/clients-ca.pem}}
  clients: [dev-client]
  admins: [dev-admin]
  balancers: {balancers:?}{limit}
peer:
  listen: 127.0.0.1:{peer_listen}
  advertise: {peer}
  tls: {{cert: ../node{node}/peer.pem, key: ../node{node}/peer-key.pem, ca: ../certs/peers-ca.pem}}
metrics: {{listen: "127.0.0.1:{metrics}"}}
keymanager: {{enabled: true, rate: {{per-second: 0}}}}
limits: {{admin: {{per-second: 0}}, keymanager: {{per-second: 0}}, failed-credentials: {{free: 0}}}}
keys: {{sealer: {sealer}, {keys}import: {{interop-count: {validators}}}}}
{more}"#,
            more = with_test_defaults(more)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_config_says_who_it_is_and_how_it_joins() {
        let node_config = NodeConfig::new(4, 20_030, "00")
            .with_validators(2)
            .joining_by(Path::new("/t/join"))
            .with("raft: {snapshot-every: 7}\n");

        assert_eq!(
            node_config.member(),
            "4,node4,127.0.0.1:20031,https://127.0.0.1:20030"
        );

        let config = node_config.config();
        for part in [
            "id: 4, name: node4",
            "join-token-file: \"/t/join\"",
            "interop-count: 2",
            "snapshot-every: 7}",
        ] {
            assert!(config.contains(part), "{part} in {config}");
        }

        assert!(
            !NodeConfig::new(1, 20_000, "00")
                .config()
                .contains("join-token-file")
        );
    }
}
