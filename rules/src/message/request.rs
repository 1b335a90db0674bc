//! Parses a body into a [`SignRequest`].
//!
//! The signing root is always computed here; one sent by the client is only compared with it. Callers check that the
//! key exists, that the chain is the cluster's, and that the message may be signed.

use super::cursor::Cursor;
use super::domain::{self, ForkInfo};
use super::error::ParseError;
use super::json::{Json, clip};
use super::particulars::Particulars;
use super::reader::{Context, Message, SignPath};
use super::signing_type::{SigningType, UnslashableType};
use super::{
    aggregate, aggregation_slot, attestation, block, builder_request_auth, deposit, execution_payload_bid,
    execution_payload_envelope, inclusion_list, payload_attestation, proposer_preferences, randao_reveal,
    sync_committee, validator_registration, voluntary_exit,
};
use crate::network::Network;
use crate::primitives::{PublicKey, Root};

/// Lodestar has a client for this type; a validator's signing key must never answer it.
const BLS_TO_EXECUTION_CHANGE: &str = "BLS_TO_EXECUTION_CHANGE";

/// A parsed sign request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignRequest {
    /// The validator.
    pub public_key: PublicKey,
    /// The body's `type`.
    pub signing_type: SigningType,
    /// Computed from the payload, equal to the client's if it sent one.
    pub signing_root: Root,
    /// The chain that the request claims, where its type has one; compared with the cluster's before anything is signed.
    pub genesis_validators_root: Option<Root>,
    /// Which path the request takes.
    pub path: SignPath,
    /// Further details checked on admission.
    pub particulars: Particulars,
}

/// A request whose signature cannot be slashed. Cannot hold a block, an attestation or an exit: [`UnslashableType`]
/// has no such case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unslashable {
    /// The validator.
    pub public_key: PublicKey,
    /// What the signature would cover.
    pub signing_root: Root,
    /// The signing type.
    pub kind: UnslashableType,
}

impl SignRequest {
    /// Parses a request body and computes its signing root. The error text is meant for the client (status 400).
    pub fn parse(public_key: PublicKey, body: &[u8], network: &Network) -> Result<Self, ParseError> {
        let json = Json::read(body)?;
        let body = Cursor::top(&json)?;
        let signing_type = signing_type(body.field("type")?.text()?)?;
        let context = Context { network };
        let message =
            read(signing_type, &body, &context).map_err(|error| unknown_fork(&body, network).unwrap_or(error))?;
        let signing_root = domain::signing_root(&message.object_root, &message.domain);
        let is_confirmed = compare_with_claim(&body, signing_root);
        // An unknown fork may have changed any container; only a matching root from the client shows otherwise.
        if is_confirmed != Ok(true)
            && let Some((version, chain)) = message.fork_version.zip(message.genesis_validators_root)
        {
            domain::check_known(version, chain, network)?;
        }
        is_confirmed?;
        let Message { genesis_validators_root, path, particulars, .. } = message;
        Ok(Self { public_key, signing_type, signing_root, genesis_validators_root, path, particulars })
    }

    /// The request as an [`Unslashable`], if its type is one.
    #[must_use]
    pub fn unslashable(&self) -> Option<Unslashable> {
        match self.path {
            SignPath::Local(kind) => {
                Some(Unslashable { public_key: self.public_key, signing_root: self.signing_root, kind })
            }
            SignPath::Agreed(_) => None,
        }
    }
}

fn signing_type(text: &str) -> Result<SigningType, ParseError> {
    if text.eq_ignore_ascii_case(BLS_TO_EXECUTION_CHANGE) {
        return Err(ParseError::BlsToExecutionChange);
    }
    SigningType::by_name(text).ok_or_else(|| ParseError::UnknownType { found: clip(text).into_owned() })
}

/// Compares the client's root, under either field name, with the computed one. Returns `false` if it sent none.
fn compare_with_claim(body: &Cursor<'_, '_>, computed: Root) -> Result<bool, ParseError> {
    let mut is_confirmed = false;
    for name in ["signingRoot", "signing_root"] {
        if let Some(claim) = body.optional(name)? {
            let claimed = Root(claim.bytes()?);
            if claimed != computed {
                return Err(ParseError::SigningRootMismatch { claimed, computed });
            }
            is_confirmed = true;
        }
    }
    Ok(is_confirmed)
}

fn read(signing_type: SigningType, body: &Cursor<'_, '_>, context: &Context<'_>) -> Result<Message, ParseError> {
    match signing_type {
        SigningType::Block => block::read(body, context),
        SigningType::BlockV2 => block::read_v2(body, context),
        SigningType::Attestation => attestation::read(body, context),
        SigningType::VoluntaryExit => voluntary_exit::read(body, context),
        SigningType::AggregationSlot => aggregation_slot::read(body, context),
        SigningType::AggregateAndProof => aggregate::read(body, context, UnslashableType::AggregateAndProof),
        SigningType::AggregateAndProofV2 => aggregate::read(body, context, UnslashableType::AggregateAndProofV2),
        SigningType::RandaoReveal => randao_reveal::read(body, context),
        SigningType::Deposit => deposit::read(body, context),
        SigningType::SyncCommitteeMessage => sync_committee::read_message(body, context),
        SigningType::SyncCommitteeSelectionProof => sync_committee::read_selection_proof(body, context),
        SigningType::SyncCommitteeContributionAndProof => sync_committee::read_contribution(body, context),
        SigningType::ValidatorRegistration => validator_registration::read(body, context),
        SigningType::ExecutionPayloadBid => execution_payload_bid::read(body, context),
        SigningType::ExecutionPayloadEnvelope => execution_payload_envelope::read(body, context),
        SigningType::PayloadAttestationMessage => payload_attestation::read(body, context),
        SigningType::ProposerPreferences => proposer_preferences::read(body, context),
        SigningType::BuilderRequestAuth => builder_request_auth::read(body, context),
        SigningType::InclusionList => inclusion_list::read(body, context),
    }
}

/// Detects a likely cause of a parse error: the body is for a fork unknown to the network.
fn unknown_fork(body: &Cursor<'_, '_>, network: &Network) -> Option<ParseError> {
    let fork_info = ForkInfo::read(body).ok()?;
    domain::check_known(fork_info.current_version(), fork_info.genesis_validators_root, network).err()
}
