//! What the chain says about voluntary exits: who can exit, in which domain, and whether it has
//! taken an exit.

use super::node::{BeaconNode, decimal};
use crate::output;
use consigner_base::error::{Context as _, Error, Result};
use consigner_rules::clock::SlotClock;
use consigner_rules::network::Version;
use consigner_rules::primitives::decode_fixed;
use consigner_rules::{Epoch, PublicKey, Root, Signable, Signature};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SPEC: &str = "/eth/v1/config/spec";
const FORK: &str = "/eth/v1/beacon/states/head/fork";
const POOL: &str = "/eth/v1/beacon/pool/voluntary_exits";
const WITHDRAWALS: &str = "/eth/v1/beacon/states/head/pending_partial_withdrawals";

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
    validator: Record,
}

#[derive(Deserialize)]
struct Record {
    pubkey: PublicKey,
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

/// A validator at the chain's head.
pub(crate) struct Validator {
    pub(crate) index: u64,
    /// The beacon node's word, such as `active_ongoing`.
    pub(crate) status: String,
    pub(crate) standing: Standing,
}

pub(crate) enum Standing {
    CanExit,
    /// Its exit waits for a block.
    InPool,
    /// The chain has given it this exit epoch.
    Exiting(Epoch),
    /// The chain would refuse its exit, for this reason.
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
    epoch: Epoch,
    /// The fork version in the domain of exits.
    version: Version,
    /// For how many epochs a validator must have been active.
    active_epochs_min: u64,
    has_partial_withdrawals: bool,
}

impl Head {
    /// Fails unless the chain has this genesis validators root and clock, as far as they are given.
    pub(crate) async fn read(
        url: &str,
        root: Option<Root>,
        clock: Option<SlotClock>,
    ) -> Result<Self> {
        let node = BeaconNode::new(url)?;
        let root = node.check_network(root, clock).await?;
        let slot = node.synced_head().await?.head_slot;

        let spec: Value = node.call(SPEC, None).await?;
        let number = |name: &str| spec[name].as_str()?.parse::<u64>().ok();
        let lacks = |name| format!("{} reports no valid {name}: name another", node.name());
        let epoch = number("SLOTS_PER_EPOCH")
            .and_then(|slots| slot.checked_div(slots))
            .with_context(|| lacks("SLOTS_PER_EPOCH"))?;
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

        Ok(Self {
            root,
            epoch,
            version: Version(version.with_context(|| lacks("fork version"))?),
            active_epochs_min,
            has_partial_withdrawals: has_reached("ELECTRA_FORK_EPOCH"),
            node,
        })
    }

    /// Keys without a deposit are left out.
    pub(crate) async fn validators(
        &self,
        keys: &[PublicKey],
    ) -> Result<BTreeMap<PublicKey, Validator>> {
        // Exits move from the pool into the state, so this order misses none. A provider may hide
        // its pool, and then the worst is an exit that is sent twice.
        let pool: Vec<SignedExit> = self.node.call(POOL, None).await.unwrap_or_default();
        let pool = BTreeSet::from_iter(pool.iter().map(|exit| exit.message.validator_index));
        let entries = self.node.validators::<Entry>(keys).await?;
        let withdrawing = self.withdrawing().await;

        let validators = entries.into_iter().map(|entry| {
            let validator = Validator {
                index: entry.index,
                status: entry.status.escape_default().to_string(),
                standing: self.standing(&entry, &pool, &withdrawing),
            };
            (entry.validator.pubkey, validator)
        });
        Ok(validators.collect())
    }

    async fn withdrawing(&self) -> BTreeSet<u64> {
        if !self.has_partial_withdrawals {
            return BTreeSet::new();
        }

        match self.node.call::<Vec<Withdrawal>>(WITHDRAWALS, None).await {
            Ok(pending) => pending.iter().map(|it| it.validator_index).collect(),
            Err(error) => {
                output::stderr_line(&format!(
                    "warning: the chain takes no exit while a partial withdrawal is pending, and \
                     that could not be checked: {error}"
                ));
                BTreeSet::new()
            }
        }
    }

    /// The conditions of `process_voluntary_exit` in the consensus specification.
    fn standing(
        &self,
        entry: &Entry,
        pool: &BTreeSet<u64>,
        withdrawing: &BTreeSet<u64>,
    ) -> Standing {
        let record = &entry.validator;
        let period = self.active_epochs_min;
        let earliest = record.activation_epoch.saturating_add(period);

        if record.slashed {
            Standing::CannotExit("it was slashed, so it leaves without an exit".to_owned())
        } else if record.exit_epoch != Epoch::MAX {
            Standing::Exiting(record.exit_epoch)
        } else if self.epoch < record.activation_epoch {
            Standing::CannotExit(format!(
                "it is not active yet, and can exit {period} epochs after its activation"
            ))
        } else if self.epoch < earliest {
            Standing::CannotExit(format!(
                "it is too new: wait for epoch {earliest}; the chain is in epoch {}",
                self.epoch
            ))
        } else if withdrawing.contains(&entry.index) {
            Standing::CannotExit(
                "a partial withdrawal is pending: wait until it is paid".to_owned(),
            )
        } else if pool.contains(&entry.index) {
            Standing::InPool
        } else {
            Standing::CanExit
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
