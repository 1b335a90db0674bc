//! `consigner policy token`: bearer tokens, used instead of a client certificate or in addition to
//! one.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::format_duration;
use clap::{Args, Subcommand};
use consigner_api::TOKEN_LIFE_MAX;
use consigner_base::durable;
use consigner_base::error::{Context as _, one_line};
use consigner_base::time::{format_ms, now_ms};
use consigner_client::cross_check::{self, Checked};
use consigner_client::job::usage;
use consigner_wire::{
    CreateToken, CurrentPolicy, Data, NewToken, RevokeToken, TokenEntry, TokenRevoked, path,
};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// `consigner policy token`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

const EXAMPLES: &str = "Examples:
  consigner policy token create --dir cluster --name ci --role operator --expires 30d --out token
  consigner policy token list --dir cluster
  consigner policy token revoke --dir cluster 0123456789abcdef";

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token; it is shown once and never again
    Create(CreateArgs),
    /// List the tokens of the cluster
    List(ListArgs),
    /// Revoke tokens on all nodes
    Revoke(RevokeArgs),
}

/// `consigner policy token create`.
#[derive(Debug, Args)]
#[command(after_help = CREATE_EXAMPLES)]
struct CreateArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// The token's name: letters, digits and . _ - @ /
    #[arg(long, value_name = "NAME")]
    name: String,
    /// A role of the policy; comma-separated, or repeat the flag
    #[arg(
        long = "role",
        value_name = "ROLE",
        required = true,
        value_delimiter = ','
    )]
    roles: Vec<String>,
    /// When it expires: 12h or 30d from now, or a date such as 2027-01-31 (default: never)
    #[arg(long, value_name = "TIME", value_parser = parse_expiry)]
    expires: Option<Duration>,
    /// Write the token to this new file, readable only by its owner, instead of standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

const CREATE_EXAMPLES: &str = "Examples:
  consigner policy token create --dir cluster --name ci --role operator --expires 30d --out token
  consigner policy token create --dir cluster --name nimbus --role validator > token

The cluster stores only a hash of the token. Exit codes: 0 created, 1 not created or outcome unknown, 2 usage.";

/// `consigner policy token list`.
#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
struct ListArgs {
    #[command(flatten)]
    access: AccessArgs,
}

const LIST_EXAMPLES: &str = "Example:
  consigner policy token list --dir cluster --json";

/// `consigner policy token revoke`.
#[derive(Debug, Args)]
#[command(after_help = REVOKE_EXAMPLES)]
struct RevokeArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Ids of tokens: 16 hexadecimal digits, as listed
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
}

const REVOKE_EXAMPLES: &str = "Example:
  consigner policy token revoke --dir cluster 0123456789abcdef

When the command returns, no node accepts the tokens any more. It is safe to repeat. Exit codes: 0 all are revoked, 1 none,
2 usage, 3 some are unknown or failed.";

fn parse_expiry(text: &str) -> Result<Duration, String> {
    let expiry = crate::durations::parse_lifetime(text)?;
    if expiry > TOKEN_LIFE_MAX {
        Err("a token can be valid for at most ten years".to_owned())
    } else {
        Ok(expiry)
    }
}

pub(super) async fn main(args: TokenArgs) -> CommandResult {
    match args.command {
        TokenCommand::Create(args) => create(&args).await,
        TokenCommand::List(args) => list(&args).await,
        TokenCommand::Revoke(args) => revoke(&args).await,
    }
}

async fn create(args: &CreateArgs) -> CommandResult {
    if let Some(file) = args.out.as_deref().filter(|file| file.exists()) {
        return Err(usage(format!(
            "{} exists; a token is never overwritten",
            file.display()
        )));
    }

    let client = args.access.admin_client()?;
    let client = client.unchecked("a false token admits nobody");
    // Send the request to a single node: if the response were lost, failing over to another node
    // would create a second token.
    let (node, _) = client
        .first_to_answer(async |node| node.get::<CurrentPolicy>(path::POLICY).await)
        .await?;

    let request = CreateToken {
        name: args.name.clone(),
        roles: args.roles.iter().cloned().collect(),
        expires_in_s: args.expires.map(|expires| expires.as_secs()),
    };
    let NewToken {
        id,
        token,
        expires_ms,
    } = node.post(path::TOKENS, &request).await?;

    if let Some(file) = &args.out {
        durable::create(file, format!("{}\n", token.0).as_bytes(), durable::SECRET).with_context(
            || {
                format!(
                    "token {id} was created but not saved, so revoke it and create a new one: {} \
                     cannot be written",
                    file.display()
                )
            },
        )?;
    }

    if args.access.json {
        let token = args.out.is_none().then_some(token);
        output::json(
            &json!({"id": id, "token": token, "expires_ms": expires_ms, "file": args.out}),
        );
    } else if let Some(file) = &args.out {
        output::line(&format!("token {id} is in {}", file.display()));
    } else {
        // Only the token goes to stdout, so that it can be piped into a file or a secret store.
        output::line(&token.0);
        output::stderr_line(&format!("token {id} was created; it is not shown again"));
    }
    Ok(Exit::Done)
}

async fn list(args: &ListArgs) -> CommandResult {
    let tokens: Data<TokenEntry> = args.access.client_for_display()?.get(path::TOKENS).await?;
    if !args.access.print_if_json(&tokens) {
        output::print_table(
            &["ID", "NAME", "ROLES", "ENDS"],
            tokens.data.iter().map(token_row),
        );
        output::line(&format!("{} tokens", tokens.data.len()));
    }
    Ok(Exit::Done)
}

fn token_row(token: &TokenEntry) -> Vec<String> {
    let expiry = match (token.expires_ms, token.expired) {
        (None, _) => "never".to_owned(),
        (Some(expiry), true) => format!("expired, {}", format_ms(expiry)),
        (Some(expiry), false) => format!("in {}, {}", format_time_left(expiry), format_ms(expiry)),
    };
    vec![
        token.id.clone(),
        token.name.clone(),
        token.roles.join(","),
        expiry,
    ]
}

/// The time left according to this machine's clock. Whether the token has expired is decided by the
/// node's clock.
fn format_time_left(ends_ms: u64) -> String {
    let left = Duration::from_millis(ends_ms.saturating_sub(now_ms()));
    let days = left.as_secs() / (24 * 60 * 60);
    if days > 0 {
        format!("{days} d")
    } else {
        format_duration(left)
    }
}

async fn revoke(args: &RevokeArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    let mut data = Vec::new();
    let mut rows = Vec::new();
    let mut failed = 0;

    for id in &args.ids {
        let request = RevokeToken { id: id.clone() };
        let revoked = cross_check::post(&client, path::TOKENS_REVOKE, &request).await;
        let (id, status, message) = match revoked.and_then(Checked::certain) {
            Ok(TokenRevoked { id, status, .. }) => (id, status, None),
            Err(error) => (id.clone(), "error".to_owned(), Some(one_line(&error))),
        };
        failed += usize::from(status != "revoked");
        data.push(json!({"id": id, "status": status, "message": message}));
        rows.push(vec![id, status, message.unwrap_or_default()]);
    }

    if !args.access.print_if_json(&Data { data }) {
        output::print_table(&["ID", "STATUS", "MESSAGE"], rows);
    }
    Ok(Exit::from_failures(failed, args.ids.len()))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_token_ends_when_it_is_said() {
        for (text, seconds) in [
            ("90s", 90),
            ("30min", 1_800),
            ("2m", 120),
            ("12h", 43_200),
            ("30d", 2_592_000),
        ] {
            assert_eq!(parse_expiry(text).unwrap().as_secs(), seconds, "{text}");
        }

        for text in [
            "",
            "0s",
            "30",
            "d",
            "-1d",
            "1.5d",
            "1w",
            "3651d",
            "99999999999999999999d",
            "2020-01-31",
            "9999-01-31",
        ] {
            assert!(parse_expiry(text).is_err(), "{text}");
        }
    }
}
