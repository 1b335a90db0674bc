//! `consigner cluster accept-restart`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_client::{ClusterClient, members};
use consigner_wire::{FollowedPeer, MemberId, RestartAccepted, path};
use serde_json::json;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct AcceptRestartArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the node that is waiting to rejoin; if you use --endpoint, it must be that node's own
    /// URL
    #[arg(long, value_name = "ID")]
    id: u64,
}

const EXAMPLES: &str = "Examples:
  consigner cluster accept-restart --dir cluster --id 2
  consigner cluster accept-restart --endpoint https://node2:9000 --ca ca.pem --cert admin.pem --key admin-key.pem --id 2

A starting node waits until enough peers confirm that its disk was not rolled back. Use this only when those peers
are gone for good and you know that this disk is the newest: a rolled-back disk could lead to double signing.
Exit codes: 0 done, 1 failed or refused, 2 usage.";

pub(super) async fn main(args: &AcceptRestartArgs) -> CommandResult {
    let client = client_of_node(args).await?;
    let accepted: RestartAccepted = client
        .post(path::ACCEPT_RESTART, &MemberId { id: args.id })
        .await?;

    if !args.access.print_if_json(&accepted) {
        output::line(&format!(
            "node {} has rejoined; nodes that did not confirm that its disk is current: {}",
            args.id,
            json!(accepted.missing)
        ));
        if let Some(FollowedPeer {
            certificate,
            members,
            ..
        }) = &accepted.follows
        {
            output::line(&format!(
                "it now follows the node whose certificate is {}; the cluster's members are {}",
                json!(certificate),
                json!(members)
            ));
        }
    }

    Ok(Exit::Done)
}

/// Returns a client for node `--id` alone, because only the waiting node can accept its own
/// restart. Falls back to the given endpoints if that node's URL is unknown.
async fn client_of_node(args: &AcceptRestartArgs) -> CommandResult<ClusterClient> {
    let client = args.access.admin_client()?;
    let client = client.unchecked("a node decides only about its own restart");
    let node = match args.access.dev_deployment()? {
        Some(deployment) => deployment
            .node(args.id)
            .map(|node| client.only(&node.api_url)),
        None => members::endpoint_of(&client, args.id).await,
    };
    Ok(node.unwrap_or(client))
}
