//! What a change of members owes to threshold keys: enough holders remain, and new ones learn of
//! deletions.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, failed};
use crate::holders::{UNMARKED, reported_by_nodes};
use crate::output;
use clap::Args;
use consigner_base::error::{Context as _, Result};
use consigner_client::holders::CensusKey;
use consigner_client::{CallError, admin, keys, retry};
use consigner_rules::threshold::command::has_enough_holders;
use std::collections::BTreeSet;
use std::time::Duration;

/// Call this once a node has joined. A failure is a warning, because the repair does the same.
pub(super) async fn pass_on_deletions(access: &AccessArgs) -> CommandResult<()> {
    let client = access.admin_client()?;
    let result: Result<()> = async {
        if let Some(holders) = client.holders()? {
            let census = holders.census(&[], &[]).await;
            holders.pass_on_deletions(&census).await?;
        }
        Ok(())
    }
    .await;

    if let Err(error) = result {
        output::stderr_line(&format!(
            "warning: the new holder learns of deleted keys only with `consigner keys repair`: {error}"
        ));
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(super) struct NeededHolderArgs {
    /// For threshold keys: go on although too few holders remain. Those keys sign nothing until
    /// `keys repair` has run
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
        let wait = wait.unwrap_or_default();
        let Some(holders) = client.holders()? else {
            let reported = retry(wait, CallError::is_transient, || reported_by_nodes(&client));
            if reported.await.context("nothing was changed")?.is_some() {
                return Err(failed(format!(
                    "nothing was changed, because too few holders might remain: {UNMARKED}, or \
                     pass --allow-too-few-holders"
                )));
            }
            return Ok(());
        };

        let logged = retry(wait, CallError::is_transient, || keys::list(&client)).await?;
        let census = holders.census(&logged, &[]).await;
        let failures = String::from_iter(
            census
                .holders
                .failures(None)
                .iter()
                .map(|it| format!("; {it}")),
        );
        if census.is_forbidden() && logged.iter().any(|it| it.shared) {
            return Err(failed(format!(
                "nothing was changed, because too few holders might remain{failures}. Use such a \
                 certificate, or pass --allow-too-few-holders"
            )));
        }

        let status = admin::status(&client).await?;
        let staying = status.reports().filter(|node| node.id != leaving);
        let staying = BTreeSet::from_iter(staying.map(|node| node.id));
        let would_stop = |key: &CensusKey| {
            let remaining =
                key.reports
                    .iter()
                    .zip(&census.holders.0)
                    .map(|(report, (_, answer))| {
                        report
                            .clone()
                            .filter(|_| answer.as_ref().is_ok_and(|it| staying.contains(&it.node)))
                    });
            (key.standing.is_logged() || has_enough_holders(&key.reports))
                && !has_enough_holders(&Vec::from_iter(remaining))
        };

        match census.select(would_stop).first() {
            Some(key) => Err(failed(format!(
                "nothing was changed: without node {leaving}, too few holders have a share of \
                 {key}{failures}. First bring back the other nodes, and run `consigner keys repair`. \
                 If their shares are lost anyway, pass --allow-too-few-holders"
            ))),
            None => Ok(()),
        }
    }
}
