//! `DEPOSIT`: valid on any chain that has the genesis fork version of the request.

use crate::message::containers::{BYTES32, BYTES48, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::network::{Network, Version};
use crate::primitives::Root;

const DOMAIN_DEPOSIT: DomainType = DomainType([0x03, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let deposit = body.field("deposit")?;
    let genesis_fork_version = Version(deposit.field("genesis_fork_version")?.bytes()?);
    let object_root = DEPOSIT_MESSAGE.root(&deposit, network)?;
    let credentials = Root(deposit.field("withdrawal_credentials")?.bytes()?);
    let message = Message::with_genesis_domain(object_root, DOMAIN_DEPOSIT, genesis_fork_version);
    Ok(message.with_withdrawal_credentials(credentials))
}

static DEPOSIT_MESSAGE: Schema = Schema::Container(&[
    Field("pubkey", &BYTES48),
    Field("withdrawal_credentials", &BYTES32),
    Field("amount", &UINT64),
]);
