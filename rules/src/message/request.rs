//! Parses a body into a [`SignRequest`].
//!
//! The signing root is always computed here; one sent by the client is only compared with it.
//! Callers check that the key exists, that the chain is the cluster's, and that the message may be
//! signed.

use super::cursor::Cursor;
use super::domain::{self, ForkInfo};
use super::error::ParseError;
use super::json::Json;
use super::particulars::RequestDetails;
use super::reader::Message;
use super::signable::Signable;
use super::types::{SignPath, SigningType, commit_boost};
use crate::network::Network;
use crate::primitives::{PublicKey, Root};
use std::ops::Deref;

/// Lodestar can send this type, but it must never be signed with a validator's signing key.
const BLS_TO_EXECUTION_CHANGE: &str = "BLS_TO_EXECUTION_CHANGE";

/// What a client asks to have signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignRequest {
    pub public_key: PublicKey,
    /// The body's `type`.
    pub signing_type: SigningType,
    /// Computed from the payload, equal to the client's if it sent one.
    pub signing_root: Root,
    /// What the signing root is made of.
    pub signable: Signable,
    /// The chain that the request claims, where its type has one; compared with the cluster's
    /// before anything is signed.
    pub genesis_validators_root: Option<Root>,
    /// Which path the request takes.
    pub path: SignPath,
    /// Further details checked on admission.
    pub particulars: RequestDetails,
}

/// A [`SignRequest`] that nothing has changed since it was parsed, so its type, path and details
/// are those of the message that its root covers. The signer takes no other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedRequest(pub(super) SignRequest);

impl Deref for ParsedRequest {
    type Target = SignRequest;

    fn deref(&self) -> &SignRequest {
        &self.0
    }
}

impl SignRequest {
    /// Parses a request body and computes its signing root. The error text is meant for the client
    /// (status 400).
    pub fn parse(
        public_key: PublicKey,
        body: &[u8],
        network: &Network,
    ) -> Result<ParsedRequest, ParseError> {
        let json = Json::read(body)?;
        let body = Cursor::root(&json)?;
        Self::read(public_key, &body, network).map(ParsedRequest)
    }

    /// Parses a body of Commit-Boost's `request_signature`, which names the key itself.
    pub fn parse_commitment(body: &[u8], network: &Network) -> Result<ParsedRequest, ParseError> {
        let json = Json::read(body)?;
        let body = Cursor::root(&json)?;
        let public_key = commit_boost::consensus_key(&body)?;
        Self::read_as(SigningType::CommitBoost, public_key, &body, network).map(ParsedRequest)
    }

    pub(super) fn read(
        public_key: PublicKey,
        body: &Cursor<'_, '_>,
        network: &Network,
    ) -> Result<Self, ParseError> {
        let signing_type = read_signing_type(&body.field("type")?)?;
        Self::read_as(signing_type, public_key, body, network)
    }

    fn read_as(
        signing_type: SigningType,
        public_key: PublicKey,
        body: &Cursor<'_, '_>,
        network: &Network,
    ) -> Result<Self, ParseError> {
        let (message, path) = signing_type
            .read(body, network)
            .map_err(|error| unknown_fork_error(body, network).unwrap_or(error))?;
        let signing_root = message.signable.signing_root();

        // A deposit names its own fork version.
        let has_own_domain =
            message.genesis_validators_root.is_some() || signing_type == SigningType::Deposit;
        let own_network = (!has_own_domain).then_some(network);
        let client_root_matches = check_claimed_root(body, signing_root, own_network);
        // An unknown fork may have changed any container, so our signing root could be wrong.
        // Accept an unknown fork only if the client sent a signing root and it matches ours. An
        // unknown fork is reported before a mismatch, because it is the likely cause.
        if client_root_matches != Ok(true)
            && let Some((version, requested_chain)) =
                message.fork_version.zip(message.genesis_validators_root)
        {
            domain::check_fork_is_known(version, requested_chain, network)?;
        }
        client_root_matches?;

        let Message {
            signable,
            genesis_validators_root,
            mut particulars,
            fork_version,
        } = message;
        particulars.fork = fork_version.and_then(|version| network.fork_of_version(version));
        Ok(Self {
            public_key,
            signing_type,
            signing_root,
            signable,
            genesis_validators_root,
            path,
            particulars,
        })
    }
}

pub(super) fn read_signing_type(type_field: &Cursor<'_, '_>) -> Result<SigningType, ParseError> {
    let name = type_field.text()?;
    if name.eq_ignore_ascii_case(BLS_TO_EXECUTION_CHANGE) {
        return Err(ParseError::BlsToExecutionChange);
    }

    let known = SigningType::ALL.iter().map(|known| known.name());
    SigningType::by_name(name)
        .ok_or_else(|| type_field.unknown_name_error("signing type", name, known))
}

/// Compares the client's root, under either field name, with the computed one. Returns `false` if
/// it sent none. `network` is given if the root may depend on it.
pub(super) fn check_claimed_root(
    body: &Cursor<'_, '_>,
    computed: Root,
    network: Option<&Network>,
) -> Result<bool, ParseError> {
    let mut is_confirmed = false;
    for name in ["signingRoot", "signing_root"] {
        if let Some(claim) = body.optional_field(name)? {
            let claimed = Root(claim.bytes()?);
            if claimed != computed {
                return Err(ParseError::SigningRootMismatch {
                    claimed,
                    computed,
                    network: network.map(|network| network.name().to_owned()),
                });
            }
            is_confirmed = true;
        }
    }

    Ok(is_confirmed)
}

/// Detects a likely cause of a parse error: the body is for a fork unknown to the network.
fn unknown_fork_error(body: &Cursor<'_, '_>, network: &Network) -> Option<ParseError> {
    let fork_info = ForkInfo::read(body).ok()?;
    domain::check_fork_is_known(
        fork_info.current_version(),
        fork_info.genesis_validators_root,
        network,
    )
    .err()
}
