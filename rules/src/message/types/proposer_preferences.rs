//! `PROPOSER_PREFERENCES` (Gloas): what a coming proposer asks of builders.

use crate::message::containers::{ADDRESS, BYTES32, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::message::versioned::unwrap_versioned;
use crate::network::{Fork, Network};
use crate::primitives::Address;

const DOMAIN_PROPOSER_PREFERENCES: DomainType = DomainType([0x0D, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let payload = body.field("proposer_preferences")?;
    let object = unwrap_versioned(&payload, Fork::Gloas)?;
    let slot = object.data.field("proposal_slot")?.uint64()?;
    let object_root = PROPOSER_PREFERENCES.root(&object.data, network)?;
    let fee_recipient = Address(object.data.field("fee_recipient")?.bytes()?);

    let message = Message::at_slot(
        object_root,
        DOMAIN_PROPOSER_PREFERENCES,
        slot,
        body,
        network,
    )?;
    Ok(message.with_fee_recipient(fee_recipient))
}

static PROPOSER_PREFERENCES: Schema = Schema::Container(&[
    Field("dependent_root", &BYTES32),
    Field("proposal_slot", &UINT64),
    Field("validator_index", &UINT64),
    Field("fee_recipient", &ADDRESS),
    Field("target_gas_limit", &UINT64),
]);
