//! `consigner cluster join-token`.

use crate::access::AccessArgs;
use crate::durations::parse_lifetime;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::format_duration;
use clap::Args;
use consigner_base::time::format_ms;
use consigner_client::CheckedClient;
use consigner_operator_cluster::members::{create_join_token, revoke_join_token};
use consigner_wire::{Data, JoinTokenEntry, NewJoinToken, path};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct JoinTokenArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the node that may join with this single-use token
    #[arg(long, value_name = "ID", required_unless_present_any = ["list", "revoke"])]
    #[arg(conflicts_with_all = ["list", "revoke"])]
    id: Option<u64>,
    /// The token's lifetime (10m, 2d), or when it expires (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_lifetime)]
    expires: Duration,
    /// Write the token to this new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE", requires = "id")]
    to: Option<PathBuf>,
    /// List the cluster's join tokens, without their secrets
    #[arg(long, conflicts_with = "revoke")]
    list: bool,
    /// Revoke a token, by the id that --list shows
    #[arg(long, value_name = "TOKEN-ID")]
    revoke: Option<String>,
}

const EXAMPLES: &str = "Examples:
  consigner cluster join-token --dir cluster --id 4
  consigner cluster join-token --dir cluster --id 4 --expires 10m --to cluster/node4/join-token
  consigner cluster join-token --dir cluster --list
  consigner cluster join-token --dir cluster --revoke 0123456789abcdef

The token is printed once. Set the new node's cluster.join-token-file to the token's file, then run `consigner cluster add`.
Exit codes: 0 done, 1 failed, 2 usage, 3 nothing to revoke.";

pub(super) async fn main(args: &JoinTokenArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    if let Some(node) = args.id {
        return create(args, &client, node).await;
    }

    if let Some(id) = &args.revoke {
        let status = revoke_join_token(&client, id).await?.status;
        if !args
            .access
            .print_if_json(&json!({"id": id, "status": status}))
        {
            output::line(&format!("join token {id}: {status}"));
        }
        return Ok(if status == "revoked" {
            Exit::Done
        } else {
            Exit::Partly
        });
    }

    let node = args.access.client_for_display()?;
    let tokens: Data<JoinTokenEntry> = node.get(path::JOIN_TOKENS).await?;
    if !args.access.print_if_json(&tokens) {
        output::print_table(
            &["TOKEN", "NODE", "STATE", "ENDS"],
            tokens.data.iter().map(token_row),
        );
    }
    Ok(Exit::Done)
}

async fn create(args: &JoinTokenArgs, client: &CheckedClient, node: u64) -> CommandResult {
    let created = create_join_token(client, node, args.expires, args.to.as_deref()).await?;
    let NewJoinToken {
        id,
        token,
        expires_ms,
        ..
    } = &created;

    let Some(file) = &args.to else {
        if !args.access.print_if_json(&created) {
            output::line(&token.0);
        }
        return Ok(Exit::Done);
    };

    if !args
        .access
        .print_if_json(&json!({"id": id, "node": node, "expires_ms": expires_ms, "file": file}))
    {
        output::line(&describe_saved(&created, file));
    }
    Ok(Exit::Done)
}

fn describe_saved(token: &NewJoinToken, file: &Path) -> String {
    format!(
        "join token {} for node {} is in {}; it expires {}",
        token.id,
        token.node,
        file.display(),
        format_ms(token.expires_ms)
    )
}

fn token_row(token: &JoinTokenEntry) -> Vec<String> {
    let valid_for = Duration::from_millis(token.expires_ms.saturating_sub(token.created_ms));
    let state = if token.expired {
        "expired".to_owned()
    } else {
        format!("made for {}", format_duration(valid_for))
    };
    vec![
        token.id.clone(),
        token.node.to_string(),
        state,
        format_ms(token.expires_ms),
    ]
}
