//! `BLOCK` and `BLOCK_V2`: slashable, so they go through the log.
//!
//! A header has the same root as its block, so it is accepted for every version. As in Web3Signer,
//! a full block is accepted only for PHASE0 and ALTAIR.

use crate::message::containers::{
    ATTESTATION, ATTESTATION_DATA, BEACON_BLOCK_HEADER, BYTES32, BYTES48, COMMITTEE, SIGNATURE,
};
use crate::message::containers::{UINT64, VOLUNTARY_EXIT};
use crate::message::cursor::Cursor;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::message::signable::{DOMAIN_BEACON_PROPOSER, SignedObject};
use crate::network::{Fork, Network};
use crate::primitives::Root;
use crate::slashing::AgreedDuty;

/// Reads `BLOCK`, which is always a phase 0 block.
pub(super) fn read(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<(Message, AgreedDuty), ParseError> {
    read_block(body, &body.field("block")?, Some(&PHASE0_BODY), network)
}

/// Reads `BLOCK_V2`, which carries its version.
pub(super) fn read_v2(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<(Message, AgreedDuty), ParseError> {
    let payload = body.field("beacon_block")?;
    let body_schema = match read_fork(&payload.field("version")?)? {
        Fork::Phase0 => Some(&PHASE0_BODY),
        Fork::Altair => Some(&ALTAIR_BODY),
        Fork::Bellatrix
        | Fork::Capella
        | Fork::Deneb
        | Fork::Electra
        | Fork::Fulu
        | Fork::Gloas
        | Fork::Heze => None,
    };

    let header = payload.optional_field("block_header")?;
    if body_schema.is_none() {
        return read_block(body, &payload.field("block_header")?, None, network);
    }

    match (header, payload.optional_field("block")?) {
        // Ambiguous: the sender may have checked either of the two.
        (Some(header), Some(_)) => {
            Err(header.error("given together with \"block\"; give one of them"))
        }
        (Some(header), None) => read_block(body, &header, None, network),
        (None, _) => read_block(body, &payload.field("block")?, body_schema, network),
    }
}

/// Parses a fork name. It must be in upper case, as in Web3Signer (Java's `valueOf`).
fn read_fork(version_field: &Cursor<'_, '_>) -> Result<Fork, ParseError> {
    let name = version_field.text()?;
    let all_forks = || Fork::ALL.iter().copied();
    all_forks().find(|fork| fork.name() == name).ok_or_else(|| {
        version_field.unknown_name_error("version", name, all_forks().map(Fork::name))
    })
}

/// Reads a full block if `body_schema` gives the schema of its body, and a block header otherwise.
fn read_block(
    body: &Cursor<'_, '_>,
    block: &Cursor<'_, '_>,
    body_schema: Option<&Schema>,
    network: &Network,
) -> Result<(Message, AgreedDuty), ParseError> {
    let slot = block.field("slot")?.uint64()?;
    let object = SignedObject::Block {
        slot,
        proposer_index: block.field("proposer_index")?.uint64()?,
        parent_root: Root(block.field("parent_root")?.bytes()?),
        state_root: Root(block.field("state_root")?.bytes()?),
        body_root: Root(match body_schema {
            Some(schema) => schema.root(&block.field("body")?, network)?,
            None => block.field("body_root")?.bytes()?,
        }),
    };

    let message = Message::at_slot(object, DOMAIN_BEACON_PROPOSER, slot, body, network)?;
    Ok((message, AgreedDuty::Block { slot }))
}

/// Operations of a phase 0 or altair block; equal in all presets.
const MAX_PROPOSER_SLASHINGS: u64 = 16;
const MAX_ATTESTER_SLASHINGS: u64 = 2;
const MAX_ATTESTATIONS: u64 = 128;
const MAX_DEPOSITS: u64 = 16;
const MAX_VOLUNTARY_EXITS: u64 = 16;
/// `DEPOSIT_CONTRACT_TREE_DEPTH` and the mixed-in count.
const DEPOSIT_PROOF_LENGTH: u64 = 33;

static PHASE0_BODY: Schema = Schema::Container(&[
    Field("randao_reveal", &SIGNATURE),
    Field("eth1_data", &ETH1_DATA),
    Field("graffiti", &BYTES32),
    Field("proposer_slashings", &PROPOSER_SLASHINGS),
    Field("attester_slashings", &ATTESTER_SLASHINGS),
    Field("attestations", &ATTESTATIONS),
    Field("deposits", &DEPOSITS),
    Field("voluntary_exits", &VOLUNTARY_EXITS),
]);

static ALTAIR_BODY: Schema = Schema::Container(&[
    Field("randao_reveal", &SIGNATURE),
    Field("eth1_data", &ETH1_DATA),
    Field("graffiti", &BYTES32),
    Field("proposer_slashings", &PROPOSER_SLASHINGS),
    Field("attester_slashings", &ATTESTER_SLASHINGS),
    Field("attestations", &ATTESTATIONS),
    Field("deposits", &DEPOSITS),
    Field("voluntary_exits", &VOLUNTARY_EXITS),
    Field("sync_aggregate", &SYNC_AGGREGATE),
]);

static PROPOSER_SLASHINGS: Schema = Schema::List(&PROPOSER_SLASHING, |_| MAX_PROPOSER_SLASHINGS);
static ATTESTER_SLASHINGS: Schema = Schema::List(&ATTESTER_SLASHING, |_| MAX_ATTESTER_SLASHINGS);
static ATTESTATIONS: Schema = Schema::List(&ATTESTATION, |_| MAX_ATTESTATIONS);
static DEPOSITS: Schema = Schema::List(&DEPOSIT, |_| MAX_DEPOSITS);
static VOLUNTARY_EXITS: Schema = Schema::List(&SIGNED_VOLUNTARY_EXIT, |_| MAX_VOLUNTARY_EXITS);

static ETH1_DATA: Schema = Schema::Container(&[
    Field("deposit_root", &BYTES32),
    Field("deposit_count", &UINT64),
    Field("block_hash", &BYTES32),
]);

static PROPOSER_SLASHING: Schema = Schema::Container(&[
    Field("signed_header_1", &SIGNED_HEADER),
    Field("signed_header_2", &SIGNED_HEADER),
]);

static SIGNED_HEADER: Schema = Schema::Container(&[
    Field("message", &BEACON_BLOCK_HEADER),
    Field("signature", &SIGNATURE),
]);

static ATTESTER_SLASHING: Schema = Schema::Container(&[
    Field("attestation_1", &INDEXED_ATTESTATION),
    Field("attestation_2", &INDEXED_ATTESTATION),
]);

static INDEXED_ATTESTATION: Schema = Schema::Container(&[
    Field("attesting_indices", &Schema::List(&UINT64, COMMITTEE)),
    Field("data", &ATTESTATION_DATA),
    Field("signature", &SIGNATURE),
]);

static DEPOSIT: Schema = Schema::Container(&[
    Field("proof", &Schema::Vector(&BYTES32, DEPOSIT_PROOF_LENGTH)),
    Field("data", &DEPOSIT_DATA),
]);

static DEPOSIT_DATA: Schema = Schema::Container(&[
    Field("pubkey", &BYTES48),
    Field("withdrawal_credentials", &BYTES32),
    Field("amount", &UINT64),
    Field("signature", &SIGNATURE),
]);

static SIGNED_VOLUNTARY_EXIT: Schema = Schema::Container(&[
    Field("message", &VOLUNTARY_EXIT),
    Field("signature", &SIGNATURE),
]);

static SYNC_AGGREGATE: Schema = Schema::Container(&[
    Field(
        "sync_committee_bits",
        &Schema::Bitvector(|preset| preset.sync_committee_size),
    ),
    Field("sync_committee_signature", &SIGNATURE),
]);
