//! `ATTESTATION`: slashable, so it goes through the log.
//!
//! The index may be non-zero: from Gloas on it carries the payload status.

use crate::message::cursor::Cursor;
use crate::message::domain::ForkInfo;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::signable::{DOMAIN_BEACON_ATTESTER, SignedObject};
use crate::network::Network;
use crate::primitives::Root;
use crate::slashing::AgreedDuty;

pub(super) fn read(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<(Message, AgreedDuty), ParseError> {
    let attestation = body.field("attestation")?;
    let source_epoch = attestation.field("source")?.field("epoch")?.uint64()?;
    let target_epoch = attestation.field("target")?.field("epoch")?.uint64()?;
    let slot = attestation.field("slot")?.uint64()?;
    let object = SignedObject::Attestation {
        slot,
        index: attestation.field("index")?.uint64()?,
        beacon_block_root: Root(attestation.field("beacon_block_root")?.bytes()?),
        source: (
            source_epoch,
            Root(attestation.field("source")?.field("root")?.bytes()?),
        ),
        target: (
            target_epoch,
            Root(attestation.field("target")?.field("root")?.bytes()?),
        ),
    };

    // Nothing checks that slot, source and target are consistent, so admission must see the latest
    // epoch that any of them names.
    let latest_epoch = target_epoch
        .max(source_epoch)
        .max(network.epoch_at_slot(slot));

    let fork_info = ForkInfo::read(body)?;
    let version = fork_info.version_at(target_epoch);
    let message = Message::with_chain_domain(object, DOMAIN_BEACON_ATTESTER, version, &fork_info)
        .with_epoch(latest_epoch, network);

    Ok((
        message,
        AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        },
    ))
}
