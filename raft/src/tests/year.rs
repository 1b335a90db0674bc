//! A year of duties, fast-forwarded through one real node without BLS or peers: nothing grows with
//! time.
//!
//! Every validator attests in every epoch, and the entries carry the chain's time. The test plays
//! 16 days with limits to match. With `CONSIGNER_YEAR_VALIDATORS=N` it plays all 82,125 epochs with
//! the default limits.

use crate::archive::{OutboxMode, OutboxOptions, Retention, SpillLimits};
use crate::consensus::raft_types::Proposal;
use crate::disk::recover::Recovered;
use crate::{Cluster, ClusterOptions, Committer, DiskOptions, Leadership, Timing};
use consigner_base::output;
use consigner_net::tls::anonymous_client;
use consigner_rules::command::{ClusterIdentity, DataKey, Outcome, SignIntent};
use consigner_rules::primitives::{ClusterId, RequestId};
use consigner_rules::slashing::{AgreedDuty, Ruling};
use consigner_rules::{Command, CommandBatch, PublicKey, RULES_VERSION, Root, SealedKey, State};
use consigner_status::{Description, Member};
use consigner_storage::{DataUse, data_use};
use consigner_testkit::pki::Authority;
use consigner_testkit::wait::until;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;

const EPOCHS_PER_DAY: u64 = 225;
const EPOCH_MS: u64 = 384_000;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// In 2024. From here on every number keeps the size of its encoding.
const FIRST_EPOCH: u64 = 300_000;
const GENESIS_MS: u64 = 1_606_824_023_000;
const PATIENCE: Duration = Duration::from_secs(120);
const COMMANDS_PER_ENTRY: usize = 1_000;
const CLUSTER: ClusterId = ClusterId([7; 16]);
const DATA_KEY: [u8; 16] = [1; 16];

struct Plan {
    validators: u64,
    days: u64,
    retention: Duration,
    snapshot_every: u64,
    spill: SpillLimits,
    /// Reserves the node's address, which a single node probes for a copy of itself.
    socket: TcpSocket,
}

impl Plan {
    fn from_environment() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();

        match std::env::var("CONSIGNER_YEAR_VALIDATORS") {
            Ok(validators) => Self {
                validators: validators
                    .parse()
                    .expect("CONSIGNER_YEAR_VALIDATORS is a number"),
                days: 365,
                retention: DAY * 30,
                snapshot_every: 2_000,
                spill: OutboxOptions::default().spill,
                socket,
            },
            Err(_) => Self {
                validators: 8,
                days: 16,
                retention: DAY * 4,
                snapshot_every: 150,
                spill: SpillLimits {
                    rows: 100,
                    bytes: u64::MAX,
                },
                socket,
            },
        }
    }

    fn retention(&self) -> Retention {
        Retention {
            age: Some(self.retention),
            bytes: None,
        }
    }

    fn member(&self) -> Member {
        let peer_addr = self.socket.local_addr().unwrap().to_string();
        Member {
            name: "node1".to_owned(),
            api_url: format!("https://{peer_addr}"),
            peer_addr,
            incarnation: String::new(),
        }
    }

    async fn open(&self, dir: &Path) -> Committer {
        let ca = Authority::new("peers").write(dir, "ca");
        let mode = OutboxMode::Embedded(self.retention());
        let options = ClusterOptions {
            node_id: 1,
            cluster_id: CLUSTER,
            network: None,
            member: self.member(),
            data_dir: dir.join("data"),
            peer_tls: anonymous_client(Some(&ca)).unwrap(),
            peer_tls_settings: None,
            timing: Timing::default(),
            snapshot_every: self.snapshot_every,
            disk: DiskOptions {
                warn_percent: 101,
                stop_percent: 101,
                ..DiskOptions::default()
            },
            outbox: OutboxOptions {
                mode,
                spill: self.spill,
                ..OutboxOptions::default()
            },
            on_keys: Arc::new(|_| {}),
            on_keyholder_call: None,
            on_settle: Arc::new(|| Box::pin(async {})),
            on_policy: Arc::new(|_| {}),
            describe: Arc::new(Description::default),
            join_token: Arc::new(|| None),
            rules_max: RULES_VERSION,
            accept_digest: None,
            version: env!("CARGO_PKG_VERSION"),
            time: Default::default(),
            on_fatal: Arc::new(|reason| panic!("{reason}")),
        };
        Cluster::open(options).await.unwrap().0
    }
}

/// Bytes that do not compress, like keys and roots.
fn noise<const N: usize>(seed: u64) -> [u8; N] {
    std::array::from_fn(|at| {
        BuildHasherDefault::<DefaultHasher>::new()
            .hash_one((seed, at))
            .to_le_bytes()[0]
    })
}

/// Past the batcher, which would stamp the entries with today's time.
async fn write(node: &Committer, epoch: u64, commands: Vec<Command>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for commands in commands.chunks(COMMANDS_PER_ENTRY) {
        let checkpoint = node.consensus.applied.checkpoint();
        let batch = CommandBatch {
            proposed_at_ms: time_ms(epoch),
            checkpoint,
            commands: commands.to_vec(),
        };
        outcomes.extend(
            node.consensus
                .raft
                .client_write(Proposal(Arc::new(batch)))
                .await
                .unwrap()
                .data
                .0,
        );
    }

    outcomes
}

const fn time_ms(epoch: u64) -> u64 {
    GENESIS_MS + epoch * EPOCH_MS
}

async fn found(plan: &Plan, node: &Committer) {
    let identity = ClusterIdentity {
        cluster_id: CLUSTER,
        network: "mainnet".to_owned(),
        genesis_validators_root: Root([1; 32]),
    };
    node.initialise([(1, plan.member())].into(), identity)
        .await
        .unwrap();
    until("the newest rules", async || {
        node.read(State::rules_version) == RULES_VERSION
    })
    .await;

    let data_key = Command::AddDataKey(DataKey {
        id: DATA_KEY,
        sealer: "local".to_owned(),
        wrapped: vec![1; 60],
    });
    let import = |validator| {
        let public_key = PublicKey(noise(validator));
        let ciphertext = noise::<48>(!validator).to_vec();
        let sealed = SealedKey {
            format: 1,
            public_key,
            data_key: DATA_KEY,
            nonce: [1; 12],
            ciphertext,
        };
        Command::ImportKey {
            sealed,
            history: None,
            deletions_seen: 0,
        }
    };

    write(
        node,
        FIRST_EPOCH,
        [data_key]
            .into_iter()
            .chain((0..plan.validators).map(import))
            .collect(),
    )
    .await;
}

async fn attest(node: &Committer, validators: u64, epoch: u64) {
    let policy_version = node.read(|state| state.cluster().policy_version);
    let sign = |validator| {
        Command::Sign(SignIntent {
            request_id: RequestId::new(1, noise(epoch ^ validator)),
            public_key: PublicKey(noise(validator)),
            duty: AgreedDuty::Attestation {
                source_epoch: epoch - 1,
                target_epoch: epoch,
            },
            signing_root: Root(noise(epoch * 32 + validator % 32)),
            peer: "validator-client".to_owned(),
            policy_version,
        })
    };

    for outcome in write(node, epoch, (0..validators).map(sign).collect()).await {
        assert!(
            matches!(&outcome, Outcome::Judged(verdict) if verdict.ruling == Ruling::Safe),
            "{outcome:?}"
        );
    }
}

/// The most that a quarter saw at the end of a day; bytes, but for the rows.
#[derive(Debug, Default)]
struct Peak {
    log_entries: u64,
    log_files: u64,
    state: u64,
    rows_in_state: u64,
    snapshots: u64,
    archive: u64,
}

impl Peak {
    /// Does what the node's housekeeping would have done in a day of real time, and measures.
    async fn end_day(&mut self, plan: &Plan, node: &Committer, dir: &Path, epoch: u64) {
        let deadline = Instant::now() + PATIENCE;
        while node.applied_index() > node.storage.durable_index() + plan.snapshot_every {
            assert!(Instant::now() < deadline, "no snapshot is made");
            // Only a commit starts one, and the last may have come while the one before was
            // written.
            write(node, epoch, vec![Command::RemoveDataKey([0; 16])]).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        let outbox = node.storage.outbox().unwrap();
        while outbox
            .spill(plan.spill, node.storage.durable_index())
            .unwrap()
            > 0
        {}
        outbox.retain(plan.retention(), time_ms(epoch)).unwrap();

        let DataUse {
            log,
            state,
            archive,
            ..
        } = data_use(&dir.join("data")).unwrap();
        let snapshots = node.storage.read(|open| open.snapshots.list()).unwrap();

        self.log_entries = self.log_entries.max(node.consensus.wal.bytes_after(None));
        self.log_files = self.log_files.max(log);
        self.state = self.state.max(state);
        self.rows_in_state = self
            .rows_in_state
            .max(node.storage.read(|open| open.store.outbox_len()).unwrap());
        self.snapshots = self
            .snapshots
            .max(snapshots.iter().map(|snapshot| snapshot.body_len).sum());
        self.archive = self.archive.max(archive);
    }
}

/// Restarts as after a crash, which leaves no clean-stop marker. Returns the node, the entries
/// replayed and the time.
async fn crash(plan: &Plan, node: Committer, dir: &Path) -> (Committer, u64, Duration) {
    let histories = node.read(|state| state.histories().collect::<Vec<_>>());
    node.shutdown(Duration::from_secs(60)).await;
    drop(node);
    std::fs::remove_file(dir.join("data/state/clean")).unwrap();

    let begun = Instant::now();
    let node = plan.open(dir).await;
    let elapsed = begun.elapsed();
    let replayed = node.storage.read(Recovered::entries_to_replay).unwrap();

    until("a leader", async || {
        node.leadership() == Leadership::This && node.ready().is_ok()
    })
    .await;
    assert_eq!(
        node.read(|state| state.histories().collect::<Vec<_>>()),
        histories
    );
    assert_eq!(node.storage.outbox().unwrap().holes().unwrap(), []);

    (node, replayed, elapsed)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_year_of_duties_leaves_disk_snapshot_and_restart_flat() {
    let plan = Plan::from_environment();
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let mut node = plan.open(dir).await;
    found(&plan, &node).await;

    let mut peaks = Vec::new();
    for quarter in 0..4 {
        let mut peak = Peak::default();
        for day in plan.days * quarter / 4..plan.days * (quarter + 1) / 4 {
            let first = FIRST_EPOCH + day * EPOCHS_PER_DAY;
            for epoch in first..first + EPOCHS_PER_DAY {
                attest(&node, plan.validators, epoch).await;
            }
            peak.end_day(&plan, &node, dir, first + EPOCHS_PER_DAY)
                .await;
        }

        let (restarted, replayed, elapsed) = crash(&plan, node, dir).await;
        node = restarted;
        let restart = format!("a restart replays {replayed} entries and takes {elapsed:.0?}");
        output::line(&format!("quarter {}: {peak:?}; {restart}", quarter + 1));

        // The node writes a few entries of its own.
        assert!(
            replayed <= plan.snapshot_every + 10,
            "{replayed} entries were replayed"
        );
        assert!(
            peak.rows_in_state <= plan.spill.rows.max(plan.snapshot_every) + 10,
            "{peak:?}"
        );

        peaks.push(peak);
    }

    node.shutdown(Duration::from_secs(60)).await;

    // What grows with time doubles from the second quarter to the fourth.
    let [_, second, _, fourth] = &peaks[..] else {
        panic!("four quarters")
    };
    assert!(fourth.snapshots <= second.snapshots + 64, "{peaks:#?}");
    for size in [|peak: &Peak| peak.log_entries, |peak: &Peak| peak.archive] {
        assert!(
            size(second) > 0 && size(fourth) < size(second) * 3 / 2,
            "{peaks:#?}"
        );
    }
    // The log takes whole segments of 8 MiB.
    assert!(
        fourth.log_files <= second.log_files + (9 << 20),
        "{peaks:#?}"
    );
    // sled grows and shrinks in steps of its own, and two stores that crashes set aside are kept.
    assert!(fourth.state < second.state * 2 + (4 << 20), "{peaks:#?}");
}
