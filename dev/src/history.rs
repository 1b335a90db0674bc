//! Finds a cluster's highest watermarks, so that the tour and the benchmark start above them.

use crate::signing::Chain;
use consigner_base::error::Result;
use consigner_client::{ClusterClient, admin};
use consigner_rules::Epoch;
use consigner_rules::interchange::Interchange;

/// An epoch of the newest fork in which no validator has signed, nor in the epoch before.
pub async fn first_free_epoch(admin: &ClusterClient, chain: &Chain) -> Result<Epoch> {
    let mut histories = Interchange::parse(admin::export(admin).await?)?.reduce();
    // The log knows nothing of what the dishonest host of an interrupted tour had signed.
    if let Some(holders) = admin.holders()? {
        let census = holders.census([]).await;
        census.holders.all()?;
        for (key, reports) in &census.keys {
            let reports = reports.iter().flatten();
            histories.extend(reports.map(|report| report.watermarks.as_import(*key)));
        }
    }

    let targets = histories
        .iter()
        .filter_map(|history| Some(history.attestation?.max_target_epoch));
    let blocks = histories
        .iter()
        .filter_map(|history| Some(chain.network().epoch_at_slot(history.block?.slot)));

    let highest_epoch = targets
        .chain(blocks)
        .fold(chain.newest_fork_epoch(), Epoch::max);
    Ok(highest_epoch + 2)
}
