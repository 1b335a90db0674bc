//! A cluster that uses the test's own certificates, with access to its files, listeners and
//! metrics.

use consigner_chaos::binary;
use consigner_chaos::cli::{Cli, CommandOutput};
use consigner_chaos::cluster::{Cluster, Setup};
use consigner_chaos::oracle::history::Clock;
use consigner_chaos::oracle::{History, RequestRecorder};
use consigner_chaos::perimeter::caller::CALL_DEADLINE;
use consigner_chaos::perimeter::credentials::{self, API_TLS, PEER_TLS};
use consigner_chaos::perimeter::{Call, Caller, Credentials, Identity, Subject};
use consigner_chaos::storm::{Chain, Steady};
use consigner_keys::development::interop_secret;
use consigner_net::ClientTls;
use consigner_rules::PublicKey;
use consigner_testkit::wait::until;
use http::Method;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Allows for a loaded machine with debug binaries.
pub const DEADLINE: Duration = Duration::from_secs(240);

/// The polling interval.
pub const POLL: Duration = Duration::from_millis(50);

/// All nodes.
pub const NODES: [u64; 3] = [1, 2, 3];

/// For tests that allow no elections but those that they cause. With the default lease, nodes on a
/// busy machine may suspect a leader that merely was not scheduled.
pub const LONG_LEASE: &str = "raft: {lease: 3s}\n";

/// A running cluster.
pub struct World {
    /// The processes.
    pub cluster: Cluster,
    /// Their authorities.
    pub credentials: Credentials,
    /// The chain that they sign for.
    pub chain: Chain,
    /// Their commands.
    pub cli: Cli,
}

impl World {
    /// Starts it with so many interop validators. In the overlay `API_TLS` and `PEER_TLS` stand for
    /// the test's own files.
    pub async fn start(overlay: &str, validators: u64) -> Self {
        Self::start_with(overlay, validators, |_| Vec::new()).await
    }

    /// With further files, or other contents of the usual ones.
    pub async fn start_with(
        overlay: &str,
        validators: u64,
        more: impl FnOnce(&Credentials) -> Vec<(String, String)>,
    ) -> Self {
        let binary = binary::under_test().unwrap();
        let credentials = Credentials::new("1");
        let (mut files, more) = (credentials.files(), more(&credentials));
        files.retain(|(name, _)| more.iter().all(|(other, _)| other != name));
        files.extend(more);

        let overlay = overlay
            .replace("API_TLS", API_TLS)
            .replace("PEER_TLS", PEER_TLS);
        let setup = Setup {
            validators,
            overlay: Some(overlay),
            private_files: files,
            ..Setup::default()
        };

        let cluster = Cluster::start_with(&binary, &setup).await.unwrap();
        let cli = Cli::new(&binary, cluster.dir());
        Self {
            cluster,
            credentials,
            chain: Chain::mainnet().unwrap(),
            cli,
        }
    }

    /// Writes files below the cluster's directory while it runs.
    pub fn lay(&self, files: &[(String, String)]) {
        credentials::lay(self.cluster.dir(), files).unwrap();
    }

    /// Issues a new client identity.
    pub fn identity(&self, stem: &str, subject: &Subject) -> Identity {
        self.credentials
            .client(self.cluster.dir(), stem, subject)
            .unwrap()
    }

    /// The certificate of `consigner dev` for operators.
    pub fn admin(&self) -> Caller {
        Caller::new(&self.cluster.manifest().admin()).unwrap()
    }

    /// The address of the API listener.
    pub fn api(&self, node: u64) -> SocketAddr {
        let entry = self
            .cluster
            .manifest()
            .nodes
            .iter()
            .find(|entry| entry.id == node)
            .unwrap();
        entry
            .api_url
            .trim_start_matches("https://")
            .parse()
            .unwrap()
    }

    /// The address of the metrics listener.
    pub fn metrics_address(&self, node: u64) -> SocketAddr {
        let entry = self
            .cluster
            .manifest()
            .nodes
            .iter()
            .find(|entry| entry.id == node)
            .unwrap();
        entry
            .metrics_url
            .trim_start_matches("http://")
            .trim_end_matches("/metrics")
            .parse()
            .unwrap()
    }

    /// A client of the nodes with its own history.
    pub fn recorder(&self) -> RequestRecorder {
        RequestRecorder::new(
            self.cluster.manifest(),
            Arc::new(History::new(Clock::start())),
        )
        .unwrap()
    }

    /// A client of the nodes with another certificate.
    pub fn recorder_for(&self, files: &ClientTls) -> Arc<RequestRecorder> {
        Arc::new(self.recorder().signing_as(files).unwrap())
    }

    /// The metrics of a node, as text.
    pub async fn metrics(&self, node: u64) -> String {
        let client = self.admin().keeping(0);
        let url = format!("http://{}/metrics", self.metrics_address(node));
        let answer = client
            .request(Method::GET, &url, &[], bytes::Bytes::new(), CALL_DEADLINE)
            .await
            .unwrap();
        String::from_utf8(answer.body.to_vec()).unwrap()
    }

    /// The sum of all series of a name whose labels contain all of these texts.
    pub async fn metric(&self, node: u64, name: &str, labels: &[&str]) -> f64 {
        let text = self.metrics(node).await;
        let series = text.lines().filter(|line| {
            let rest = line.strip_prefix(name).unwrap_or_default();
            rest.starts_with(['{', ' ']) && labels.iter().all(|label| rest.contains(label))
        });
        series
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// The node that leads.
    pub async fn leader(&self) -> u64 {
        let (admin, begun) = (self.admin(), Instant::now());
        loop {
            for node in NODES {
                if admin
                    .call(self.api(node), &Call::get("/leader"))
                    .await
                    .status()
                    == Some(200)
                {
                    return node;
                }
            }

            assert!(
                begun.elapsed() < DEADLINE,
                "nobody leads\n{}",
                self.cluster.log_tails()
            );
            tokio::time::sleep(POLL).await;
        }
    }

    /// A command that must succeed.
    pub async fn command(&self, arguments: &[&str], more: &[&str]) -> CommandOutput {
        let output = self.cli.run(arguments, more).await.unwrap();
        assert_eq!(
            output.code,
            Some(0),
            "{arguments:?} {more:?}: {}{}",
            output.stdout,
            output.stderr
        );

        output
    }
}

/// The public key of an interop validator.
pub fn key(number: u64) -> PublicKey {
    interop_secret(number).public_key()
}

/// Waits for so many more signatures of a load.
pub async fn until_signed(load: &Steady, more: usize) {
    let enough = load.signed() + more;
    until("signatures of a load", async || load.signed() >= enough).await;
}
