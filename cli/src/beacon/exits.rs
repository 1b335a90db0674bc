//! What the chain says about voluntary exits: who can exit, in which domain, and whether it has
//! taken an exit.

use crate::output;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::time::now_ms;
use consigner_beacon::{BeaconNode, decimal, oldest_current_slot};
use consigner_rules::clock::SlotClock;
use consigner_rules::network::Version;
use consigner_rules::primitives::{Address, decode_fixed};
use consigner_rules::{Epoch, Network, PublicKey, Root, Signable, Signature};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SPEC: &str = "/eth/v1/config/spec";
const FORK: &str = "/eth/v1/beacon/states/head/fork";
const POOL: &str = "/eth/v1/beacon/pool/voluntary_exits";
const WITHDRAWALS: &str = "/eth/v1/beacon/states/head/pending_partial_withdrawals";
const CONSOLIDATIONS: &str = "/eth/v1/beacon/states/head/pending_consolidations";

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct VoluntaryExit {
    #[serde(serialize_with = "quoted", deserialize_with = "decimal")]
    epoch: Epoch,
    #[serde(serialize_with = "quoted", deserialize_with = "decimal")]
    pub(crate) validator_index: u64,
}

/// The form that beacon nodes and other tools take.
#[derive(Serialize, Deserialize)]
pub(crate) struct SignedExit {
    pub(crate) message: VoluntaryExit,
    pub(crate) signature: Signature,
}

fn quoted<S: Serializer>(number: &u64, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

#[derive(Deserialize)]
struct Entry {
    #[serde(deserialize_with = "decimal")]
    index: u64,
    status: String,
    balance: Option<String>,
    validator: Record,
}

#[derive(Deserialize)]
struct Record {
    pubkey: PublicKey,
    withdrawal_credentials: Option<Root>,
    slashed: bool,
    #[serde(deserialize_with = "decimal")]
    activation_epoch: Epoch,
    #[serde(deserialize_with = "decimal")]
    exit_epoch: Epoch,
}

#[derive(Deserialize)]
struct Withdrawal {
    #[serde(deserialize_with = "decimal")]
    validator_index: u64,
}

#[derive(Deserialize)]
struct Consolidation {
    #[serde(deserialize_with = "decimal")]
    source_index: u64,
    #[serde(deserialize_with = "decimal")]
    target_index: u64,
}

/// A validator at the chain's head.
pub(crate) struct Validator {
    pub(crate) index: u64,
    /// The beacon node's word, such as `active_ongoing`.
    pub(crate) status: String,
    pub(crate) exitability: Exitability,
    pub(crate) balance_gwei: Option<u64>,
    pub(crate) withdrawal_credentials: Option<Root>,
    /// The validators whose stake is about to move into this one; `None` if that is unknown.
    pub(crate) consolidation_sources: Option<Vec<u64>>,
}

impl Validator {
    /// BLS credentials, which begin with 0, have no address.
    pub(crate) fn withdrawal_address(&self) -> Option<Address> {
        let Root(bytes) = self.withdrawal_credentials.filter(|root| root.0[0] != 0)?;
        bytes.last_chunk().copied().map(Address)
    }
}

pub(crate) enum Exitability {
    CanExit,
    /// The chain would refuse its exit today, for this reason, but take the same exit later.
    NotYet(String),
    /// The chain has given it this exit epoch.
    Exiting(Epoch),
    /// The chain will never take its exit, for this reason.
    CannotExit(String),
}

pub(crate) enum PublishError {
    Refused(Error),
    /// The beacon node may have the exit all the same.
    Unanswered(Error),
}

/// The head of a synced beacon node.
pub(crate) struct Head {
    node: BeaconNode,
    pub(crate) root: Root,
    pub(crate) slot: u64,
    epoch: Epoch,
    /// The fork version in the domain of exits.
    version: Version,
    /// For how many epochs a validator must have been active.
    active_epochs_min: u64,
    /// Whether withdrawals and consolidations can be pending.
    has_queues: bool,
    /// The validators whose exits this node has, and which it may never have passed on.
    pool: BTreeSet<u64>,
}

impl Head {
    /// Fails unless the chain has this genesis validators root and clock, as far as they are given.
    pub(crate) async fn read(
        url: &str,
        root: Option<Root>,
        clock: Option<SlotClock>,
    ) -> Result<Self> {
        let node = BeaconNode::new(url)?;
        let genesis = node.check_network(root, clock).await?;
        let root = genesis.genesis_validators_root;
        let asked_at_ms = now_ms();
        let status = node.synced_head().await?;
        let slot = status.head_slot;

        let spec: Value = node.call(SPEC, None).await?;
        let number = |name: &str| spec[name].as_str()?.parse::<u64>().ok();
        let lacks = |name| format!("{} reports no valid {name}: name another", node.name());
        let slots_per_epoch = number("SLOTS_PER_EPOCH")
            .filter(|slots| *slots > 0)
            .with_context(|| lacks("SLOTS_PER_EPOCH"))?;

        // A caller who may not read the cluster's status has no clock from there.
        let clock = clock
            .or_else(|| Network::by_root(&root)?.clock())
            .or_else(|| {
                let slot_ms = number("SLOT_DURATION_MS")
                    .or_else(|| number("SECONDS_PER_SLOT")?.checked_mul(1_000))?;
                SlotClock::new(genesis.genesis_time, slot_ms, slots_per_epoch)
            });
        let has_stalled = match clock {
            Some(clock) => slot < oldest_current_slot(clock, asked_at_ms),
            None => status.sync_distance > slots_per_epoch,
        };
        if has_stalled {
            bail!(
                "{} has stalled at slot {slot}, over an epoch ago by this machine's clock: wait \
                 until it has caught up, or name another",
                node.name()
            );
        }

        let epoch = slot / slots_per_epoch;
        let active_epochs_min =
            number("SHARD_COMMITTEE_PERIOD").with_context(|| lacks("SHARD_COMMITTEE_PERIOD"))?;
        let has_reached = |fork| number(fork).is_some_and(|first| first <= epoch);

        // EIP-7044: from Deneb on, exits stay in Capella's domain.
        let version = if has_reached("DENEB_FORK_EPOCH") {
            spec["CAPELLA_FORK_VERSION"].clone()
        } else {
            node.call::<Value>(FORK, None).await?["current_version"].clone()
        };
        let version = version.as_str().and_then(|text| decode_fixed(text).ok());

        // Exits move from the pool into the state, so reading the pool first misses none. A provider
        // may hide its pool, and then the worst is an exit that is sent twice.
        let pool: Vec<SignedExit> = node.call(POOL, None).await.unwrap_or_default();

        Ok(Self {
            root,
            slot,
            epoch,
            version: Version(version.with_context(|| lacks("fork version"))?),
            active_epochs_min,
            has_queues: has_reached("ELECTRA_FORK_EPOCH"),
            pool: pool
                .iter()
                .map(|exit| exit.message.validator_index)
                .collect(),
            node,
        })
    }

    pub(crate) fn has_in_pool(&self, index: u64) -> bool {
        self.pool.contains(&index)
    }

    /// Keys without a deposit are left out.
    pub(crate) async fn validators(
        &self,
        keys: &[PublicKey],
    ) -> Result<BTreeMap<PublicKey, Validator>> {
        let entries = self.node.validators::<Entry>(keys).await?;
        let risk = "the chain takes no exit while a partial withdrawal is pending";
        let withdrawals = self.queue::<Withdrawal>(WITHDRAWALS, risk).await;
        let withdrawing: BTreeSet<_> = withdrawals
            .iter()
            .flatten()
            .map(|withdrawal| withdrawal.validator_index)
            .collect();
        let risk = "a pending consolidation changes whose stake leaves";
        let consolidations = self.queue::<Consolidation>(CONSOLIDATIONS, risk).await;

        let validators = entries.into_iter().map(|entry| {
            let pending = || consolidations.iter().flatten();
            let incoming =
                pending().filter(|consolidation| consolidation.target_index == entry.index);
            let outgoing =
                pending().find(|consolidation| consolidation.source_index == entry.index);
            let validator = Validator {
                index: entry.index,
                status: entry.status.escape_default().to_string(),
                exitability: self.exitability(&entry, outgoing, &withdrawing),
                balance_gwei: entry
                    .balance
                    .as_ref()
                    .and_then(|balance| balance.parse().ok()),
                withdrawal_credentials: entry.validator.withdrawal_credentials,
                consolidation_sources: consolidations.is_some().then(|| {
                    incoming
                        .map(|consolidation| consolidation.source_index)
                        .collect()
                }),
            };
            (entry.validator.pubkey, validator)
        });
        Ok(validators.collect())
    }

    /// One of the state's queues. If the node does not serve it, warns of the `risk`.
    async fn queue<T: DeserializeOwned>(&self, path: &str, risk: &str) -> Option<Vec<T>> {
        if !self.has_queues {
            return Some(Vec::new());
        }

        let warn = |error: &Error| {
            output::stderr_line(&format!(
                "warning: {risk}, and that could not be checked: {error}"
            ));
        };
        self.node.call(path, None).await.inspect_err(warn).ok()
    }

    /// The conditions of `process_voluntary_exit` in the consensus specification.
    fn exitability(
        &self,
        entry: &Entry,
        outgoing: Option<&Consolidation>,
        withdrawing: &BTreeSet<u64>,
    ) -> Exitability {
        let record = &entry.validator;
        let period = self.active_epochs_min;
        let earliest = record.activation_epoch.saturating_add(period);

        if record.slashed {
            Exitability::CannotExit("it was slashed, so it leaves without an exit".to_owned())
        } else if let Some(Consolidation { target_index, .. }) = outgoing {
            Exitability::CannotExit(format!(
                "it is being consolidated into validator {target_index}, so its stake stays staked \
                 until that one exits. It has duties until epoch {}",
                record.exit_epoch
            ))
        } else if record.exit_epoch != Epoch::MAX {
            Exitability::Exiting(record.exit_epoch)
        } else if self.epoch < record.activation_epoch {
            Exitability::NotYet(format!(
                "it is not active yet, and can exit {period} epochs after its activation"
            ))
        } else if self.epoch < earliest {
            Exitability::NotYet(format!(
                "it is too new: wait for epoch {earliest}; the chain is in epoch {}",
                self.epoch
            ))
        } else if withdrawing.contains(&entry.index) {
            Exitability::NotYet("a partial withdrawal is pending: wait until it is paid".to_owned())
        } else {
            Exitability::CanExit
        }
    }

    /// An exit that is valid from now on.
    pub(crate) const fn exit_of(&self, validator_index: u64) -> VoluntaryExit {
        VoluntaryExit {
            epoch: self.epoch,
            validator_index,
        }
    }

    /// The body of a sign request. It has the signing root, so that a cluster which would choose
    /// another domain signs nothing.
    pub(crate) fn sign_request(&self, exit: VoluntaryExit) -> Value {
        let version = self.version.to_string();
        json!({
            "type": "VOLUNTARY_EXIT",
            "voluntary_exit": exit,
            "signingRoot": self.signing_root(exit),
            "fork_info": {
                "fork": {"previous_version": version, "current_version": version, "epoch": "0"},
                "genesis_validators_root": self.root,
            },
        })
    }

    pub(crate) fn is_signed_by(&self, exit: &SignedExit, key: &PublicKey) -> bool {
        consigner_keys::verify(key, &self.signing_root(exit.message), &exit.signature)
    }

    fn signing_root(&self, exit: VoluntaryExit) -> Root {
        Signable::exit(exit.epoch, exit.validator_index, self.version, &self.root).signing_root()
    }

    pub(crate) async fn publish(&self, exit: &SignedExit) -> std::result::Result<(), PublishError> {
        let response = self.node.send(POOL, Some(json!(exit))).await;
        let response = response.map_err(PublishError::Unanswered)?;

        match self.node.check_status(POOL, &response) {
            Ok(()) => Ok(()),
            Err(error) if response.status.is_client_error() => Err(PublishError::Refused(error)),
            Err(error) => Err(PublishError::Unanswered(error)),
        }
    }
}
