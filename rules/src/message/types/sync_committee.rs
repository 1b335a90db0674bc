//! `SYNC_COMMITTEE_MESSAGE`, `SYNC_COMMITTEE_SELECTION_PROOF`,
//! `SYNC_COMMITTEE_CONTRIBUTION_AND_PROOF`.

use crate::message::containers::{BYTES32, SIGNATURE, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::network::Network;

const DOMAIN_SYNC_COMMITTEE: DomainType = DomainType([0x07, 0, 0, 0]);
const DOMAIN_SYNC_COMMITTEE_SELECTION_PROOF: DomainType = DomainType([0x08, 0, 0, 0]);
const DOMAIN_CONTRIBUTION_AND_PROOF: DomainType = DomainType([0x09, 0, 0, 0]);

/// Only the block root is signed; the slot selects the domain.
pub(super) fn read_message(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<Message, ParseError> {
    let message = body.field("sync_committee_message")?;
    let slot = message.field("slot")?.uint64()?;
    let object_root = message.field("beacon_block_root")?.bytes()?;
    Message::at_slot(object_root, DOMAIN_SYNC_COMMITTEE, slot, body, network)
}

/// The selection proof of a sync committee aggregator.
pub(super) fn read_selection_proof(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<Message, ParseError> {
    let data = body.field("sync_aggregator_selection_data")?;
    let slot = data.field("slot")?.uint64()?;
    let object_root = SELECTION_DATA.root(&data, network)?;

    Message::at_slot(
        object_root,
        DOMAIN_SYNC_COMMITTEE_SELECTION_PROOF,
        slot,
        body,
        network,
    )
}

/// The aggregate of a sync subcommittee.
pub(super) fn read_contribution(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<Message, ParseError> {
    let proof = body.field("contribution_and_proof")?;
    let slot = proof.field("contribution")?.field("slot")?.uint64()?;
    let object_root = CONTRIBUTION_AND_PROOF.root(&proof, network)?;

    Message::at_slot(
        object_root,
        DOMAIN_CONTRIBUTION_AND_PROOF,
        slot,
        body,
        network,
    )
}

/// Consensus specification, altair: `SYNC_COMMITTEE_SUBNET_COUNT`.
const SYNC_COMMITTEE_SUBNET_COUNT: u64 = 4;

static SELECTION_DATA: Schema =
    Schema::Container(&[Field("slot", &UINT64), Field("subcommittee_index", &UINT64)]);

static CONTRIBUTION: Schema = Schema::Container(&[
    Field("slot", &UINT64),
    Field("beacon_block_root", &BYTES32),
    Field("subcommittee_index", &UINT64),
    Field(
        "aggregation_bits",
        &Schema::Bitvector(|preset| preset.sync_committee_size / SYNC_COMMITTEE_SUBNET_COUNT),
    ),
    Field("signature", &SIGNATURE),
]);

static CONTRIBUTION_AND_PROOF: Schema = Schema::Container(&[
    Field("aggregator_index", &UINT64),
    Field("contribution", &CONTRIBUTION),
    Field("selection_proof", &SIGNATURE),
]);
