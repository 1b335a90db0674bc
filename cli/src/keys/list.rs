//! `consigner keys list`.

use super::idle;
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_api::client::ClusterClient;
use consigner_api::client::keys::{self, IdleFor};
use consigner_api::wire::KeyEntry;
use consigner_base::error::one_line;
use consigner_rules::PublicKey;
use serde::Serialize;
use std::collections::BTreeMap;

/// `consigner keys list`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ListArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Only validators without an attestation for this long (2h, 7d, 10epochs) or since a date
    /// [default: 3epochs]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "3epochs", value_parser = idle::parse_idle_for)]
    idle: Option<IdleFor>,
}

const EXAMPLES: &str = "Examples:
  consigner keys list --dir cluster
  consigner keys list --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem --json
  consigner keys list --dir cluster --idle
  consigner keys list --dir cluster --idle=1d --json

Every endpoint is asked for its own view. With --idle one answer is enough, as all nodes agree.
Exit codes: 0 all endpoints answered, 1 none did, 3 some did. With --idle: 0 answered, whether or
not any validator is idle; 1 no answer.";

#[derive(Debug, Serialize)]
struct Listing {
    data: Vec<ListedKey>,
    endpoints: Vec<Endpoint>,
}

#[derive(Debug, Serialize)]
struct ListedKey {
    pubkey: PublicKey,
    data_key: String,
    sealer: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shared: bool,
    open_on: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Endpoint {
    url: String,
    keys: Option<usize>,
    error: Option<String>,
}

pub(super) async fn main(args: &ListArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    if let Some(idle_for) = args.idle {
        return idle::main(&args.access, &client, idle_for).await;
    }

    let listing = fetch_listing(&client).await;
    if !args.access.print_if_json(&listing) {
        print_listing(&listing);
    }

    let failed = listing
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.error.is_some())
        .count();
    Ok(Exit::from_failures(failed, listing.endpoints.len()))
}

async fn fetch_listing(client: &ClusterClient) -> Listing {
    let mut endpoints = Vec::new();
    let mut merged = BTreeMap::new();

    for (url, result) in client.ask_each(keys::list).await {
        let error = result.as_ref().err().map(|error| one_line(error));
        endpoints.push(Endpoint {
            url: url.clone(),
            keys: result.as_ref().ok().map(Vec::len),
            error,
        });

        for KeyEntry {
            pubkey,
            data_key,
            sealer,
            shared,
            open,
        } in result.unwrap_or_default()
        {
            let listed = merged.entry(pubkey).or_insert(ListedKey {
                pubkey,
                data_key,
                sealer,
                shared,
                open_on: Vec::new(),
            });
            if open {
                listed.open_on.push(url.clone());
            }
        }
    }

    Listing {
        data: merged.into_values().collect(),
        endpoints,
    }
}

fn print_listing(listing: &Listing) {
    let endpoint_count = listing.endpoints.len();
    let errors: Vec<&String> = listing
        .endpoints
        .iter()
        .filter_map(|endpoint| endpoint.error.as_ref())
        .collect();
    if errors.len() == endpoint_count {
        output::stderr_line("could not list the keys on any node");
        return errors
            .into_iter()
            .for_each(|error| output::stderr_line(error));
    }

    let row = |key: &ListedKey| {
        let open_on = if key.open_on.len() == endpoint_count {
            "all".to_owned()
        } else {
            key.open_on.join(" ")
        };
        vec![
            key.pubkey.to_string(),
            if key.shared {
                "shares".to_owned()
            } else {
                key.data_key.clone()
            },
            key.sealer.clone().unwrap_or_default(),
            open_on,
        ]
    };

    output::print_table(
        &["VALIDATOR", "DATA KEY", "SEALER", "OPEN ON"],
        listing.data.iter().map(row),
    );
    output::line(&format!("{} keys", listing.data.len()));
    for Endpoint { url, error, .. } in &listing.endpoints {
        if let Some(error) = error {
            output::line(&format!("{url}: {error}"));
        }
    }
}
