//! The signing types: one row for each, and a file that reads its body. `docs/internals/recipes.md` tells how
//! to add one.

mod aggregate;
mod aggregation_slot;
mod attestation;
mod block;
mod builder_request_auth;
pub(super) mod commit_boost;
mod deposit;
mod execution_payload_bid;
mod execution_payload_envelope;
mod inclusion_list;
mod payload_attestation;
mod proposer_preferences;
mod randao_reveal;
mod sync_committee;
mod validator_registration;
mod voluntary_exit;

use super::cursor::Cursor;
use super::error::ParseError;
use super::reader::Message;
use crate::network::Network;
use crate::slashing::AgreedDuty;

macro_rules! signing_types {
    (
        agreed { $($agreed:ident = $agreed_name:literal => $agreed_read:path, $agreed_traits:expr;)+ }
        local { $($local:ident = $name:literal $(| $alias:literal)* => $read:path, $traits:expr;)+ }
    ) => {
        /// The values of the body's `type` field (remote-signing API, Web3Signer, and what clients
        /// send beyond them).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum SigningType {
            $(#[doc = concat!("`", $agreed_name, "`")] $agreed,)+
            $(#[doc = concat!("`", $name, "`")] $local,)+
        }

        /// The signing types that any node may sign alone.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum UnslashableType {
            $(#[doc = concat!("`", $name, "`")] $local,)+
        }

        impl From<UnslashableType> for SigningType {
            fn from(kind: UnslashableType) -> Self {
                match kind {
                    $(UnslashableType::$local => Self::$local,)+
                }
            }
        }

        impl SigningType {
            /// All types.
            pub const ALL: &'static [Self] = &[$(Self::$agreed,)+ $(Self::$local,)+];

            /// The name on the wire, then its aliases.
            const fn names(self) -> &'static [&'static str] {
                match self {
                    $(Self::$agreed => &[$agreed_name],)+
                    $(Self::$local => &[$name $(, $alias)*],)+
                }
            }

            const fn traits(self) -> Traits {
                match self {
                    $(Self::$agreed => $agreed_traits,)+
                    $(Self::$local => $traits,)+
                }
            }

            /// Reads a body of this type.
            pub(super) fn read(self, body: &Cursor<'_, '_>, network: &Network) -> Result<(Message, SignPath), ParseError> {
                Ok(match self {
                    $(Self::$agreed => {
                        let (message, duty) = $agreed_read(body, network)?;
                        (message, SignPath::Agreed(duty))
                    })+
                    $(Self::$local => ($read(body, network)?, SignPath::Local(UnslashableType::$local)),)+
                })
            }
        }
    };
}

// A row is `Variant = "NAME" | "ALIAS" => reader, traits;`. Aliases are what clients sent before
// the remote-signing API named the type. Keep the order of the rows: it is the order of a role's
// operations in the replicated state.
signing_types! {
    // Recorded by a quorum before they are signed.
    agreed {
        Block = "BLOCK" => block::read, DUTY.with_priority(Priority::Blocks);
        BlockV2 = "BLOCK_V2" => block::read_v2, DUTY.with_priority(Priority::Blocks);
        Attestation = "ATTESTATION" => attestation::read, VOTE.batchable();
        VoluntaryExit = "VOLUNTARY_EXIT" => voluntary_exit::read, NOT_A_DUTY;
    }
    // Not slashable: signed by the node that is asked.
    local {
        AggregationSlot = "AGGREGATION_SLOT" => aggregation_slot::read, DUTY.batchable();
        AggregateAndProof = "AGGREGATE_AND_PROOF" => aggregate::read, VOTE;
        AggregateAndProofV2 = "AGGREGATE_AND_PROOF_V2" => aggregate::read, VOTE;
        RandaoReveal = "RANDAO_REVEAL" => randao_reveal::read, DUTY.with_priority(Priority::Proposals).batchable();
        Deposit = "DEPOSIT" => deposit::read, NOT_A_DUTY;
        SyncCommitteeMessage = "SYNC_COMMITTEE_MESSAGE" => sync_committee::read_message, VOTE.batchable();
        SyncCommitteeSelectionProof = "SYNC_COMMITTEE_SELECTION_PROOF"
            => sync_committee::read_selection_proof, DUTY.batchable();
        SyncCommitteeContributionAndProof = "SYNC_COMMITTEE_CONTRIBUTION_AND_PROOF"
            => sync_committee::read_contribution, VOTE;
        ValidatorRegistration = "VALIDATOR_REGISTRATION" => validator_registration::read, NOT_A_DUTY.with_fee_recipient();
        ExecutionPayloadBid = "EXECUTION_PAYLOAD_BID" => execution_payload_bid::read, DUTY;
        ExecutionPayloadEnvelope = "EXECUTION_PAYLOAD_ENVELOPE"
            => execution_payload_envelope::read, DUTY.with_priority(Priority::Proposals);
        PayloadAttestationMessage = "PAYLOAD_ATTESTATION_MESSAGE" | "PAYLOAD_ATTESTATION" | "PAYLOAD_ATTESTATION_DATA"
            => payload_attestation::read, VOTE.batchable();
        ProposerPreferences = "PROPOSER_PREFERENCES" => proposer_preferences::read, DUTY.with_fee_recipient();
        BuilderRequestAuth = "BUILDER_REQUEST_AUTH" | "REQUEST_AUTH"
            => builder_request_auth::read, DUTY.with_priority(Priority::Proposals);
        InclusionList = "INCLUSION_LIST" => inclusion_list::read, VOTE;
        CommitBoost = "COMMIT_BOOST" => commit_boost::read, NOT_A_DUTY;
    }
}

/// The two ways to obtain a permit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignPath {
    /// Through the log: blocks, attestations, exits.
    Agreed(AgreedDuty),
    /// Locally, under the serving lease.
    Local(UnslashableType),
}

/// The order of service under overload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A block: one per slot in the whole network, worth more than a day of attestations.
    Blocks,
    /// Messages that a proposal depends on: the RANDAO reveal and the authentication to a builder
    /// before the block, the payload envelope after it.
    Proposals,
    /// Attestations, and the other votes and aggregates that are due within their slot.
    Attestations,
    /// Everything else.
    Others,
}

/// How the policy, the audit log and the limits treat a type.
#[derive(Clone, Copy)]
struct Traits {
    is_duty: bool,
    is_batchable: bool,
    names_fee_recipient: bool,
    priority: Priority,
}

const DUTY: Traits = Traits {
    is_duty: true,
    is_batchable: false,
    names_fee_recipient: false,
    priority: Priority::Others,
};
const VOTE: Traits = DUTY.with_priority(Priority::Attestations);
const NOT_A_DUTY: Traits = Traits {
    is_duty: false,
    ..DUTY
};

impl Traits {
    const fn with_priority(self, priority: Priority) -> Self {
        Self { priority, ..self }
    }

    const fn batchable(self) -> Self {
        Self {
            is_batchable: true,
            ..self
        }
    }

    const fn with_fee_recipient(self) -> Self {
        Self {
            names_fee_recipient: true,
            ..self
        }
    }
}

impl SigningType {
    /// The name on the wire: upper case.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.names()[0]
    }

    /// Whether this is a routine message of a validator client. Messages that are irrevocable or
    /// move money are not duties: a policy must grant their type by name, and every such signature
    /// is audited.
    #[must_use]
    pub const fn is_duty(self) -> bool {
        self.traits().is_duty
    }

    /// Whether several validators can sign the same message of this type, because it names none of
    /// them.
    #[must_use]
    pub const fn is_batchable(self) -> bool {
        self.traits().is_batchable
    }

    /// Whether the message names the proposer's fee recipient. Bids and payloads name the
    /// builder's.
    #[must_use]
    pub const fn names_fee_recipient(self) -> bool {
        self.traits().names_fee_recipient
    }

    /// Whether a held key signs this type. No beacon node counts these as signs of life, so the key cannot
    /// be taken for its own doppelganger. Clients ask for selection proofs ahead of the duty.
    #[must_use]
    pub const fn is_signed_while_held(self) -> bool {
        matches!(
            self,
            Self::ValidatorRegistration
                | Self::AggregationSlot
                | Self::SyncCommitteeSelectionProof
                | Self::Deposit
                | Self::VoluntaryExit
        )
    }

    /// The priority under overload.
    #[must_use]
    pub const fn priority(self) -> Priority {
        self.traits().priority
    }

    /// The type of this name or alias, in any case, as Web3Signer reads it.
    pub fn by_name(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| {
            known
                .names()
                .iter()
                .any(|name| name.eq_ignore_ascii_case(text))
        })
    }
}

impl std::fmt::Display for SigningType {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}
