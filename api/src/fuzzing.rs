//! Parsers of untrusted input, for the fuzz targets in `fuzz/`. Each returns whether its input
//! parsed.

use crate::admin::policy::{apply, check, tokens};
use crate::admin::{cluster, keys};
use crate::admission::credentials::{self, Credential, HEADER_BYTES_MAX};
use crate::keymanager::keystores::{parse_import, parse_keystore};
use consigner_rules::Root;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};

const ROOT: Root = Root([0x11; 32]);

/// An `Authorization` header; each line of the input is one header.
///
/// # Panics
/// If an invalid header is accepted.
#[must_use]
pub fn authorization(bytes: &[u8]) -> bool {
    let values = bytes
        .split(|byte| *byte == b'\n')
        .filter_map(|line| HeaderValue::from_bytes(line).ok());
    let headers: HeaderMap = values.map(|value| (AUTHORIZATION, value)).collect();

    match credentials::parse_authorization(&headers) {
        Ok(Credential::Nothing) => {
            assert!(headers.is_empty(), "a header was overlooked");
            true
        }
        Ok(Credential::Bearer(text) | Credential::Basic(text)) => {
            assert_eq!(headers.len(), 1, "one of several was chosen");
            assert!(
                text.len() <= HEADER_BYTES_MAX && text.chars().all(|c| c.is_ascii_graphic()),
                "a strange text"
            );
            if let Some(claim) = credentials::parse_token_claim(&text) {
                assert!(
                    text.starts_with(&format!("cst_{}_", hex::encode(claim.id))),
                    "a token of two texts"
                );
                assert_eq!(claim.hash, credentials::token_hash(&text));
            }
            true
        }
        Err(_) => false,
    }
}

/// The body of `POST /eth/v1/keystores`, with the keystores in it.
#[must_use]
pub fn keystores_import(body: &[u8]) -> bool {
    let Ok((wanted, _)) = parse_import(body, &ROOT) else {
        return false;
    };

    wanted
        .iter()
        .all(|(text, password)| parse_keystore(text, password).is_ok())
}

/// Tries the input as the JSON body of each admin endpoint in turn.
#[must_use]
pub fn admin_bodies(body: &[u8]) -> bool {
    let results = [
        apply::parse_request(body).is_ok(),
        check::parse_request(body).is_ok(),
        tokens::parse_create(body).is_ok(),
        tokens::parse_revoke(body).is_ok(),
        cluster::init::parse_members(body, 1, false).is_ok(),
        keys::parse_import(body, &ROOT).is_ok(),
    ];
    results.into_iter().any(|is_parsed| is_parsed)
}
