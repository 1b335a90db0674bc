//! The one check of an exit that depends on the clock.

use super::domain::compute_domain;
use super::error::ParseError;
use super::request::SignRequest;
use super::signable::{DOMAIN_VOLUNTARY_EXIT, SignedObject};
use crate::network::{Fork, Network};

impl SignRequest {
    /// Refuses an exit that the chain would reject at this time, because it has reached Deneb and the
    /// request names only earlier forks. An exit is often stored, and found useless years later.
    pub fn check_exit_domain(&self, network: &Network, now_ms: u64) -> Result<(), ParseError> {
        let (SignedObject::Exit { .. }, Some(chain), Some(capella), Some(epoch)) = (
            self.signable.object,
            self.genesis_validators_root,
            network.fork_version(Fork::Capella),
            network.epoch_at_time(now_ms),
        ) else {
            return Ok(());
        };

        let valid_domain = compute_domain(DOMAIN_VOLUNTARY_EXIT, capella, &chain);
        if network.fork_at_epoch(epoch) < Fork::Deneb || self.signable.domain.0 == valid_domain {
            return Ok(());
        }

        Err(ParseError::Field {
            path: "fork_info.fork".to_owned(),
            problem: format!(
                "network {} has reached Deneb, and takes only exits in the Capella domain: name \
                 its current fork, or version {capella}",
                network.name()
            ),
        })
    }
}
