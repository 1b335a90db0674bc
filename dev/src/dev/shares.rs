//! The operator's part in a development cluster with threshold keys: lists the holders, and imports
//! the keys, which no node may see whole.

use super::DevOptions;
use super::layout::node_name;
use crate::deployment::Deployment;
use crate::faults::{POLL, TIMEOUT};
use crate::output::say;
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, durable};
use consigner_client::cross_check::View;
use consigner_client::keys::{self, ImportTerms};
use consigner_client::{CallError, ClusterClient, retry};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::source::LoosePermissions;
use consigner_node::serve::development_keys::raw_secrets;
use consigner_rules::PublicKey;
use consigner_rules::threshold::threshold;
use consigner_wire::{HOLDER_LIST_FILE, HolderList, KeyStatus, ListedHolder};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub(super) fn write_holder_list(deployment: &Deployment) -> Result<()> {
    let holders = deployment.nodes.iter().map(|node| ListedHolder {
        name: node_name(node.id),
        url: node.api_url.clone(),
    });
    let list = HolderList {
        holders: holders.collect(),
    };

    let path = deployment.admin_cert.with_file_name(HOLDER_LIST_FILE);
    durable::replace(&path, &serde_json::to_vec_pretty(&list)?, durable::PUBLIC)
        .with_context(|| format!("{} cannot be written", path.display()))
}

/// Splits the keys of which some node lacks a share, and waits until every node lists them.
pub(super) async fn import_missing(options: &DevOptions, admin: &ClusterClient) -> Result<()> {
    if !admin.has_threshold_keys() {
        bail!("certs/admin.pem is not marked for threshold keys: delete it, and start again");
    }
    let validators = options.validators;
    let raw_keys = options.raw_keys.clone();
    // On a thread of its own, so that signals are still handled.
    let secrets =
        tokio::task::spawn_blocking(move || derive_keys(validators, raw_keys.as_deref())).await??;

    let import = || deal_missing(admin, &secrets);
    let statuses = retry(TIMEOUT, CallError::is_transient, import).await?;
    check_imported(&statuses)?;

    let imported: BTreeSet<PublicKey> = statuses
        .iter()
        .filter_map(|key| key.pubkey.as_ref()?.parse().ok())
        .collect();
    for endpoint in admin.endpoints() {
        let node = admin.only(endpoint);
        while !listed_keys(&node)
            .await
            .is_ok_and(|listed| listed.is_superset(&imported))
        {
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

pub fn check_imported(statuses: &[KeyStatus]) -> Result<()> {
    if let Some(failed) = statuses.iter().find(|key| key.status == "error") {
        bail!(
            "key {} cannot be imported: {}",
            failed.pubkey.as_deref().unwrap_or_default(),
            failed.message.as_deref().unwrap_or_default()
        );
    }
    Ok(())
}

fn derive_keys(validators: u64, raw_keys: Option<&Path>) -> Result<BTreeMap<PublicKey, SecretKey>> {
    let mut secrets: Vec<_> = (0..validators).map(interop_secret).collect();
    if let Some(file) = raw_keys {
        secrets.extend(raw_secrets(file, LoosePermissions::Warn)?);
    }
    Ok(secrets
        .into_iter()
        .map(|secret| (secret.public_key(), secret))
        .collect())
}

/// A deleted key stays deleted, as it does with whole keys.
async fn deal_missing(
    admin: &ClusterClient,
    secrets: &BTreeMap<PublicKey, SecretKey>,
) -> std::result::Result<Vec<KeyStatus>, CallError> {
    let named: Vec<_> = secrets.keys().copied().collect();
    let view = View::fetch(&admin.clone().into(), &named).await?;
    let nodes = view.hosts().len();
    view.require_holders(nodes)?;
    view.pass_on_deletions().await?;

    let missing = view.select(|key| {
        let is_complete = key.is_dealt() && key.custody().is_logged();
        !is_complete && !key.may_have_left()
    });
    let missing: Vec<_> = missing.iter().filter_map(|key| secrets.get(key)).collect();
    if missing.is_empty() {
        return Ok(Vec::new());
    }

    say(&format!(
        "splitting {} keys; {} of {nodes} shares sign",
        missing.len(),
        threshold(nodes)
    ));
    keys::import(
        &admin.clone().into(),
        &missing,
        None,
        ImportTerms::default(),
    )
    .await
}

async fn listed_keys(admin: &ClusterClient) -> std::result::Result<BTreeSet<PublicKey>, CallError> {
    Ok(keys::list(admin)
        .await?
        .iter()
        .map(|entry| entry.pubkey)
        .collect())
}
