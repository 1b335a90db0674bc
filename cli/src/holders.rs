//! What several commands ask about threshold keys.

use consigner_api::cluster_health::ClusterHealth;
use consigner_api::holder_health::HolderHealth;
use consigner_client::holders::Census;
use consigner_client::{CallError, ClusterClient, admin, keys};
use consigner_rules::PublicKey;
use consigner_rules::threshold::census::is_signer;
use std::collections::BTreeSet;

pub(crate) const UNMARKED: &str = "this certificate is not marked for threshold keys, so it cannot \
     reach their holders. Use the newest administrator's folder";

/// The cluster's keys.
pub(crate) struct Inventory {
    /// The keys that need no holders.
    whole: BTreeSet<PublicKey>,
    /// `None` unless the certificate is marked for threshold keys.
    pub(crate) census: Option<Census>,
}

impl Inventory {
    /// The holders are also asked about the `named` keys.
    pub(crate) async fn take(
        client: &ClusterClient,
        named: &[PublicKey],
    ) -> Result<Self, CallError> {
        let logged = keys::list(client).await?;
        let Some(holders) = client.holders()? else {
            return Ok(Self {
                whole: logged.iter().map(|it| it.pubkey).collect(),
                census: None,
            });
        };

        let census = Some(holders.census(&logged, named).await);
        let whole = logged.iter().filter(|it| !it.shared).map(|it| it.pubkey);
        Ok(Self {
            whole: holders.confirm_whole(whole.collect()).await,
            census,
        })
    }

    pub(crate) fn whole_keys(&self) -> impl Iterator<Item = PublicKey> {
        self.whole.iter().copied()
    }

    /// The keys that are live because this cluster signs with them. Records cannot tell that:
    /// aggregates and sync committee messages leave none, and pass a floor.
    pub(crate) fn signing_here(&self) -> BTreeSet<PublicKey> {
        let shared = self.census.iter().flat_map(|census| {
            census.select(|key| key.standing.is_logged() && is_signer(&key.reports))
        });
        self.whole_keys().chain(shared).collect()
    }
}

/// What the nodes say of their holders, for a caller that cannot ask those. `None` without threshold
/// keys. A role that may not read the status must still work with whole keys, so it gets `None` too.
pub(crate) async fn reported_by_nodes(
    client: &ClusterClient,
) -> Result<Option<HolderHealth>, CallError> {
    match admin::status(client).await {
        Ok(status) => Ok(ClusterHealth::of(&status).holders),
        Err(error) if error.is_forbidden() => Ok(None),
        Err(error) => Err(error),
    }
}
