//! `VALIDATOR_REGISTRATION`: for block builders (builder specification), not for the chain.
//!
//! `fork_info` is not read: Nimbus sends one with a zero root, SSV one with `fork: null`, others
//! none. The domain has the network's genesis fork version.

use crate::message::cursor::Cursor;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::signable::{DOMAIN_APPLICATION_BUILDER, SignedObject};
use crate::network::Network;
use crate::primitives::{Address, PublicKey};

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let registration = body.field("validator_registration")?;
    let fee_recipient = Address(registration.field("fee_recipient")?.bytes()?);
    let gas_limit = registration.field("gas_limit")?.uint64()?;
    let timestamp = registration.field("timestamp")?.uint64()?;
    let object = SignedObject::Registration {
        fee_recipient,
        gas_limit,
        timestamp,
        pubkey: PublicKey(registration.field("pubkey")?.bytes()?),
    };

    let version = network.genesis_fork_version();
    let message = Message::with_genesis_domain(object, DOMAIN_APPLICATION_BUILDER, version);
    Ok(message
        .with_fee_recipient(fee_recipient)
        .with_timestamp(timestamp))
}
