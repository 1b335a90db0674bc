//! A cluster with a client and a command line, for tests without a storm.

use bytes::Bytes;
use consigner_chaos::binary;
use consigner_chaos::cli::{Cli, CommandOutput};
use consigner_chaos::cluster::{Cluster, Setup};
use consigner_chaos::faults::until_restarted;
use consigner_chaos::oracle::history::Clock;
use consigner_chaos::oracle::{History, RequestRecorder};
use consigner_chaos::storm::Chain;
use http::Method;
use rustix::process::Signal;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of an admin call; a key change waits for every member.
const CALL_DEADLINE: Duration = Duration::from_secs(120);

/// A running cluster and everything that a test needs of it.
pub struct Bench {
    /// The processes.
    pub cluster: Cluster,
    /// Sends requests to the nodes.
    pub recorder: Arc<RequestRecorder>,
    /// Their commands.
    pub cli: Cli,
    /// The chain that they sign for.
    pub chain: Chain,
}

impl Bench {
    /// Starts the cluster; admin calls carry the token, if given.
    pub async fn start(setup: &Setup, token: Option<&str>) -> Self {
        let binary = binary::under_test().unwrap();
        let cluster = Cluster::start_with(&binary, setup).await.unwrap();

        let recorder =
            RequestRecorder::new(cluster.manifest(), Arc::new(History::new(Clock::start())))
                .unwrap();
        let recorder = Arc::new(match token {
            Some(token) => recorder.with_bearer(token),
            None => recorder,
        });
        let cli = Cli::new(&binary, cluster.dir());

        Self {
            cluster,
            recorder,
            cli,
            chain: Chain::mainnet().unwrap(),
        }
    }

    /// Kills nodes at once and waits until all are ready again.
    pub async fn restart(&self, nodes: &[u64]) {
        let victims = self.kill(nodes);
        until_restarted(&self.cluster, &self.recorder, &victims)
            .await
            .unwrap();
    }

    /// Kills nodes at once; the supervisor starts them again.
    pub fn kill(&self, nodes: &[u64]) -> Vec<(u64, u32)> {
        let victims: Vec<(u64, u32)> = nodes
            .iter()
            .map(|node| (*node, self.cluster.pid(*node).unwrap()))
            .collect();

        for (_, pid) in &victims {
            self.cluster.signal(*pid, Signal::KILL).unwrap();
        }

        victims
    }

    /// An operator's call; status and body.
    pub async fn operate(
        &self,
        node: u64,
        method: Method,
        path: &str,
        body: String,
    ) -> (u16, Vec<u8>) {
        let answer = self
            .recorder
            .operate(node, method, path, body.into(), CALL_DEADLINE)
            .await
            .unwrap();
        (answer.status.as_u16(), answer.body.to_vec())
    }

    /// An operator's call with another token than usual; status and body.
    pub async fn operate_with(
        &self,
        token: &str,
        node: u64,
        method: Method,
        path: &str,
    ) -> (u16, Vec<u8>) {
        let recorder = RequestRecorder::new(
            self.cluster.manifest(),
            Arc::new(History::new(Clock::start())),
        )
        .unwrap();

        let answer = recorder
            .with_bearer(token)
            .operate(node, method, path, Bytes::new(), CALL_DEADLINE)
            .await
            .unwrap();
        (answer.status.as_u16(), answer.body.to_vec())
    }

    /// An operator's call that must succeed.
    pub async fn must(&self, node: u64, method: Method, path: &str, body: String) -> Value {
        let (status, body) = self.operate(node, method, path, body).await;
        assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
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
