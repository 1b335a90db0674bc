//! `INCLUSION_LIST` (Heze): the transactions that a committee member wants included.
//!
//! Not yet in the remote-signing API. Accepts Lodestar's bare shape, and also `{version, data}`.

use crate::message::containers::{BYTES32, TRANSACTIONS, UINT64};
use crate::message::cursor::Cursor;
use crate::message::domain::DomainType;
use crate::message::error::ParseError;
use crate::message::reader::Message;
use crate::message::schema::{Field, Schema};
use crate::message::versioned::unwrap_versioned;
use crate::network::{Fork, Network};

const DOMAIN_INCLUSION_LIST_COMMITTEE: DomainType = DomainType([0x10, 0, 0, 0]);

pub(super) fn read(body: &Cursor<'_, '_>, network: &Network) -> Result<Message, ParseError> {
    let payload = body.field("inclusion_list")?;
    let object = unwrap_versioned(&payload, Fork::Heze)?;
    let slot = object.data.field("slot")?.uint64()?;

    let object_root = INCLUSION_LIST.root(&object.data, network)?;
    Message::at_slot(
        object_root,
        DOMAIN_INCLUSION_LIST_COMMITTEE,
        slot,
        body,
        network,
    )
}

static INCLUSION_LIST: Schema = Schema::Container(&[
    Field("slot", &UINT64),
    Field("validator_index", &UINT64),
    Field("dependent_root", &BYTES32),
    Field("transactions", &TRANSACTIONS),
]);
