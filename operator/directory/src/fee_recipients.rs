//! The fee recipients that a new cluster's policy allows. A validator client chooses where builders'
//! payments go, so pinning the addresses keeps a compromised client from redirecting them.

use consigner_client::job::{JobResult, usage};
use consigner_keys::generate;
use consigner_node::serve::network;
use consigner_rules::Network;
use consigner_rules::policy::FEE_RECIPIENTS_MAX;
use consigner_rules::primitives::Address;
use std::collections::BTreeSet;

/// One allowed fee recipient, or `any`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeeRecipient {
    Any,
    Only(Address),
}

impl FeeRecipient {
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("any") {
            return Ok(Self::Any);
        }

        let refusal = |error: String| format!("{error}; give an address, or `any`");
        let address = text
            .parse::<Address>()
            .map_err(|error| refusal(error.to_string()))?;
        generate::Address::verify_checksum(text).map_err(|error| refusal(error.to_string()))?;
        if address == Address([0; 20]) {
            return Err(refusal(generate::AddressError::Zero.to_string()));
        }
        Ok(Self::Only(address))
    }

    /// Whoever reaches a sidecar can have a registration signed, so on a public network the operator must say where
    /// builders' payments may go.
    pub(crate) fn require_choice(values: &[Self], network: &Network) -> JobResult<()> {
        if values.is_empty() && network::is_public(network) {
            return Err(usage(
                "a public network needs --fee-recipient. Give `--fee-recipient ADDRESS,...` with the \
                 addresses that your validator clients use, or `--fee-recipient any` to let whoever \
                 reaches a sidecar direct builders' payments to any address",
            ));
        }
        Ok(())
    }

    /// Returns the addresses to pin. The set is empty if any address is allowed.
    pub fn pinned(values: &[Self]) -> JobResult<BTreeSet<Address>> {
        let addresses: BTreeSet<_> = values
            .iter()
            .filter_map(|value| match value {
                Self::Any => None,
                Self::Only(address) => Some(*address),
            })
            .collect();

        if values.contains(&Self::Any) && !addresses.is_empty() {
            return Err(usage(
                "--fee-recipient names addresses and also `any`: give one or the other",
            ));
        }
        if addresses.len() > FEE_RECIPIENTS_MAX {
            return Err(usage(format!(
                "--fee-recipient takes at most {FEE_RECIPIENTS_MAX} addresses, which is the limit \
                 of one role: put the others into further roles in policy.yaml"
            )));
        }
        Ok(addresses)
    }
}
