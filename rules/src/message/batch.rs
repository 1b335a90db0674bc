//! Parses a batch: many keys and one request (remote-signing API, pull request 29), which is read
//! and hashed once.

use super::cursor::Cursor;
use super::error::ParseError;
use super::json::Json;
use super::request::{ParsedRequest, SignRequest, read_signing_type};
use super::types::SigningType;
use crate::network::Network;
use crate::primitives::PublicKey;
use std::collections::BTreeMap;

/// The same message for several keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignBatch {
    /// The keys as the client wrote them.
    pub identifiers: Vec<String>,
    /// One per identifier, in the same order. No key appears twice.
    pub requests: Vec<ParsedRequest>,
}

impl SignBatch {
    /// Maximum number of keys in a batch, which equals the number of commands that fit in one log
    /// entry.
    pub const KEYS_MAX: usize = 1_024;

    /// Parses a request body and computes its signing root. The error text is meant for the client
    /// (status 400).
    pub fn parse(body: &[u8], network: &Network) -> Result<Self, ParseError> {
        let json = Json::read(body)?;
        let body = Cursor::root(&json)?;
        let identified_keys = read_identifiers(&body.field("identifiers")?)?;
        let (identifiers, keys): (Vec<String>, Vec<PublicKey>) =
            identified_keys.into_iter().unzip();

        let message = body.field("signing_request")?;
        check_batchable(&message.field("type")?)?;

        // The signing root does not depend on the key, so parse the message once with a placeholder
        // key.
        let template = SignRequest::read(PublicKey([0; PublicKey::LENGTH]), &message, network)?;
        let requests = keys
            .into_iter()
            .map(|public_key| SignRequest {
                public_key,
                ..template.clone()
            })
            .map(ParsedRequest)
            .collect();

        Ok(Self {
            identifiers,
            requests,
        })
    }
}

fn read_identifiers(list: &Cursor<'_, '_>) -> Result<Vec<(String, PublicKey)>, ParseError> {
    let elements = list.elements()?;
    let count = elements.len();
    if count == 0 {
        return Err(list.error("the list is empty; specify at least one public key"));
    }
    if count > SignBatch::KEYS_MAX {
        let max = SignBatch::KEYS_MAX;
        return Err(list.error(format!(
            "{count} keys, but a batch takes at most {max}; send several batches"
        )));
    }

    let mut first_positions = BTreeMap::new();
    let read_identifier = |(position, element): (usize, Cursor<'_, '_>)| {
        let key = PublicKey(element.bytes()?);
        match first_positions.insert(key, position) {
            None => Ok((element.text()?.to_owned(), key)),
            Some(first_position) => Err(element.error(format!(
                "{key} repeats identifiers[{first_position}]; list each key only once"
            ))),
        }
    };
    elements.enumerate().map(read_identifier).collect()
}

fn check_batchable(type_field: &Cursor<'_, '_>) -> Result<(), ParseError> {
    let requested = read_signing_type(type_field)?;
    if requested.is_batchable() {
        return Ok(());
    }

    let batchable: Vec<&str> = SigningType::ALL
        .iter()
        .filter(|known| known.is_batchable())
        .map(|known| known.name())
        .collect();
    Err(type_field.error(format!(
        "{requested} is specific to one validator and cannot be batched: send it to \
         /api/v1/eth2/sign/{{identifier}}. A batch takes {}",
        batchable.join(", ")
    )))
}
