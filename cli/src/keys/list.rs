//! `consigner keys list`.

use super::idle;
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::holders::reported_by_nodes;
use crate::output;
use clap::Args;
use consigner_api::holder_health::STRAYS;
use consigner_api::wire::KeyEntry;
use consigner_base::error::one_line;
use consigner_client::ClusterClient;
use consigner_client::keys::{self, IdleFor};
use consigner_rules::PublicKey;
use consigner_rules::threshold::census::Standing;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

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
For threshold keys, an operator's command also asks the holders, and lists the keys that only they have.
Exit codes: 0 all endpoints answered, 1 none did, 3 some did, a holder did not, or the log lacks a
key. With --idle: 0 answered, whether or not any validator is idle; 1 no answer.";

#[derive(Debug, Serialize)]
struct Listing {
    data: Vec<ListedKey>,
    endpoints: Vec<Endpoint>,
    /// Why further keys might sign here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    doubts: Vec<String>,
    /// Where the holders contradict the log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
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

    let (mut listing, logged) = fetch_listing(&client).await;
    let failed = listing.endpoints.iter().filter(|it| it.error.is_some());
    let mut exit = Exit::from_failures(failed.count(), listing.endpoints.len());
    if exit != Exit::Failed && !add_holders_view(&client, &logged, &mut listing).await {
        exit = Exit::Partly;
    }

    if !args.access.print_if_json(&listing) {
        print_listing(&listing);
    }
    for doubt in &listing.doubts {
        output::stderr_line(&format!("warning: further keys may sign here: {doubt}"));
    }
    for warning in &listing.warnings {
        output::stderr_line(&format!("warning: {warning}"));
    }
    Ok(exit)
}

/// Adds the keys that only the holders have. Returns whether all is well.
async fn add_holders_view(
    client: &ClusterClient,
    logged: &[KeyEntry],
    listing: &mut Listing,
) -> bool {
    let census = match client.holders() {
        Ok(Some(holders)) => holders.census(logged, &[]).await,
        Ok(None) if !logged.is_empty() && logged.iter().all(|it| !it.shared) => return true,
        Ok(None) => return add_nodes_view(client, listing).await,
        Err(error) => {
            listing.doubts.push(one_line(&error));
            return false;
        }
    };
    if census.is_forbidden() {
        return add_nodes_view(client, listing).await;
    }

    let strays = census.select(|key| key.standing == Standing::Stray);
    let listed = BTreeSet::from_iter(listing.data.iter().map(|it| it.pubkey));
    let unlisted = strays.iter().copied().filter(|key| !listed.contains(key));
    listing.data.extend(unlisted.map(|pubkey| ListedKey {
        pubkey,
        data_key: String::new(),
        sealer: None,
        shared: true,
        open_on: Vec::new(),
    }));
    listing.doubts = census.doubts();
    listing.warnings = census.describe_disputes();
    listing.doubts.is_empty() && strays.is_empty()
}

/// The same for a certificate that may not ask the holders, if there are any.
async fn add_nodes_view(client: &ClusterClient, listing: &mut Listing) -> bool {
    let reported = match reported_by_nodes(client).await {
        Ok(reported) => reported,
        Err(error) => {
            listing.doubts.push(one_line(&error));
            return false;
        }
    };

    if reported.is_some() || client.has_threshold_keys() {
        let doubt = "only an operator's certificate for threshold keys can ask the holders";
        listing.doubts.push(doubt.to_owned());
    }
    if reported.is_some_and(|it| it.has_strays) {
        listing.warnings.push(STRAYS.to_owned());
    }
    listing.warnings.is_empty()
}

/// The listing, and the entries that it was made from.
async fn fetch_listing(client: &ClusterClient) -> (Listing, Vec<KeyEntry>) {
    let mut endpoints = Vec::new();
    let mut merged = BTreeMap::new();
    let mut logged = Vec::new();

    for (url, result) in client.ask_each(keys::list).await {
        let error = result.as_ref().err().map(|error| one_line(error));
        endpoints.push(Endpoint {
            url: url.clone(),
            keys: result.as_ref().ok().map(Vec::len),
            error,
        });

        logged.extend(result.iter().flatten().cloned());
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

    let listing = Listing {
        data: merged.into_values().collect(),
        endpoints,
        doubts: Vec::new(),
        warnings: Vec::new(),
    };
    (listing, logged)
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
    // Runbooks take "0 keys" as leave to sign elsewhere.
    if listing.data.is_empty() && !listing.doubts.is_empty() {
        output::line("the number of keys is unknown");
    } else {
        output::line(&format!("{} keys", listing.data.len()));
    }
    for Endpoint { url, error, .. } in &listing.endpoints {
        if let Some(error) = error {
            output::line(&format!("{url}: {error}"));
        }
    }
}
