//! `BUILDER_REQUEST_AUTH` (Gloas): authenticates a proposer's request to a builder's API.
//!
//! The domain uses the network's genesis fork version and a zero root; `fork_info` is ignored.

use crate::message::containers::UINT64;
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::message::versioned::unwrap_versioned;
use crate::network::{Fork, Network};

const DOMAIN_BUILDER_REQUEST_AUTH: DomainType = DomainType([0x0B, 0, 0, 0x01]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let payload = match body.optional_field("request_auth")? {
        // Lighthouse sends the payload as `request_auth`.
        Some(payload) if body.optional_field("builder_request_auth")?.is_none() => payload,
        Some(_) | None => body.field("builder_request_auth")?,
    };
    let object = unwrap_versioned(&payload, Fork::Gloas)?;
    let object_root = REQUEST_AUTH.root(&object.data, network)?;

    let data = object.data.field("data")?;
    if data.hex_digits()?.is_empty() {
        return Err(data.error("expected at least 1 byte, found none"));
    }

    let slot = object.data.field("slot")?.uint64()?;
    let version = network.genesis_fork_version();
    let message = Message::with_genesis_domain(object_root, DOMAIN_BUILDER_REQUEST_AUTH, version);
    Ok(message.with_slot(slot))
}

/// Builder specification, `MAX_BUILDER_AUTH_DATA_SIZE`; it allows no empty `data`.
const MAX_DATA_BYTES: u64 = 4096;

static REQUEST_AUTH: Schema = Schema::Container(&[
    Field("data", &Schema::ByteList(|_| MAX_DATA_BYTES)),
    Field("slot", &UINT64),
]);
