//! What happens to the cluster while the validators perform their duties.

use super::Error;
use super::cluster::Leader;
use super::role::Role;
use super::site::Site;
use crate::fleet::process::signal;
use crate::namespaces::process::run;
use crate::oracle::{Content, Exchange};
use clap::ValueEnum as _;
use consigner_keys::development::interop_secret;
use consigner_rules::{Epoch, Slot};
use consigner_testkit::manual::block;
use consigner_testkit::process::async_command;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// How long a leader stays dead or cut off.
const OUTAGE_SLOTS: u64 = 4;

/// In how many slots two clients must have made rival blocks.
const CONTESTED_SLOTS_MIN: usize = 2;

/// An event of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Nothing happens for an epoch
    None,
    /// Each node in turn is stopped, and starts the binary under test
    Upgrade,
    /// The leader gets SIGKILL, and starts again four slots later
    KillLeader,
    /// The leader's keyholder gets SIGKILL, and the node replaces it
    KillKeyholder,
    /// The leader is cut off from its peers for four slots
    Partition,
    /// A second validator client runs the same keys, and makes other blocks
    TwoClients,
    /// The clients' beacon nodes lose each other for most of an epoch, and the standby is the
    /// faster client (needs --standby and Prysm)
    Split,
    /// The preferred client gets SIGKILL, and starts again half an epoch later (needs --standby)
    KillPreferred,
    /// A validator exits by the runbook
    Exit,
    /// All nodes get SIGKILL and stay down for an epoch, which stalls the chain
    PowerCut,
    /// A fifth host joins. The import gets SIGKILL at each of its steps, and is repeated (needs
    /// --threshold and Prysm, as do the following)
    Grow,
    /// The fifth host leaves, and the keys are imported again in the last slot of the epoch
    Shrink,
    /// The leader's host is wiped and replaced, and the keys are imported again
    ReplaceHost,
}

/// The epochs from a fault to the recovery from it.
#[derive(Debug, Clone, serde::Serialize)]
pub(super) struct Period {
    pub fault: Fault,
    pub epochs: Range<Epoch>,
}

impl Fault {
    /// All faults, in the order of a round.
    #[must_use]
    pub fn all() -> Vec<Self> {
        Self::value_variants().into()
    }

    /// Whether it gives threshold keys new shares.
    pub(super) const fn imports(self) -> bool {
        matches!(self, Self::Grow | Self::Shrink | Self::ReplaceHost)
    }

    /// Whether later rounds play it again. A keyholder that dies every few minutes is a reason to
    /// page.
    pub(super) const fn is_repeated(self) -> bool {
        !matches!(self, Self::Exit | Self::KillKeyholder)
    }
}

/// As on the command line.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value()
            .map_or(Ok(()), |value| f.pad(value.get_name()))
    }
}

impl Site {
    /// Plays a fault that begins in this epoch, and returns once the cluster has recovered.
    pub async fn play(&mut self, fault: Fault, epoch: Epoch) -> Result<(), Error> {
        let chain = self.calendar.chain;
        self.calendar
            .sleep_until_slot(chain.first_slot(epoch))
            .await;
        let leader = self.leader().await?;

        // The start of a slot is the worst moment: its block is about to be signed.
        self.calendar.sleep_slots(1).await;
        match fault {
            Fault::None => Ok(()),
            Fault::Upgrade => self.upgrade().await,
            Fault::KillLeader => self.kill(leader.node).await,
            Fault::KillKeyholder => self.kill_keyholder(leader.node).await,
            Fault::Partition => self.partition(leader).await,
            Fault::TwoClients => self.run_second_client().await,
            Fault::Split => self.split_beacon_nodes().await,
            Fault::KillPreferred => self.kill_preferred_client().await,
            Fault::Exit => self.exit(chain.validators - 1).await,
            Fault::PowerCut => self.cut_power().await,
            Fault::Grow => self.grow().await,
            Fault::Shrink => self.shrink().await,
            Fault::ReplaceHost => self.replace_host(leader.node).await,
        }
    }

    /// Step 3 of docs/runbooks/settings-and-upgrades.md.
    async fn upgrade(&mut self) -> Result<(), Error> {
        for node in self.cluster.nodes() {
            self.cluster.end(&[node], Signal::TERM).await?;
            self.cluster.install(node);
            self.cluster.start(node)?;
            self.wait_until_healthy().await?;
        }
        Ok(())
    }

    async fn kill(&mut self, node: u64) -> Result<(), Error> {
        self.cluster.end(&[node], Signal::KILL).await?;
        self.calendar.sleep_slots(OUTAGE_SLOTS).await;
        self.cluster.start(node)?;
        self.wait_until_healthy().await
    }

    async fn kill_keyholder(&self, node: u64) -> Result<(), Error> {
        let killed = self.cluster.keyholder(node)?;
        signal(killed, &self.dir, Signal::KILL).map_err(std::io::Error::other)?;

        let is_replaced = async || self.cluster.keyholder(node).is_ok_and(|pid| pid != killed);
        self.wait_for("a new keyholder", is_replaced).await?;
        self.wait_until_healthy().await
    }

    async fn partition(&self, leader: Leader) -> Result<(), Error> {
        self.machines.cut(leader.node, &self.cluster.nodes());
        self.calendar.sleep_slots(OUTAGE_SLOTS).await;
        self.machines.reconnect();
        self.wait_until_healthy().await?;

        if self.leader().await?.term == leader.term {
            return Err(Error::Failed(
                "the partition has not caused an election".to_owned(),
            ));
        }
        Ok(())
    }

    async fn leader(&self) -> Result<Leader, Error> {
        self.retry("a leader", async || self.cluster.leader().await)
            .await
    }

    pub async fn wait_until_healthy(&self) -> Result<(), Error> {
        Ok(self.cluster.operate("cluster status --wait 2m").await?)
    }

    async fn run_second_client(&self) -> Result<(), Error> {
        let first_slot = self.calendar.slot();
        let mut client =
            self.software
                .start_client("second-client", Role::Primary, &self.primary.tap.url)?;

        let has_rivals = async || self.contested_slots(first_slot) >= CONTESTED_SLOTS_MIN;
        let rivals = self.wait_for("rival blocks of the two clients", has_rivals);
        tokio::select! {
            outcome = rivals => outcome?,
            status = client.wait() => {
                return Err(Error::Failed(format!("the second client ended with {}; see second-client.log", status?)));
            }
        }

        self.sleep_until_end_of_next_slot().await;
        client.kill().await?;
        Ok(())
    }

    /// By then, a client has published what it got signed.
    async fn sleep_until_end_of_next_slot(&self) {
        let end = self.calendar.start_of(self.calendar.slot() + 2);
        self.calendar
            .sleep_until(end - self.calendar.chain.slot / 10)
            .await;
    }

    fn contested_slots(&self, first_slot: Slot) -> usize {
        let mut roots: BTreeMap<Slot, BTreeSet<_>> = BTreeMap::new();
        for exchange in self.primary.tap.slashable_exchanges() {
            if let Content::Block { slot } = exchange.message.content {
                roots.entry(slot).or_default().insert(exchange.message.root);
            }
        }

        roots
            .range(first_slot..)
            .filter(|(_, roots)| roots.len() > 1)
            .count()
    }

    async fn split_beacon_nodes(&self) -> Result<(), Error> {
        let chain = self.calendar.chain;
        let standby = self.standby()?;
        let have_one_head = async || {
            let heads =
                tokio::try_join!(self.primary.beacon.head_root(), standby.beacon.head_root());
            heads.map(|(primary, standby)| primary == standby)
        };
        let agree = async || have_one_head().await.unwrap_or(false);
        self.wait_for("the beacon nodes to agree", agree).await?;

        // Unless the cluster prefers the other client, the faster one takes the duties to its fork.
        self.machines
            .cut(Role::Primary.host(), &[Role::Standby.host()]);
        self.primary.tap.set_delay(chain.slot / 24);
        self.calendar
            .sleep_slots(chain.slots_per_epoch * 3 / 4)
            .await;
        let has_split = !have_one_head().await?;
        self.primary.tap.set_delay(Duration::ZERO);
        self.machines.reconnect();

        if !has_split {
            return Err(Error::Failed("the beacon nodes have not split".to_owned()));
        }
        self.wait_for("the beacon nodes to agree again", agree)
            .await
    }

    async fn kill_preferred_client(&mut self) -> Result<(), Error> {
        // The worst moment for the standby: at the next block, the cluster has just heard from the
        // dead client.
        self.sleep_until_end_of_next_slot().await;
        self.primary.stop().await?;
        self.calendar
            .sleep_slots(self.calendar.chain.slots_per_epoch / 2)
            .await;

        let restart = self.calendar.now();
        self.primary.start(&self.software)?;
        let is_new_signature = |exchange: &Exchange| exchange.is_ok() && exchange.sent_at > restart;
        let is_back = async || {
            self.primary
                .tap
                .slashable_exchanges()
                .iter()
                .any(is_new_signature)
        };
        self.wait_for("the preferred client to sign again", is_back)
            .await
    }

    async fn exit(&self, index: u64) -> Result<(), Error> {
        let list = block("threshold: list");
        let exit = block("exit: publish");

        // These nodes run in their folders, so only its pause is left of `apply`.
        let list = if self.cluster.uses_threshold {
            list.replace("consigner apply --dir cluster", "sleep 2")
        } else {
            String::new()
        };
        let script = format!("consigner() {{ \"$BINARY\" \"$@\" <<<yes; }}\n{list}{exit}");

        let mut shell = async_command("bash");
        shell
            .args(["-e", "-o", "pipefail", "-c", &script])
            .current_dir(&self.dir);
        shell
            .env("BINARY", self.cluster.binary())
            .env("BEACON", &self.primary.beacon.url);
        run(shell.env("PUBKEY", interop_secret(index).public_key().to_string())).await?;

        let is_exiting = async || {
            self.primary
                .beacon
                .validator_status(index)
                .await
                .is_ok_and(|status| status == "active_exiting")
        };
        self.wait_for("the chain to include the exit", is_exiting)
            .await
    }

    async fn cut_power(&mut self) -> Result<(), Error> {
        self.cluster
            .end(&self.cluster.nodes(), Signal::KILL)
            .await?;
        self.calendar
            .sleep_slots(self.calendar.chain.slots_per_epoch)
            .await;
        for node in self.cluster.nodes() {
            self.cluster.start(node)?;
        }

        let epoch_of_return = self.calendar.epoch();
        let mut is_corrected = false;
        let has_recovered = async || {
            is_corrected = is_corrected || self.correct_floor_if_asked().await;
            self.is_finalized(epoch_of_return).await
        };
        self.wait_for("finality after the power cut", has_recovered)
            .await?;
        self.wait_until_healthy().await
    }
}
