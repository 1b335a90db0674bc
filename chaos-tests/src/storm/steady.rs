//! A steady load without conflicts: one client per key, each message above the previous one. Any
//! answer other than 200 is a failure.
//!
//! It rotates through the nodes, and through blocks, votes and non-slashable messages.

use super::body::{Chain, UNSLASHABLE, vote_for};
use crate::oracle::recorder::Agent;
use crate::oracle::{Content, Message, Phase, RequestRecorder};
use crate::rng::Rng;
use consigner_rules::{Epoch, PublicKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The pause between two requests of a client; this is only background load.
const PAUSE: Duration = Duration::from_millis(25);

/// A running load.
#[derive(Debug)]
pub struct Steady {
    recorder: Arc<RequestRecorder>,
    keys: Vec<PublicKey>,
    begun: Duration,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

impl Steady {
    /// Starts the load on these nodes.
    #[must_use]
    pub fn start(
        recorder: &Arc<RequestRecorder>,
        chain: &Chain,
        keys: &[PublicKey],
        nodes: &[u64],
    ) -> Self {
        let (stop, _) = watch::channel(false);
        let mut clients = JoinSet::new();
        for (number, key) in keys.iter().enumerate() {
            let client = Client {
                recorder: recorder.clone(),
                chain: chain.clone(),
                key: *key,
                nodes: nodes.to_vec(),
                rng: Rng::new(number as u64),
                epoch: 0,
            };
            clients.spawn(client.run(stop.subscribe()));
        }

        let begun = recorder.history().clock().now();
        Self {
            recorder: recorder.clone(),
            keys: keys.to_vec(),
            begun,
            stop,
            clients,
        }
    }

    /// How many requests were answered with a signature so far.
    #[must_use]
    pub fn signed(&self) -> usize {
        self.recorder
            .history()
            .exchanges()
            .iter()
            .filter(|exchange| self.is_own(exchange) && exchange.is_ok())
            .count()
    }

    /// Stops, and returns the number of signatures and all failures.
    pub async fn stop(mut self) -> (usize, Vec<String>) {
        let _ended_already = self.stop.send(true);
        while self.clients.join_next().await.is_some() {}

        let exchanges = self.recorder.history().exchanges();
        let failed = exchanges
            .iter()
            .filter(|exchange| self.is_own(exchange) && !exchange.is_ok());
        (self.signed(), failed.map(ToString::to_string).collect())
    }

    fn is_own(&self, exchange: &crate::oracle::Exchange) -> bool {
        exchange.sent_at >= self.begun && self.keys.contains(&exchange.message.validator)
    }
}

struct Client {
    recorder: Arc<RequestRecorder>,
    chain: Chain,
    key: PublicKey,
    nodes: Vec<u64>,
    rng: Rng,
    epoch: Epoch,
}

impl Client {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        while !*stopped.borrow() {
            let Some(message) = self.next() else { return };
            let node = self
                .nodes
                .get(self.rng.index(self.nodes.len()))
                .copied()
                .unwrap_or(1);
            let _reply = self
                .recorder
                .ask(node, &message, Agent::Unknown, Phase::Storm)
                .await;
            let _elapsed = timeout(PAUSE, stopped.changed()).await;
        }
    }

    fn next(&mut self) -> Option<Arc<Message>> {
        self.epoch = self.chain.epoch_after(self.epoch);
        let content = match self.rng.below(3) {
            0 => self.chain.block_of(self.epoch),
            1 => vote_for(self.epoch),
            _ => Content::Unslashable {
                kind: *UNSLASHABLE.get(self.rng.index(UNSLASHABLE.len()))?,
            },
        };

        self.chain
            .message(self.key, content, self.epoch)
            .ok()
            .map(Arc::new)
    }
}
