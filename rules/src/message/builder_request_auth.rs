//! `BUILDER_REQUEST_AUTH` (Gloas): authenticates a proposer's request to a builder's API.
//!
//! The domain uses the network's genesis fork version and a zero root; `fork_info` is ignored.

use super::containers::UINT64;
use super::cursor::Cursor;
use super::domain::DomainType;
use super::error::{Fault, ParseError};
use super::reader::{Context, Message};
use super::schema::{Field, Schema};
use super::signing_type::UnslashableType;
use super::versioned::unwrap;
use crate::network::Fork;

pub(super) fn read(body: &Cursor<'_, '_>, context: &Context<'_>) -> Result<Message, ParseError> {
    let payload = match body.optional("request_auth")? {
        // Lighthouse's name.
        Some(payload) if body.optional("builder_request_auth")?.is_none() => payload,
        Some(_) | None => body.field("builder_request_auth")?,
    };
    let object = unwrap(&payload, Fork::Gloas)?;
    let object_root = context.hash(&REQUEST_AUTH, &object.data)?;
    let data = object.data.field("data")?;
    if data.hex_digits()?.is_empty() {
        return Err(data.fault(Fault::Empty));
    }
    let slot = object.data.field("slot")?.uint64()?;
    let version = context.network.genesis_fork_version();
    Ok(Message::without_chain(object_root, DomainType::BUILDER_REQUEST_AUTH, version)
        .for_slot(slot)
        .local(UnslashableType::BuilderRequestAuth))
}

/// Builder specification, `MAX_BUILDER_AUTH_DATA_SIZE`; it allows no empty `data`.
const MAX_DATA_BYTES: u64 = 4096;

static REQUEST_AUTH: Schema =
    Schema::Container(&[Field("data", &Schema::ByteList(|_| MAX_DATA_BYTES)), Field("slot", &UINT64)]);
