//! `COMMIT_BOOST`: a commitment of a Commit-Boost module, in the form of its signer API up to
//! version 0.9.
//!
//! The object is an opaque root. That is safe because the domain is fixed here and no validator
//! duty uses it.

use crate::message::cursor::Cursor;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::signable::DOMAIN_COMMIT_BOOST;
use crate::network::Network;
use crate::primitives::PublicKey;

/// The kind of key that a validator signs with.
const CONSENSUS: &str = "consensus";

/// The kinds of key that a validator may delegate to.
const PROXY_KEYS: [&str; 2] = ["proxy_bls", "proxy_ecdsa"];

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let object_root: [u8; 32] = body.field("object_root")?.bytes()?;
    Ok(Message::with_genesis_domain(
        object_root,
        DOMAIN_COMMIT_BOOST,
        network.genesis_fork_version(),
    ))
}

/// The key that a body of `request_signature` names. Its `type` is the kind of that key.
pub(in crate::message) fn consensus_key(body: &Cursor<'_, '_>) -> Result<PublicKey, ParseError> {
    let field = body.field("type")?;
    let kind = field.text()?;

    if let Some(proxy) = PROXY_KEYS
        .iter()
        .find(|proxy| proxy.eq_ignore_ascii_case(kind))
    {
        return Err(field.error(format!(
            "{proxy} keys are not supported; sign with the {CONSENSUS} key"
        )));
    }
    if !kind.eq_ignore_ascii_case(CONSENSUS) {
        return Err(field.unknown_name_error("kind of key", kind, [CONSENSUS].into_iter()));
    }

    Ok(PublicKey(body.field("pubkey")?.bytes()?))
}
