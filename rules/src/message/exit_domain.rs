//! The domain of an exit, as far as it depends on the clock.

use super::cursor::Cursor;
use super::domain::compute_domain;
use super::error::ParseError;
use super::json::Json;
use super::request::{ParsedRequest, SignRequest, check_claimed_root};
use super::signable::{DOMAIN_VOLUNTARY_EXIT, SignedObject};
use crate::network::{Fork, Network};
use crate::primitives::{PublicKey, Root};

impl SignRequest {
    /// Like [`Self::parse`], but once the chain has reached Deneb, an exit gets the Capella domain
    /// even if the request names only earlier forks. An exit is often stored, and one that the chain
    /// rejects is found useless years later.
    pub fn parse_at(
        public_key: PublicKey,
        body: &[u8],
        network: &Network,
        now_ms: u64,
    ) -> Result<ParsedRequest, ParseError> {
        let json = Json::read(body)?;
        let body = Cursor::root(&json)?;
        let mut request = Self::read(public_key, &body, network)?;

        let (SignedObject::Exit { .. }, Some(chain), Some(capella), Some(epoch)) = (
            request.signable.object,
            request.genesis_validators_root,
            network.fork_version(Fork::Capella),
            network.epoch_at_time(now_ms),
        ) else {
            return Ok(ParsedRequest(request));
        };
        if network.fork_at_epoch(epoch) < Fork::Deneb {
            return Ok(ParsedRequest(request));
        }

        request.signable.domain = Root(compute_domain(DOMAIN_VOLUNTARY_EXIT, capella, &chain));
        request.signing_root = request.signable.signing_root();
        check_claimed_root(&body, request.signing_root, None).map_err(|_| ParseError::Field {
            path: "fork_info.fork".to_owned(),
            problem: format!(
                "network {} has reached Deneb, and takes only exits in the Capella domain, which \
                 the signing root is not in: name its current fork, or version {capella}",
                network.name()
            ),
        })?;
        Ok(ParsedRequest(request))
    }
}
