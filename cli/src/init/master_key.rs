//! Replaces the key file of the local sealer in two steps, with `consigner keys rewrap` in between.

use super::batch::Batch;
use super::certificates::random_hex;
use super::plan::{Plan, Sealer};
use super::{shared, texts};
use crate::exit::{CommandResult, failed, usage};
use consigner_api::client::{ClusterClient, keys};
use consigner_base::error::one_line;
use consigner_keys::{LocalSealer, Sealer as _};
use consigner_net::ClientTls;
use consigner_node::config::profile::Profile;
use consigner_node::files::SECRET;
use std::path::Path;

/// With one of these in `shared.yaml`, the plan's key files are not those of the nodes.
const OVERRIDES: [&str; 4] = [
    "keys.sealer.use",
    "keys.sealer.local.key-file",
    "keys.sealer.local.previous-key-files",
    "keys.sealer.local.passphrase-file",
];

/// Writes a new key file, and makes it the one in use. The others still open what they have wrapped.
pub(super) fn add(plan: &mut Plan, dir: &Path) -> CommandResult<()> {
    check_is_managed(plan)?;

    let mut files = (2_u32..).map(|number| format!("{}/master-{number}.key", shared::FOLDER));
    let is_taken = |file: &String| {
        dir.join(file).exists() || plan.nodes.iter().any(|node| dir.join(node.name()).join(file).exists())
    };
    let file = files.find(|file| !is_taken(file)).ok_or_else(|| failed("no name is left for a master key"))?;

    let mut batch = Batch::new(dir);
    batch.create(&file, random_hex::<32>()?, SECRET);
    batch.write()?;

    plan.master_keys = [vec![file], plan.master_key_files()].concat();
    Ok(())
}

/// Takes the previous key files out of the settings, once the cluster says that it needs none of them.
pub(super) async fn drop_old(plan: &mut Plan, dir: &Path) -> CommandResult<()> {
    check_is_managed(plan)?;
    let [current, _, ..] = plan.master_keys.as_slice() else { return Ok(()) };
    let wanted = LocalSealer::from_key_file(&dir.join(current))?.master();

    let answer = keys::data_keys(&admin_client(plan, dir)?).await;
    let data_keys = answer.map_err(|error| {
        failed(format!("the cluster cannot say whether it still needs the old master key: {}", one_line(&error)))
    })?;

    if !data_keys.sealers.iter().any(|sealer| sealer.master == wanted) {
        return Err(usage(format!("the nodes do not use {current} yet: restart them with their new folders first")));
    }
    if data_keys.data.iter().any(|data_key| !data_key.current) {
        return Err(usage("the cluster still needs the old master key: run `consigner keys rewrap` first"));
    }

    plan.master_keys.truncate(1);
    Ok(())
}

fn check_is_managed(plan: &Plan) -> CommandResult<()> {
    if !matches!(plan.sealer, Sealer::Local) || shared::sets_any(plan, &OVERRIDES)? {
        return Err(usage(format!(
            "the master key of this cluster is not a key file of `consigner init`: change keys.sealer in {}, as \
             docs/KEYS.md describes",
            shared::SETTINGS_FILE
        )));
    }
    Ok(())
}

fn admin_client(plan: &Plan, dir: &Path) -> CommandResult<ClusterClient> {
    let file = dir.join(texts::profile_file(plan, plan.first_admin()));
    let profile = Profile::default().complete(Some(&file), false, &|_| None).map_err(usage)?;

    let Profile { endpoints, ca: Some(ca), cert: Some(cert), key: Some(key), .. } = profile else {
        return Err(usage(format!("{} must name ca, cert and key", file.display())));
    };
    Ok(ClusterClient::new(endpoints, &ClientTls { cert, key, ca }, 1)?)
}
