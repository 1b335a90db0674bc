//! Request bodies as validator clients send them. Bodies made from the same number have the same
//! root; others differ.

use crate::oracle::message::MessageError;
use crate::oracle::{Content, Message};
use crate::rng::Rng;
use bytes::Bytes;
use consigner_base::time::now_ms;
use consigner_rules::network::Fork;
use consigner_rules::{Epoch, Network, PublicKey, Root, Signature, SigningType};
use serde_json::json;
use std::time::Duration;

/// Every non-slashable signing type of mainnet's scheduled forks.
pub const UNSLASHABLE: [SigningType; 10] = [
    SigningType::VoluntaryExit,
    SigningType::AggregationSlot,
    SigningType::AggregateAndProof,
    SigningType::AggregateAndProofV2,
    SigningType::RandaoReveal,
    SigningType::SyncCommitteeMessage,
    SigningType::SyncCommitteeSelectionProof,
    SigningType::SyncCommitteeContributionAndProof,
    SigningType::Deposit,
    SigningType::ValidatorRegistration,
];

/// How many epochs a load may run ahead of the clock. On a fleet's chain that is half of what the
/// ceiling allows.
const LEAD_MAX: u64 = 100;

const FEE_RECIPIENT: &str = "0x12de2496781293fe205125dcea91f49a274d217d";

/// A chain to sign for.
#[derive(Debug, Clone)]
pub struct Chain {
    network: Network,
    genesis_validators_root: Root,
}

impl Chain {
    #[cfg(test)]
    pub(crate) fn mainnet() -> Option<Self> {
        Self::new(Network::by_name("mainnet")?)
    }

    /// The chain of a network that knows its genesis validators root.
    #[must_use]
    pub fn new(network: Network) -> Option<Self> {
        let genesis_validators_root = network.genesis_validators_root()?;
        Some(Self {
            network,
            genesis_validators_root,
        })
    }

    /// The epoch at this Unix time; 0 if the genesis time is not known.
    #[must_use]
    pub fn epoch_at(&self, unix_ms: u64) -> Epoch {
        self.network.epoch_at_time(unix_ms).unwrap_or_default()
    }

    /// The current epoch.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch_at(now_ms())
    }

    /// The time until this epoch begins; zero if it has begun.
    #[must_use]
    pub fn time_until(&self, epoch: Epoch) -> Duration {
        let start_ms = self.network.epoch_start_ms(epoch).unwrap_or_default();
        Duration::from_millis(start_ms.saturating_sub(now_ms()))
    }

    /// The epoch of a validator's next duty: the current one, unless it has had that already.
    #[must_use]
    pub fn epoch_after(&self, last: Epoch) -> Epoch {
        self.epoch().max(last + 1)
    }

    /// The block in the first slot of an epoch.
    #[must_use]
    pub const fn block_of(&self, epoch: Epoch) -> Content {
        Content::Block {
            slot: epoch * self.slots_per_epoch(),
        }
    }

    /// First epochs of the scheduled forks whose blocks are signed by header alone in either
    /// request shape: Deneb and later.
    fn modern_fork_epochs(&self) -> Vec<Epoch> {
        let modern = [Fork::Deneb, Fork::Electra, Fork::Fulu];
        modern
            .into_iter()
            .filter(|fork| self.network.is_scheduled(*fork))
            .map(|fork| self.network.fork_epoch(fork))
            .collect()
    }

    /// The root that requests and interchange files must name.
    #[must_use]
    pub const fn genesis_validators_root(&self) -> Root {
        self.genesis_validators_root
    }

    /// Slots of an epoch.
    #[must_use]
    pub const fn slots_per_epoch(&self) -> u64 {
        self.network.slots_per_epoch()
    }

    /// Builds a signing request; `head` chooses the root.
    pub fn message(
        &self,
        validator: PublicKey,
        content: Content,
        head: u64,
    ) -> Result<Message, MessageError> {
        let body = match content {
            Content::Block { slot } => self.block(slot, head),
            Content::Attestation { source, target } => self.attestation(source, target, head),
            Content::Unslashable { kind } => self.unslashable(kind, validator, head),
        };
        Message::new(validator, content, body, &self.network)
    }

    /// The envelope of a Gloas payload whose transactions have this many bytes, none of them compressible.
    pub fn payload(&self, validator: PublicKey, bytes: usize) -> Result<Message, MessageError> {
        let epoch = self.modern_epoch();
        let mut rng = Rng::new(self.epoch());
        let words = (0..bytes / 8).map(|_| format!("{:016x}", rng.next()));
        let hash = root(b'e', epoch);
        let envelope = json!({"version": "GLOAS", "data": {
            "payload": {
                "parent_hash": hash, "state_root": hash, "receipts_root": hash, "prev_randao": hash,
                "block_hash": hash, "fee_recipient": FEE_RECIPIENT,
                "logs_bloom": format!("0x{}", "00".repeat(256)), "extra_data": "0x",
                "block_number": "1", "gas_limit": "1", "gas_used": "1", "timestamp": "1",
                "base_fee_per_gas": "1", "blob_gas_used": "0", "excess_blob_gas": "0",
                "transactions": [format!("0x{}", words.collect::<String>())],
                "withdrawals": [], "block_access_list": "0x",
                "slot_number": (epoch * self.slots_per_epoch()).to_string(),
            },
            "execution_requests": {
                "deposits": [], "withdrawals": [], "consolidations": [],
                "builder_deposits": [], "builder_exits": [],
            },
            "builder_index": u64::MAX.to_string(),
            "beacon_block_root": hash,
            "parent_beacon_block_root": hash,
        }});

        let kind = SigningType::ExecutionPayloadEnvelope;
        let field = format!(r#""execution_payload_envelope":{envelope}"#);
        let body = self.body(kind.name(), epoch, &field);
        Message::new(
            validator,
            Content::Unslashable { kind },
            body,
            &self.network,
        )
    }

    fn attestation(&self, source: Epoch, target: Epoch, head: u64) -> Bytes {
        let slot = target * self.slots_per_epoch();
        let payload = format!(
            r#""attestation":{}"#,
            attestation_data(slot, source, target, head)
        );
        self.body("ATTESTATION", target, &payload)
    }

    fn block(&self, slot: u64, head: u64) -> Bytes {
        let version = self.network.fork_at_slot(slot).name();
        let payload = format!(
            r#""beacon_block":{{"version":"{version}","block_header":{{"slot":"{slot}","proposer_index":"1","parent_root":"{}","state_root":"{}","body_root":"{}"}}}}"#,
            root(b'p', slot),
            root(b's', head),
            root(b'b', head)
        );
        self.body("BLOCK_V2", self.network.epoch_at_slot(slot), &payload)
    }

    /// An epoch in which every scheduled fork is active.
    fn modern_epoch(&self) -> Epoch {
        self.modern_fork_epochs()
            .into_iter()
            .max()
            .unwrap_or_default()
            + 1
    }

    /// The body for a type of [`UNSLASHABLE`]. For another type it is empty, which no parser
    /// accepts.
    fn unslashable(&self, kind: SigningType, validator: PublicKey, number: u64) -> Bytes {
        let epoch = self.modern_epoch();
        let slot = epoch * self.slots_per_epoch() + number;
        let head = root(b'b', number);
        let signature = Signature([0xc0; Signature::LENGTH]);
        let aggregate = self.aggregate(slot, number);

        let payload = match kind.name() {
            "VOLUNTARY_EXIT" => {
                format!(r#""voluntary_exit":{{"epoch":"{epoch}","validator_index":"{number}"}}"#)
            }
            "AGGREGATION_SLOT" => format!(r#""aggregation_slot":{{"slot":"{slot}"}}"#),
            "AGGREGATE_AND_PROOF" => format!(r#""aggregate_and_proof":{aggregate}"#),
            "AGGREGATE_AND_PROOF_V2" => {
                let version = self.network.fork_at_slot(slot).name();
                format!(r#""aggregate_and_proof":{{"version":"{version}","data":{aggregate}}}"#)
            }
            "RANDAO_REVEAL" => format!(r#""randao_reveal":{{"epoch":"{}"}}"#, epoch + number),
            "SYNC_COMMITTEE_MESSAGE" => {
                format!(
                    r#""sync_committee_message":{{"beacon_block_root":"{head}","slot":"{slot}"}}"#
                )
            }
            "SYNC_COMMITTEE_SELECTION_PROOF" => {
                format!(
                    r#""sync_aggregator_selection_data":{{"slot":"{slot}","subcommittee_index":"2"}}"#
                )
            }
            "SYNC_COMMITTEE_CONTRIBUTION_AND_PROOF" => format!(
                r#""contribution_and_proof":{{"aggregator_index":"{number}","contribution":{{"slot":"{slot}","beacon_block_root":"{head}","subcommittee_index":"1","aggregation_bits":"0x7b3a59e3f858d4642fac9c8a2fa05ea5","signature":"{signature}"}},"selection_proof":"{signature}"}}"#
            ),
            "DEPOSIT" => format!(
                r#""deposit":{{"pubkey":"{validator}","withdrawal_credentials":"{head}","amount":"32000000000","genesis_fork_version":"{}"}}"#,
                self.network.genesis_fork_version()
            ),
            "VALIDATOR_REGISTRATION" => format!(
                r#""validator_registration":{{"fee_recipient":"{FEE_RECIPIENT}","gas_limit":"30000000","timestamp":"{}","pubkey":"{validator}"}}"#,
                1_700_000_000 + number
            ),
            _ => return Bytes::new(),
        };

        self.body(kind.name(), epoch, &payload)
    }

    fn aggregate(&self, slot: u64, number: u64) -> String {
        let source = self.network.epoch_at_slot(slot);
        let target = self.network.epoch_at_slot(slot) + 1;
        let data = attestation_data(slot, source, target, number);
        let signature = Signature([0xc0; Signature::LENGTH]);
        format!(
            r#"{{"aggregator_index":"{number}","aggregate":{{"aggregation_bits":"0x03","data":{data},"signature":"{signature}","committee_bits":"0x0100000000000000"}},"selection_proof":"{signature}"}}"#
        )
    }

    fn body(&self, kind: &str, epoch: Epoch, payload: &str) -> Bytes {
        let fork = self.network.fork_at_epoch(epoch);
        let previous_fork = Fork::ALL
            .iter()
            .rev()
            .find(|other| **other < fork)
            .copied()
            .unwrap_or(fork);

        let version = |fork| self.network.fork_version(fork).unwrap_or_default();
        let previous = version(previous_fork);
        let current = version(fork);
        let fork_epoch = self.network.fork_epoch(fork);
        let genesis = self.genesis_validators_root;
        format!(
            r#"{{"type":"{kind}","fork_info":{{"fork":{{"previous_version":"{previous}","current_version":"{current}","epoch":"{fork_epoch}"}},"genesis_validators_root":"{genesis}"}},{payload}}}"#
        )
        .into()
    }
}

/// Keeps a load that moves at its own pace between the clock and the ceiling. Both `position` and
/// the result count in units of which an epoch has `per_epoch`.
pub(super) fn near(position: u64, now: Epoch, per_epoch: u64) -> u64 {
    position.clamp(now * per_epoch, (now + LEAD_MAX) * per_epoch)
}

/// The vote for an epoch on a chain that justifies every epoch.
#[must_use]
pub const fn vote_for(target: Epoch) -> Content {
    Content::Attestation {
        source: target - 1,
        target,
    }
}

fn attestation_data(slot: u64, source: Epoch, target: Epoch, head: u64) -> String {
    format!(
        r#"{{"slot":"{slot}","index":"0","beacon_block_root":"{}","source":{{"epoch":"{source}","root":"{}"}},"target":{{"epoch":"{target}","root":"{}"}}}}"#,
        root(b'b', head),
        root(b'j', source),
        root(b't', target)
    )
}

fn root(kind: u8, number: u64) -> Root {
    let mut bytes = [kind; 32];
    bytes[24..].copy_from_slice(&number.to_be_bytes());
    Root(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_that_is_not_slashable_has_a_body() {
        let chain = Chain::mainnet().unwrap();
        let key = PublicKey([1; 48]);
        for kind in UNSLASHABLE {
            let message = chain
                .message(key, Content::Unslashable { kind }, 1)
                .unwrap();
            assert_eq!(message.content, Content::Unslashable { kind });
            let other = chain
                .message(key, Content::Unslashable { kind }, 2)
                .unwrap();
            assert_ne!(message.root, other.root, "{kind}");
        }

        let slashable = Content::Unslashable {
            kind: SigningType::BlockV2,
        };
        assert!(chain.message(key, slashable, 1).is_err());
    }

    #[test]
    fn bodies_mean_what_was_meant_on_every_modern_fork() {
        let chain = Chain::mainnet().unwrap();
        assert!(!chain.modern_fork_epochs().is_empty());
        for epoch in chain.modern_fork_epochs() {
            let key = PublicKey([1; 48]);
            let block = Content::Block {
                slot: epoch * chain.slots_per_epoch(),
            };
            let vote = Content::Attestation {
                source: epoch,
                target: epoch + 1,
            };
            for content in [block, vote] {
                let one = chain.message(key, content, 1).unwrap();
                assert_eq!(one.content, content);
                assert_eq!(one.root, chain.message(key, content, 1).unwrap().root);
                assert_ne!(one.root, chain.message(key, content, 2).unwrap().root);
            }
        }
    }
}
