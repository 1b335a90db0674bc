//! `consigner keys list`.

use super::idle;
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::Busy;
use crate::tags::{keys_of, parse_tag};
use clap::Args;
use consigner_client::cross_check::{KeyList, ListedKey, ListingEndpoint};
use consigner_client::keys::IdleFor;
use consigner_wire::{Held, InSources};
use std::collections::BTreeSet;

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
    /// Only the keys of this tag
    #[arg(long, value_name = "TAG", value_parser = parse_tag)]
    tag: Option<String>,
}

const EXAMPLES: &str = "Examples:
  consigner keys list --dir cluster
  consigner keys list --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem --json
  consigner keys list --dir cluster --tag lido
  consigner keys list --dir cluster --idle
  consigner keys list --dir cluster --idle=1d --json

Every endpoint is asked for its own view. With --idle one answer is enough, as all nodes agree.
For threshold keys, an operator's command also asks the holders, and lists the keys that only they have.
Exit codes: 0 all endpoints answered, 1 none did, 3 some did, a holder did not or may not be asked, or
the hosts disagree. With --idle: 0 answered, whether or not any validator is idle; 1 no answer.";

pub(super) async fn main(args: &ListArgs) -> CommandResult {
    if let Some(idle_for) = args.idle {
        return idle::main(&args.access, idle_for, args.tag.as_deref()).await;
    }

    let client = args.access.admin_client()?;
    let mut listing = Busy::at("listing the keys")
        .wait(KeyList::fetch(&client))
        .await;
    if let Some(tag) = &args.tag {
        let keys: BTreeSet<_> = keys_of(&client, Some(tag)).await?.into_iter().collect();
        listing.data.retain(|key| keys.contains(&key.pubkey));
    }
    let failed = listing
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.error.is_some());
    let mut exit = Exit::from_failures(failed.count(), listing.endpoints.len());
    if listing.is_disputed || !listing.doubts.is_empty() {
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

const fn describe_hold(hold: Held) -> &'static str {
    match hold {
        Held::Waiting => "held: waits for a beacon node's watch",
        Held::Blocked => "blocked: another key of its group was seen",
        Held::Seen => "blocked: seen with another signer",
    }
}

fn print_listing(listing: &KeyList) {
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

    // A cluster without pools gets no column for them.
    let has_tags = listing.data.iter().any(|key| key.tag.is_some());
    let row = |key: &ListedKey| {
        let open_on = if key.sources == Some(InSources::Withheld) {
            "withheld: it has left its sources".to_owned()
        } else if let Some(hold) = key.hold {
            describe_hold(hold).to_owned()
        } else if key.open_on.len() == endpoint_count {
            "all".to_owned()
        } else {
            key.open_on.join(" ")
        };
        let mut cells = vec![
            key.pubkey.to_string(),
            if key.shared {
                "shares".to_owned()
            } else {
                key.data_key.clone()
            },
            key.sealer.clone().unwrap_or_default(),
            open_on,
        ];
        cells.extend(has_tags.then(|| output::cell(key.tag.as_ref())));
        cells
    };

    let mut head = vec!["VALIDATOR", "DATA KEY", "SEALER", "OPEN ON"];
    head.extend(has_tags.then_some("TAG"));
    output::print_table(&head, listing.data.iter().map(row));
    // Runbooks take "0 keys" as leave to sign elsewhere.
    if listing.data.is_empty() && !listing.doubts.is_empty() {
        output::line("the number of keys is unknown");
    } else {
        output::line(&format!("{} keys", listing.data.len()));
    }
    for ListingEndpoint { url, error, .. } in &listing.endpoints {
        if let Some(error) = error {
            output::line(&format!("{url}: {error}"));
        }
    }
}
