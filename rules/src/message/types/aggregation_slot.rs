//! `AGGREGATION_SLOT`: the selection proof of an aggregator.

use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::merkle::uint64_chunk;
use crate::message::reader::Message;
use crate::network::Network;

const DOMAIN_SELECTION_PROOF: DomainType = DomainType([0x05, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let slot = body.field("aggregation_slot")?.field("slot")?.uint64()?;
    Message::at_slot(
        uint64_chunk(slot),
        DOMAIN_SELECTION_PROOF,
        slot,
        body,
        network,
    )
}
