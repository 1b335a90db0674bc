//! `VALIDATOR_REGISTRATION`: for block builders (builder specification), not for the chain.
//!
//! `fork_info` is not read: Nimbus sends one with a zero root, SSV one with `fork: null`, others
//! none. The domain has the network's genesis fork version.

use crate::message::containers::{ADDRESS, BYTES48, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::network::Network;
use crate::primitives::Address;

const DOMAIN_APPLICATION_BUILDER: DomainType = DomainType([0x00, 0, 0, 0x01]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let registration = body.field("validator_registration")?;
    let object_root = VALIDATOR_REGISTRATION.root(&registration, network)?;
    let fee_recipient = Address(registration.field("fee_recipient")?.bytes()?);
    let timestamp = registration.field("timestamp")?.uint64()?;

    let version = network.genesis_fork_version();
    let message = Message::with_genesis_domain(object_root, DOMAIN_APPLICATION_BUILDER, version);
    Ok(message
        .with_fee_recipient(fee_recipient)
        .with_timestamp(timestamp))
}

static VALIDATOR_REGISTRATION: Schema = Schema::Container(&[
    Field("fee_recipient", &ADDRESS),
    Field("gas_limit", &UINT64),
    Field("timestamp", &UINT64),
    Field("pubkey", &BYTES48),
]);
