//! What a change of members owes to threshold keys: enough holders remain, and new ones learn of
//! deletions.

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::output;
use clap::Args;
use consigner_base::error::{Context as _, Result};
use consigner_client::job::failed;
use consigner_client::together::{self, UNMARKED, View, reported_by_nodes};
use consigner_client::{CallError, retry};
use consigner_wire::ClusterStatus;
use std::collections::BTreeSet;
use std::time::Duration;

/// Call this once a node has joined. A failure is a warning, because the repair does the same.
pub(super) async fn pass_on_deletions(access: &AccessArgs) -> CommandResult<()> {
    let client = access.admin_client()?;
    let result: Result<()> = async {
        if client.has_threshold_keys() {
            View::take(&client, &[]).await?.pass_on_deletions().await?;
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
        if !client.has_threshold_keys() {
            let reported = retry(wait, CallError::is_transient, || reported_by_nodes(&client));
            if reported.await.context("nothing was changed")?.is_some() {
                return Err(failed(format!(
                    "nothing was changed, because too few holders might remain: {UNMARKED}, or \
                     pass --allow-too-few-holders"
                )));
            }
            return Ok(());
        }

        let view = retry(wait, CallError::is_transient, || View::take(&client, &[])).await?;
        let failures = String::from_iter(view.doubts().iter().map(|it| format!("; {it}")));
        if view.is_forbidden() && view.keys().values().any(|it| !it.is_whole()) {
            return Err(failed(format!(
                "nothing was changed, because too few holders might remain{failures}. Use such a \
                 certificate, or pass --allow-too-few-holders"
            )));
        }

        let members = |status: &ClusterStatus| {
            let ids = status
                .reports()
                .flat_map(|it| it.voters.iter().chain(&it.learners));
            BTreeSet::from_iter(ids.copied())
        };
        let mut staying = together::fact(&client, members).await?.value;
        staying.remove(&leaving);
        let hosts = view.hosts();
        let stays = |position: &usize| {
            hosts[*position]
                .node
                .is_some_and(|it| staying.contains(&it))
        };
        let positions = Vec::from_iter((0..hosts.len()).filter(stays));

        match view.select(|key| key.needs_others_than(&positions)).first() {
            Some(key) => Err(failed(format!(
                "nothing was changed: without node {leaving}, too few holders have a share of \
                 {key}{failures}. First bring back the other nodes, and run `consigner keys repair`. \
                 If their shares are lost anyway, pass --allow-too-few-holders"
            ))),
            None => Ok(()),
        }
    }
}
