//! S9 under load: a client is removed from the policy while it asks all nodes for signatures.
//!
//! Uses a single-threaded runtime, so that "after the acknowledgement" is well defined
//! (`oracle::key_events`).

use crate::common::harness::{Harness, NODES, key, until_signed};
use crate::common::policy::{apply, everybody};
use consigner_chaos::fleet::Setup;
use consigner_chaos::invariants::s6::FREEZE;
use consigner_chaos::invariants::s9::{self, Revocation};
use consigner_chaos::oracle::{Fault, RequestRecorder};
use consigner_chaos::perimeter::Subject;
use consigner_chaos::storm::rush::{CALM, everything};
use consigner_chaos::storm::{Rush, Steady};
use consigner_testkit::seed::seed;
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::sync::Arc;
use std::time::Duration;

/// Concurrent clients with the revoked identity, over all nodes.
const CLIENTS: usize = 15;

/// Answers required from each node before the result counts.
const ANSWERS_MIN: usize = 10;

/// Requests that a node has to sign at once when it is frozen: far more than it has threads.
const BURST: usize = 60;

/// How long a node serves without hearing from a leader: the default of `raft.lease`.
const LEASE: Duration = Duration::from_millis(750);

/// Shorter than a lease, and longer than a policy change that waits for no node.
const HICCUP: Duration = Duration::from_millis(350);

/// The revoked clients, each with the node that is frozen meanwhile.
const LEAVERS: [(&str, Frozen); 4] = [
    ("vc-1", Frozen::Nobody),
    ("vc-2", Frozen::Briefly),
    ("vc-3", Frozen::Follower),
    ("vc-4", Frozen::Leader),
];

/// The node that is frozen while the policy changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Frozen {
    Nobody,
    /// A follower, for less than its lease lasts: it must be waited for.
    Briefly,
    Follower,
    Leader,
}

#[tokio::test]
#[ignore = "slow"]
async fn after_an_acknowledged_revocation_no_node_signs_for_the_client() {
    let harness = Harness::found(Setup::new(3, 6)).await;
    let mut inside = vec!["vc-stays", "vc-1", "vc-2", "vc-3", "vc-4"];
    let policy = harness.write("policy.yaml", &everybody(&inside));
    harness
        .command(&NODES, &["policy", "apply"], &[&policy])
        .await;

    let stays = harness.identity("stays", &Subject::client("vc-stays"));
    for ((name, frozen), number) in LEAVERS.into_iter().zip(0..) {
        let leaver = Leaver::new(&harness, name, number);
        // Beside a frozen node others fail for reasons of their own.
        let staying = [key(4), key(5)];
        let others = (frozen == Frozen::Nobody).then(|| {
            Steady::start(
                &harness.recorder_for(&stays.files),
                &harness.chain,
                &staying,
                &NODES,
            )
        });

        inside.retain(|other| *other != name);
        leaver.leaves(&inside, frozen).await;
        if let Some(others) = others {
            until_signed(&others, ANSWERS_MIN).await;
            let (signed, failed) = others.stop().await;
            assert_eq!(
                failed,
                Vec::<String>::new(),
                "others were refused, beside {signed} signatures"
            );
        }
    }

    // The audit logs of all nodes, frozen ones included, are complete.
    for node in NODES {
        let config = format!("--config={}", harness.node_config(node).file.display());
        harness
            .command(&NODES, &["audit", "verify"], &[&config])
            .await;
    }
}

/// A client that will be taken out.
struct Leaver<'h> {
    harness: &'h Harness,
    recorder: Arc<RequestRecorder>,
    /// Of its own validator.
    number: u64,
}

impl<'h> Leaver<'h> {
    fn new(harness: &'h Harness, name: &str, number: u64) -> Self {
        let files = harness.identity(name, &Subject::client(name)).files;
        Self {
            harness,
            recorder: harness.recorder_for(&files),
            number,
        }
    }

    async fn leaves(&self, inside: &[&str], frozen: Frozen) {
        let chain = &self.harness.chain;
        let seed = seed();
        let everything = everything(chain, key(self.number), seed).unwrap();
        let mut rush = Rush::start(&self.recorder, &everything, CLIENTS, CALM);
        self.until_answered(&NODES, self.now(), 200).await;

        let freeze = self.freeze(frozen, &mut rush).await;
        let reachable = NODES.into_iter().find(|node| {
            freeze
                .as_ref()
                .is_none_or(|fault| !fault.nodes.contains(node))
        });

        let sent_at = self.now();
        let policy = everybody(inside);
        let applied = apply(self.harness, self.harness.api(reachable.unwrap()), &policy);
        tokio::join!(applied, self.thaw_soon(frozen, freeze.as_ref()));
        let revocation = Revocation {
            sent_at,
            at: self.recorder.history().acknowledged().await,
        };

        // If a node has been silent until now, the change must have waited for its lease. The lease
        // runs from the freeze, which on a starved machine is well before the policy is sent.
        let was_silent = matches!(frozen, Frozen::Follower | Frozen::Leader);
        let silent = freeze.as_ref().map_or(Duration::ZERO, |freeze| {
            revocation.at.saturating_sub(freeze.at)
        });
        assert!(
            !was_silent || silent >= LEASE,
            "a frozen node was not waited for: {silent:?}"
        );

        let faults: Vec<Fault> = match freeze {
            None => Vec::new(),
            Some(freeze) => vec![self.thaw(freeze).await],
        };
        self.until_answered(&NODES, self.now(), 403).await;
        rush.stop().await;

        let violations = s9::check(
            &NODES,
            &self.recorder.history().exchanges(),
            &revocation,
            &faults,
        );
        let shown: Vec<String> = violations.iter().map(ToString::to_string).collect();
        assert!(
            shown.is_empty(),
            "{frozen:?} frozen: {}\n{}",
            shown.join("\n"),
            self.harness.fleet.log_tails()
        );
    }

    /// Stops a node in the middle of signing.
    async fn freeze(&self, frozen: Frozen, rush: &mut Rush) -> Option<Fault> {
        let leader = self.harness.leader(&NODES).await;
        let victim = match frozen {
            Frozen::Nobody => return None,
            Frozen::Briefly | Frozen::Follower => {
                NODES.into_iter().find(|node| *node != leader).unwrap()
            }
            Frozen::Leader => leader,
        };

        rush.burst(victim, BURST);
        self.until_answered(&[victim], self.now(), 200).await;
        rush.burst(victim, BURST);
        tokio::task::yield_now().await;

        let pid = self.harness.node(victim).pid();
        self.harness.signal(victim, Signal::STOP);
        let at = self.now();
        Some(Fault {
            name: FREEZE.to_owned(),
            nodes: vec![victim],
            pids: vec![pid],
            at,
            quorum_at: at,
            healed_at: None,
        })
    }

    /// Ends a freeze that is to be shorter than a lease.
    async fn thaw_soon(&self, frozen: Frozen, freeze: Option<&Fault>) {
        let Some(freeze) = freeze.filter(|_| frozen == Frozen::Briefly) else {
            return;
        };
        // Not synchronisation: the length of the pause is the fault.
        tokio::time::sleep(HICCUP).await;
        self.go_on(freeze);
    }

    fn go_on(&self, freeze: &Fault) {
        for node in &freeze.nodes {
            self.harness.signal(*node, Signal::CONT);
        }
    }

    async fn thaw(&self, freeze: Fault) -> Fault {
        let others: Vec<u64> = NODES
            .into_iter()
            .filter(|node| !freeze.nodes.contains(node))
            .collect();
        self.until_answered(&others, self.now(), 403).await;

        self.go_on(&freeze);
        self.harness.until_ready(&NODES).await;
        Fault {
            healed_at: Some(self.now()),
            ..freeze
        }
    }

    /// Waits until each of these nodes has returned `status` often enough.
    async fn until_answered(&self, nodes: &[u64], since: Duration, status: u16) {
        for node in nodes {
            let enough = async || {
                let answers = self
                    .recorder
                    .history()
                    .answers_of(*node, &key(self.number), since);
                answers
                    .iter()
                    .filter(|one| one.status() == Some(status))
                    .count()
                    >= ANSWERS_MIN
            };
            until(&format!("answers {status} of node {node}"), enough).await;
        }
    }

    fn now(&self) -> Duration {
        self.recorder.history().clock().now()
    }
}
