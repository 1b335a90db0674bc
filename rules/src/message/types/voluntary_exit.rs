//! `VOLUNTARY_EXIT`: not slashable but irrevocable, so it goes through the log.
//!
//! EIP-7044: from Deneb on, exits always use the Capella domain, whatever fork the client names.
//! This applies if the exit's epoch is at or after Deneb in the network's schedule. It also applies
//! if `fork_info` names this network's version of Deneb or a later fork, because an exit may name
//! an epoch long past. Whether the chain has left any other domain behind depends on the clock,
//! so [`crate::SignRequest::parse_at`] decides that.

use crate::message::cursor::Cursor;
use crate::message::domain::ForkInfo;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::signable::{DOMAIN_VOLUNTARY_EXIT, SignedObject};
use crate::network::{Fork, Network, Version};
use crate::primitives::Epoch;
use crate::slashing::AgreedDuty;

pub(super) fn read(
    body: &Cursor<'_, '_>,
    network: &Network,
) -> Result<(Message, AgreedDuty), ParseError> {
    let exit = body.field("voluntary_exit")?;
    let epoch = exit.field("epoch")?.uint64()?;
    let validator_index = exit.field("validator_index")?.uint64()?;
    let object = SignedObject::Exit {
        epoch,
        validator_index,
    };

    let fork_info = ForkInfo::read(body)?;
    let version = domain_version(epoch, &fork_info, network);
    let mut message =
        Message::with_chain_domain(object, DOMAIN_VOLUNTARY_EXIT, version, &fork_info);

    // For an exit with an epoch before Deneb, the domain depends on the fork at the chain's head.
    // If that fork is unknown to the network, pass its version on so that the caller's check for
    // unknown forks sees it.
    let head_version = fork_info.current_version();
    if network.fork_at_epoch(epoch) < Fork::Deneb && network.fork_of_version(head_version).is_none()
    {
        message.fork_version = Some(head_version);
    }

    let message = message.with_epoch(epoch, network);
    Ok((
        message,
        AgreedDuty::VoluntaryExit {
            epoch,
            validator_index,
        },
    ))
}

fn domain_version(epoch: Epoch, fork_info: &ForkInfo, network: &Network) -> Version {
    let is_deneb_by_epoch = network.fork_at_epoch(epoch) >= Fork::Deneb;
    let is_deneb_by_version = network
        .fork_of_version(fork_info.current_version())
        .is_some_and(|fork| fork >= Fork::Deneb);

    match network.fork_version(Fork::Capella) {
        Some(capella) if is_deneb_by_epoch || is_deneb_by_version => capella,
        Some(_) | None => fork_info.version_at(epoch),
    }
}
