//! Keeps a member from being removed while threshold keys need its shares.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, failed};
use clap::Args;
use consigner_api::client::{CallError, ClusterClient, admin, keys, retry};
use consigner_keys::keyholder::shares::ORDER_KEYS_MAX;
use consigner_rules::threshold::command::has_enough_holders;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const UNMARKED: &str = "this certificate is not marked for threshold keys, so it cannot \
     reach their holders. Use the newest administrator's folder";

/// Whether a node reports threshold keys. A caller that may not read the status must still be able
/// to work on a cluster with whole keys, so a failure counts as no.
pub(super) async fn has_shares(client: &ClusterClient) -> bool {
    admin::status(client).await.is_ok_and(|status| {
        let mut holders = status.reports().flat_map(|node| &node.description.holder);
        holders.any(|holder| holder.keys > 0)
    })
}

#[derive(Debug, Args)]
pub(super) struct NeededHolderArgs {
    /// For threshold keys: go on although too few holders remain. Those keys sign nothing until they
    /// are imported again
    #[arg(long)]
    allow_too_few_holders: bool,
}

impl NeededHolderArgs {
    /// Asks the holders themselves whether enough of them remain without this member.
    pub(super) async fn check(
        &self,
        access: &AccessArgs,
        leaving: u64,
        wait: Option<Duration>,
    ) -> CommandResult<()> {
        if self.allow_too_few_holders {
            return Ok(());
        }
        let client = access.admin_client()?;
        let Some(holders) = client.holders()? else {
            if has_shares(&client).await {
                return Err(failed(format!(
                    "nothing was changed, because too few holders might remain: {UNMARKED}, or \
                     pass --allow-too-few-holders"
                )));
            }
            return Ok(());
        };

        let entries = retry(wait.unwrap_or_default(), CallError::is_transient, || {
            keys::list(&client)
        })
        .await?;
        let shared = Vec::from_iter(entries.iter().filter(|it| it.shared).map(|it| it.pubkey));
        let status = admin::status(&client).await?;
        let staying = status.reports().filter(|node| node.id != leaving);
        let staying = BTreeSet::from_iter(staying.map(|node| node.id));

        for batch in shared.chunks(ORDER_KEYS_MAX) {
            let mut answers = holders.inspect(batch, false).await;
            answers
                .0
                .retain(|(_, answer)| answer.iter().all(|it| staying.contains(&it.node)));

            let mut keys = batch.iter().enumerate();
            if let Some((_, key)) =
                keys.find(|(index, _)| !has_enough_holders(&answers.reports(*index)))
            {
                let failures = answers
                    .failures(None)
                    .into_iter()
                    .map(|it| format!("; {it}"));
                return Err(failed(format!(
                    "nothing was changed: without node {leaving}, too few holders have a share of \
                     {key}{}. First bring back the other nodes, and run `consigner keys import`. If \
                     their shares are lost anyway, pass --allow-too-few-holders",
                    String::from_iter(failures)
                )));
            }
        }
        Ok(())
    }
}
