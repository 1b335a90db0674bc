//! `EXECUTION_PAYLOAD_BID` (Gloas): what a builder offers for a slot.

use crate::message::containers::{ADDRESS, BYTES32, BYTES48, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::message::versioned::{select_schema, unwrap_versioned};
use crate::network::{Fork, Network};

pub(super) const DOMAIN_BEACON_BUILDER: DomainType = DomainType([0x0B, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let payload = body.field("execution_payload_bid")?;
    let object = unwrap_versioned(&payload, Fork::Gloas)?;
    let slot = object.data.field("slot")?.uint64()?;

    let schema = select_schema(&object, slot, body, network, schema_for_fork)?;
    let object_root = schema.root(&object.data, network)?;
    Message::at_slot(object_root, DOMAIN_BEACON_BUILDER, slot, body, network)
}

/// Heze added the inclusion list bits. Bids do not exist before Gloas, so a bare bid for an earlier
/// slot is read with the Gloas schema.
fn schema_for_fork(fork: Fork) -> &'static Schema {
    if fork >= Fork::Heze { &HEZE } else { &GLOAS }
}

/// Consensus specification, heze: `INCLUSION_LIST_COMMITTEE_SIZE`, equal in all presets.
const INCLUSION_LIST_COMMITTEE_SIZE: u64 = 16;

static BLOB_KZG_COMMITMENTS: Schema = Schema::ProgressiveList(&BYTES48);

static GLOAS: Schema = Schema::ProgressiveContainer(&[
    Field("parent_block_hash", &BYTES32),
    Field("parent_block_root", &BYTES32),
    Field("block_hash", &BYTES32),
    Field("prev_randao", &BYTES32),
    Field("fee_recipient", &ADDRESS),
    Field("gas_limit", &UINT64),
    Field("builder_index", &UINT64),
    Field("slot", &UINT64),
    Field("value", &UINT64),
    Field("execution_payment", &UINT64),
    Field("blob_kzg_commitments", &BLOB_KZG_COMMITMENTS),
    Field("execution_requests_root", &BYTES32),
]);

static HEZE: Schema = Schema::ProgressiveContainer(&[
    Field("parent_block_hash", &BYTES32),
    Field("parent_block_root", &BYTES32),
    Field("block_hash", &BYTES32),
    Field("prev_randao", &BYTES32),
    Field("fee_recipient", &ADDRESS),
    Field("gas_limit", &UINT64),
    Field("builder_index", &UINT64),
    Field("slot", &UINT64),
    Field("value", &UINT64),
    Field("execution_payment", &UINT64),
    Field("blob_kzg_commitments", &BLOB_KZG_COMMITMENTS),
    Field("execution_requests_root", &BYTES32),
    Field(
        "inclusion_list_bits",
        &Schema::Bitvector(|_| INCLUSION_LIST_COMMITTEE_SIZE),
    ),
]);
