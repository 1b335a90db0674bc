//! `PAYLOAD_ATTESTATION_MESSAGE` (Gloas): a payload timeliness vote. Not slashable.

use crate::message::containers::{BOOL, BYTES32, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::message::versioned::unwrap_versioned;
use crate::network::{Fork, Network};

const DOMAIN_PTC_ATTESTER: DomainType = DomainType([0x0C, 0, 0, 0]);

/// Field names used by the remote-signing API, by Lighthouse, and by Grandine and older Lodestar.
/// The first present wins.
const FIELD_NAMES: [&str; 3] = [
    "payload_attestation_message",
    "payload_attestation_data",
    "payload_attestation",
];

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let is_present = |key: &&'static str| {
        body.optional_field(key)
            .is_ok_and(|payload| payload.is_some())
    };
    let field_name = FIELD_NAMES
        .into_iter()
        .find(is_present)
        .unwrap_or(FIELD_NAMES[0]);
    let payload = body.field(field_name)?;
    let object = unwrap_versioned(&payload, Fork::Gloas)?;

    let slot = object.data.field("slot")?.uint64()?;
    let object_root = PAYLOAD_ATTESTATION_DATA.root(&object.data, network)?;
    Message::at_slot(object_root, DOMAIN_PTC_ATTESTER, slot, body, network)
}

static PAYLOAD_ATTESTATION_DATA: Schema = Schema::Container(&[
    Field("beacon_block_root", &BYTES32),
    Field("slot", &UINT64),
    Field("payload_present", &BOOL),
    Field("blob_data_available", &BOOL),
]);
