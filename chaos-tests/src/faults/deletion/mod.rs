//! A key is imported through one node, used through another, and deleted while clients ask all
//! nodes to sign with it. Then it is imported again with the exported history.
//!
//! ```text
//! clients ask at or below a history -> import with that history (node 2) -> sign above it (node 3)
//!  -> 50 clients on all nodes -> disturb one node -> DELETE (node 1) -> wait -> node recovers -> all answer 404
//!  -> DELETE again (node 3): the same history -> import with it (node 3) -> nothing at or below it is signed
//! ```
//! [`crate::invariants`] checks the outcome; a step that fails is a [`FaultError`].

mod disturbance;
mod interchange;

pub use disturbance::{Disturbance, SNAPSHOT_EVERY};

use super::{FaultContext, FaultError, HEAL_MAX, POLL};
use crate::keymanager::{Deleted, KeyManager, KeyManagerError, LockedKey};
use crate::oracle::observation;
use crate::oracle::recorder::Agent;
use crate::oracle::{Content, Exchange, Marks, Phase, Reply};
use crate::storm::rush::{CALM, EAGER, at_or_below, everything};
use crate::storm::{Chain, Rush, vote_for};
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Clients that request signatures during the deletion.
const CLIENTS: usize = 50;

/// Clients that send forbidden requests during the import.
const RIVALS: usize = 24;

/// Signatures with the key before it is deleted, so that all nodes are under full load.
const SIGNED_MIN: usize = 300;

/// Answers required from each node: enough to cover every kind of message.
const ANSWERS_MIN: usize = 20;

/// Index of the interop key that is imported and deleted; no storm uses it.
const KEY: u64 = 1_000;

/// Index of the interop key that goes on signing, to make the log grow.
const OTHER_KEY: u64 = 1_001;

/// The imported history ends this many epochs ahead of the clock, which is still below the ceiling.
/// An import that takes less long then sets no floor, and the scenario need not wait for one.
const HISTORY_AHEAD: u64 = 150;

/// Head values that give distinct roots to the messages before the deletion and after the second
/// import.
const HEADS: [u64; 2] = [1 << 40, 1 << 41];

/// A key with everything that the run needs to know about it.
struct Stage<'f, 'c> {
    field: &'f mut FaultContext<'c>,
    manager: KeyManager,
    chain: Chain,
    locked: LockedKey,
}

pub(super) async fn run(
    field: &mut FaultContext<'_>,
    disturbance: Disturbance,
) -> Result<(), FaultError> {
    let manager = KeyManager::new(field.recorder.clone());
    let chain = field.fleet.chain().clone();
    let locked = LockedKey::new(&interop_secret(KEY), "a password")
        .map_err(|error| broken("a keystore", error))?;
    let mut stage = Stage {
        field,
        manager,
        chain,
        locked,
    };

    stage.come_with_a_history().await?;
    let rush = stage.everybody_asks().await?;
    let deleted = disturbance::run(&mut stage, disturbance, rush).await?;
    stage.delete_again(&deleted).await?;
    stage.come_back(&deleted).await
}

impl Stage<'_, '_> {
    const fn key(&self) -> PublicKey {
        self.locked.validator
    }

    fn nodes(&self) -> Vec<u64> {
        self.field
            .recorder
            .nodes()
            .iter()
            .map(|address| address.node)
            .collect()
    }

    /// Import through node 2 while clients ask for what the history forbids; then node 3 signs
    /// above it.
    async fn come_with_a_history(&self) -> Result<(), FaultError> {
        let epoch = self.chain.epoch() + HISTORY_AHEAD;
        let slot = epoch * self.chain.slots_per_epoch();
        let marks = Marks {
            block: Some((slot, None)),
            source: Some(epoch),
            target: Some((epoch + 1, None)),
        };
        let text = interchange::text(
            self.chain.genesis_validators_root(),
            &self.key(),
            slot,
            epoch,
        );

        let import = self
            .manager
            .import(2, std::slice::from_ref(&self.locked), Some(&text));
        self.import_under_fire(import, &marks, HEADS[0]).await?;
        self.must_sign(3, vote_for(self.chain.epoch())).await
    }

    /// Runs an import of the key while clients ask every node for what the history forbids,
    /// until every node gives a final refusal. Then waits until the clock has passed the history.
    async fn import_under_fire(
        &self,
        import: impl Future<Output = Result<Vec<String>, KeyManagerError>>,
        marks: &Marks,
        head: u64,
    ) -> Result<(), FaultError> {
        let forbidden = at_or_below(&self.chain, self.key(), marks, head)
            .map_err(|error| broken("a message", error))?;
        let since = self.field.now();
        let rivals = Rush::start(&self.field.recorder, &forbidden, RIVALS, EAGER);
        self.until_answered(since, ANSWERS_MIN, |_| true).await?;

        let statuses = import.await.map_err(|error| broken("an import", error))?;
        if statuses != ["imported"] {
            return Err(broken("an import", format!("{statuses:?}")));
        }

        self.until_answered(self.field.now(), ANSWERS_MIN, |status| status == 412)
            .await?;
        rivals.stop().await;

        // A node names a floor only if the history allows the message.
        let history = self.field.recorder.history();
        let of_nodes = self.nodes().into_iter();
        let mut answers = of_nodes.flat_map(|node| history.answers_of(node, &self.key(), since));
        if let Some(answer) = answers.find(names_a_floor) {
            return Err(broken("a refusal by the imported history", answer));
        }

        Ok(self.field.fleet.until_floors_pass(1).await?)
    }

    /// The import was acknowledged, so every node holds the key and must sign. Only a missing
    /// leader or a timeout is retried.
    async fn must_sign(&self, node: u64, content: Content) -> Result<(), FaultError> {
        let message = self
            .chain
            .message(self.key(), content, 1)
            .map_err(|error| broken("a message", error))?;
        let message = Arc::new(message);

        let deadline = Instant::now() + HEAL_MAX;
        loop {
            match self
                .field
                .recorder
                .ask(node, &message, Agent::Unknown, Phase::Storm)
                .await
            {
                Some(Reply::Answer { status: 200, .. }) => return Ok(()),
                Some(Reply::Answer { status: 503, .. } | Reply::Lost(_)) | None
                    if Instant::now() < deadline =>
                {
                    tokio::time::sleep(POLL).await;
                }
                other => {
                    return Err(broken(
                        "a signature of an imported key",
                        format!("node {node}: {other:?}"),
                    ));
                }
            }
        }
    }

    /// Starts all clients and waits until the key has signed enough.
    async fn everybody_asks(&self) -> Result<Rush, FaultError> {
        let begun = self.field.now();
        let everything = everything(&self.chain, self.key(), self.field.seed);
        let rush = Rush::start(
            &self.field.recorder,
            &everything.map_err(|error| broken("a message", error))?,
            CLIENTS,
            CALM,
        );

        self.until_answered(begun, SIGNED_MIN / self.nodes().len(), |status| {
            status == 200
        })
        .await?;
        Ok(rush)
    }

    async fn delete(&self, node: u64) -> Result<Deleted, FaultError> {
        let deleted = self
            .manager
            .delete_until_acknowledged(node, &[self.key()])
            .await;
        deleted.map_err(|error| broken("a deletion", error))
    }

    /// A repeated deletion must return the same history as the first.
    async fn delete_again(&self, first: &Deleted) -> Result<(), FaultError> {
        let again = self.delete(3).await?;

        let value = |deleted: &Deleted| {
            serde_json::from_str::<serde_json::Value>(&deleted.interchange).ok()
        };
        if again.statuses != ["not_active"] || value(&again) != value(first) {
            return Err(broken(
                "the same history again",
                format!("first {first:?}, then {again:?}"),
            ));
        }
        Ok(())
    }

    /// Imports the key again with the exported history; it must sign only above that.
    async fn come_back(&self, deleted: &Deleted) -> Result<(), FaultError> {
        let by_validator = observation::marks(deleted.interchange.as_bytes())
            .map_err(|error| broken("the history", error))?;
        let marks = by_validator.get(&self.key()).copied().unwrap_or_default();
        let secret = interop_secret(KEY);
        let import = self.manager.import_again(3, &secret, &deleted.interchange);
        self.import_under_fire(import, &marks, HEADS[1]).await?;

        let mut epoch = 0;
        for node in self.nodes() {
            epoch = self.chain.epoch_after(epoch);
            self.must_sign(node, vote_for(epoch)).await?;
            self.must_sign(node, self.chain.block_of(epoch)).await?;
        }
        Ok(())
    }

    /// Waits until every node has answered `count` requests about the key with a matching status.
    async fn until_answered(
        &self,
        since: Duration,
        count: usize,
        is_wanted: fn(u16) -> bool,
    ) -> Result<(), FaultError> {
        for node in self.nodes() {
            self.until_node_answered(node, since, count, is_wanted)
                .await?;
        }
        Ok(())
    }

    async fn until_node_answered(
        &self,
        node: u64,
        since: Duration,
        count: usize,
        is_wanted: fn(u16) -> bool,
    ) -> Result<(), FaultError> {
        let deadline = Instant::now() + HEAL_MAX;
        loop {
            let answers = self
                .field
                .recorder
                .history()
                .answers_of(node, &self.key(), since);
            if answers
                .iter()
                .filter(|answer| answer.status().is_some_and(is_wanted))
                .count()
                >= count
            {
                return Ok(());
            }

            if Instant::now() > deadline {
                let last = answers
                    .first()
                    .map_or_else(|| "nothing".to_owned(), ToString::to_string);
                return Err(FaultError::Late {
                    what: "answers about the key",
                    seen: format!("node {node}: {last}"),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn names_a_floor(exchange: &Exchange) -> bool {
    matches!(&exchange.reply, Some((_, Reply::Answer { status: 412, body, .. }))
        if String::from_utf8_lossy(body).contains("floor"))
}

fn broken(what: &'static str, seen: impl ToString) -> FaultError {
    FaultError::Broken {
        what,
        seen: seen.to_string(),
    }
}
