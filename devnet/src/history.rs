//! Finds a cluster's highest watermarks, so that the tour and the benchmark start above them.

use consigner_api::client::{CallError, ClusterClient, admin};
use consigner_rules::interchange::Interchange;
use consigner_rules::{Epoch, Slot};

/// The maxima over all validators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Highest {
    /// Target epoch.
    pub target: Epoch,
    /// Block slot.
    pub slot: Slot,
}

/// Computes the maxima from a history export.
pub async fn highest(admin: &ClusterClient) -> Result<Highest, CallError> {
    let text = admin::export(admin).await?;
    let understood = |error: &dyn std::error::Error| CallError::Answer {
        url: admin.endpoints().first().cloned().unwrap_or_default(),
        reason: error.to_string(),
    };
    let file = Interchange::parse(&text).map_err(|error| understood(&error))?;
    let histories = file.reduce();
    let target = histories.iter().filter_map(|history| Some(history.attestation?.max_target_epoch)).max();
    let slot = histories.iter().filter_map(|history| Some(history.block?.slot)).max();
    Ok(Highest { target: target.unwrap_or(0), slot: slot.unwrap_or(0) })
}
