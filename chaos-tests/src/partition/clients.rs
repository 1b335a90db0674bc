//! Validator clients that follow the clock, as real ones do; the floors used in disaster recovery
//! rely on that.
//!
//! Their chain has an epoch every second, so that a floor costs seconds and not minutes.

use crate::fleet::write_interop_keys;
use crate::oracle::recorder::Agent;
use crate::oracle::{Content, Phase, Reply, RequestRecorder};
use crate::storm::{Chain, Targets};
use consigner_keys::development::interop_secret;
use consigner_rules::{Epoch, Network, PublicKey, Root, SigningType};
use consigner_testkit::init::Operator;
use futures::future::join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Validators that vote once an epoch, one after the other: gaps are measured to a twelfth of a
/// second.
const HONEST: u64 = 12;

/// Validators for which conflicting messages are requested.
const ATTACKED: u64 = 4;

const EPOCH: Duration = Duration::from_secs(1);
const GENESIS_TIME: u64 = 1_600_000_000;
const GENESIS_ROOT: Root = Root([0xc4; 32]);
const NETWORK: &str = "SECONDS_PER_SLOT: 1
SLOTS_PER_EPOCH: 1
GENESIS_FORK_VERSION: 0x000000c4
ALTAIR_FORK_VERSION: 0x010000c4
ALTAIR_FORK_EPOCH: 0
BELLATRIX_FORK_VERSION: 0x020000c4
BELLATRIX_FORK_EPOCH: 0
";

pub(super) fn chain() -> Option<Chain> {
    Chain::new(
        Network::from_yaml(NETWORK, "chaos")
            .ok()?
            .with_genesis_validators_root(GENESIS_ROOT),
    )
}

/// Writes the chain's file and the keys. Returns the flags of `init` that choose the chain.
pub(super) fn write_files(operator: &Operator) -> std::io::Result<String> {
    write_interop_keys(operator, HONEST + ATTACKED)?;
    operator.write_network(NETWORK, GENESIS_TIME, GENESIS_ROOT)
}

fn epoch() -> Epoch {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
        .saturating_sub(GENESIS_TIME)
}

/// Signs a voluntary exit repeatedly, and returns the count. Each adds a log entry but moves no
/// watermark.
pub(super) async fn exits(
    recorder: &RequestRecorder,
    node: u64,
    count: usize,
    within: Duration,
) -> usize {
    let key = interop_secret(0).public_key();
    let content = Content::Unslashable {
        kind: SigningType::VoluntaryExit,
    };
    let Some(exit) = chain().and_then(|chain| chain.message(key, content, 0).ok()) else {
        return 0;
    };

    let path = format!("/api/v1/eth2/sign/{key}");
    let started_at = Instant::now();
    let mut signed = 0;
    while signed < count && started_at.elapsed() < within {
        match recorder
            .operate(node, http::Method::POST, &path, exit.body.clone(), within)
            .await
        {
            Ok(answer) if answer.status == 200 => signed += 1,
            _ => break,
        }
    }

    signed
}

/// The justified epoch of a stalled chain; 0 while it justifies.
#[derive(Default)]
pub(super) struct Justification(AtomicU64);

impl Justification {
    /// Returns the last epoch that is justified.
    pub fn stall(&self) -> Epoch {
        let justified = epoch();
        self.0.store(justified, Ordering::Relaxed);
        justified
    }

    pub fn recover(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn source_for(&self, target: Epoch) -> Epoch {
        match self.0.load(Ordering::Relaxed) {
            0 => target - 1,
            justified => justified.min(target - 1),
        }
    }
}

#[derive(Clone)]
pub(super) struct Clients {
    pub justification: Arc<Justification>,
    pub recorder: Arc<RequestRecorder>,
    pub chain: Arc<Chain>,
    pub targets: Targets,
}

impl Clients {
    /// The clients run until the set is dropped.
    pub fn start(self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for number in HONEST..HONEST + ATTACKED {
            tasks.spawn(self.clone().attack(number));
        }
        tasks.spawn(self.vote());
        tasks
    }

    async fn vote(self) {
        let keys: Vec<PublicKey> = (0..HONEST)
            .map(|number| interop_secret(number).public_key())
            .collect();
        let mut turns = interval(EPOCH / HONEST as u32);
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);

        for (turn, key) in (0..).zip(keys.iter().cycle()) {
            turns.tick().await;
            if let Some(node) = self.targets.at(turn) {
                let target = epoch();
                let source = self.justification.source_for(target);
                tokio::spawn(self.clone().ask(
                    node,
                    *key,
                    Content::Attestation { source, target },
                    0,
                ));
            }
        }
    }

    /// Keeps asking every node for another version of one duty. It moves to a new duty only after a
    /// refusal, so a cluster that loses a record is immediately sent a rival of it.
    async fn attack(self, number: u64) {
        let key = interop_secret(number).public_key();
        let mut rounds = interval(EPOCH / 10 * (7 + number - HONEST) as u32);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut signed = epoch();
        let mut may_advance = true;

        for round in 0..u64::MAX {
            rounds.tick().await;
            let due = if may_advance { epoch() } else { signed };
            let source = self.justification.source_for(due);

            let requests = self.targets.all().into_iter().map(|node| {
                let content = match number % 4 {
                    0 | 2 => Content::Block { slot: due },
                    1 => Content::Attestation {
                        source,
                        target: due,
                    },
                    // One surrounds the other.
                    _ => Content::Attestation {
                        source: source - 2 + node % 2,
                        target: due - node % 2,
                    },
                };
                // In a task of its own: an answer that comes late is evidence, too.
                timeout(
                    EPOCH,
                    tokio::spawn(self.clone().ask(node, key, content, round * 256 + node)),
                )
            });

            let statuses: Vec<u16> = join_all(requests)
                .await
                .into_iter()
                .flatten()
                .flatten()
                .flatten()
                .collect();
            may_advance = !may_advance && statuses.contains(&412);
            if statuses.contains(&200) {
                signed = due;
            }
        }
    }

    async fn ask(self, node: u64, key: PublicKey, content: Content, head: u64) -> Option<u16> {
        let message = Arc::new(self.chain.message(key, content, head).ok()?);
        match self
            .recorder
            .ask(node, &message, Agent::Unknown, Phase::Storm)
            .await?
        {
            Reply::Answer { status, .. } => Some(status),
            Reply::Lost(_) => None,
        }
    }
}
