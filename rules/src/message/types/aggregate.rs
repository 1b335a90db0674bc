//! `AGGREGATE_AND_PROOF` and `AGGREGATE_AND_PROOF_V2`. Both types accept the object either bare or
//! wrapped in `{version, data}`.

use crate::message::containers::{ATTESTATION, ATTESTATION_DATA, SIGNATURE, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Limit, Schema};
use crate::message::versioned::{select_schema, unwrap_versioned};
use crate::network::{Fork, Network};

const DOMAIN_AGGREGATE_AND_PROOF: DomainType = DomainType([0x06, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let payload = body.field("aggregate_and_proof")?;
    let object = unwrap_versioned(&payload, Fork::Phase0)?;
    let slot = object
        .data
        .field("aggregate")?
        .field("data")?
        .field("slot")?
        .uint64()?;

    let schema = select_schema(&object, slot, body, network, schema_for_fork)?;
    let object_root = schema.root(&object.data, network)?;
    Message::at_slot(object_root, DOMAIN_AGGREGATE_AND_PROOF, slot, body, network)
}

/// Electra joined the committees of a slot (EIP-7549); Gloas made the attestation progressive
/// (EIP-7688).
fn schema_for_fork(fork: Fork) -> &'static Schema {
    match fork {
        Fork::Phase0 | Fork::Altair | Fork::Bellatrix | Fork::Capella | Fork::Deneb => &PHASE0,
        Fork::Electra | Fork::Fulu => &ELECTRA,
        Fork::Gloas | Fork::Heze => &GLOAS,
    }
}

static PHASE0: Schema = Schema::Container(&[
    Field("aggregator_index", &UINT64),
    Field("aggregate", &ATTESTATION),
    Field("selection_proof", &SIGNATURE),
]);

static ELECTRA: Schema = Schema::Container(&[
    Field("aggregator_index", &UINT64),
    Field(
        "aggregate",
        &Schema::Container(&[
            Field("aggregation_bits", &Schema::Bitlist(ALL_COMMITTEES)),
            Field("data", &ATTESTATION_DATA),
            Field("signature", &SIGNATURE),
            Field("committee_bits", &COMMITTEE_BITS),
        ]),
    ),
    Field("selection_proof", &SIGNATURE),
]);

static GLOAS: Schema = Schema::Container(&[
    Field("aggregator_index", &UINT64),
    Field(
        "aggregate",
        &Schema::ProgressiveContainer(&[
            Field("aggregation_bits", &Schema::ProgressiveBitlist),
            Field("data", &ATTESTATION_DATA),
            Field("signature", &SIGNATURE),
            Field("committee_bits", &COMMITTEE_BITS),
        ]),
    ),
    Field("selection_proof", &SIGNATURE),
]);

static COMMITTEE_BITS: Schema = Schema::Bitvector(|preset| preset.max_committees_per_slot);

/// Members of all committees of a slot.
const ALL_COMMITTEES: Limit =
    |preset| preset.max_validators_per_committee * preset.max_committees_per_slot;
