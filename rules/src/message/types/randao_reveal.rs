//! `RANDAO_REVEAL`: a proposer's contribution to the randomness of an epoch.

use crate::message::cursor::Cursor;
use crate::message::domain::{DomainType, ForkInfo};
use crate::message::error::ParseError;
use crate::message::merkle::uint64_chunk;
use crate::message::reader::Message;
use crate::network::Network;

const DOMAIN_RANDAO: DomainType = DomainType([0x02, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let epoch = body.field("randao_reveal")?.field("epoch")?.uint64()?;
    let fork_info = ForkInfo::read(body)?;

    let version = fork_info.version_at(epoch);
    let message =
        Message::with_chain_domain(uint64_chunk(epoch), DOMAIN_RANDAO, version, &fork_info);
    Ok(message.with_epoch(epoch, network))
}
