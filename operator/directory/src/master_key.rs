//! Replaces the key file of the local sealer in two steps: add a new key, and later drop the old ones. In between,
//! `consigner keys rewrap` must move the validator keys, which only the old key can open until then.

use crate::batch::Batch;
use crate::certificates::random_hex;
use crate::lockout::admin_client;
use crate::plan::{Plan, SEALING_KEY, Sealer};
use crate::shared;
use consigner_base::durable::SECRET;
use consigner_base::error::one_line;
use consigner_client::cross_check::{self, Checked};
use consigner_client::job::{JobResult, failed, usage};
use consigner_client::{CheckedClient, keys};
use consigner_keys::{LocalSealer, Sealer as _};
use consigner_wire::DataKeys;
use std::path::Path;

/// If `shared.yaml` has one of these settings, the nodes do not use the key files listed in the
/// plan.
const OVERRIDING_SETTINGS: [&str; 4] = [
    "keys.sealer.use",
    "keys.sealer.local.key-file",
    "keys.sealer.local.previous-key-files",
    "keys.sealer.local.passphrase-file",
];

/// The file name prefix of every key file except the original one.
const NUMBERED_KEY_PREFIX: &str = "master-";

/// Writes a new key file and makes it the one in use. Earlier key files stay configured, so that
/// the data keys they wrapped can still be unwrapped.
pub fn add(plan: &mut Plan, dir: &Path) -> JobResult<()> {
    check_is_managed(plan)?;
    if let [current, _, ..] = plan.master_keys.as_slice() {
        return Err(usage(format!(
            "the rotation to master key {current} is not finished, so another master key cannot \
             be created yet. Restart the nodes with their folders, then run `consigner keys \
             rewrap` and `consigner init update --drop-old-master-keys`"
        )));
    }

    let mut files =
        (2_u32..).map(|number| format!("{}/{NUMBERED_KEY_PREFIX}{number}.key", shared::FOLDER));
    let is_taken = |file: &String| {
        dir.join(file).exists()
            || plan
                .nodes
                .iter()
                .any(|node| dir.join(node.name()).join(file).exists())
    };
    let file = files
        .find(|file| !is_taken(file))
        .ok_or_else(|| failed("no unused file name is left for a new master key"))?;

    let mut batch = Batch::new(dir);
    batch.create(&file, random_hex::<32>()?, SECRET);
    batch.write()?;

    plan.master_keys = [vec![file], plan.master_key_files()].concat();
    Ok(())
}

/// Takes the previous key files out of the settings, once the cluster says that it needs none of
/// them.
pub async fn drop_old(plan: &mut Plan, dir: &Path) -> JobResult<()> {
    check_is_managed(plan)?;
    if plan.master_keys.len() < 2 {
        return Ok(());
    }

    let client = admin_client(plan, plan.first_admin(), dir)?;
    check_nodes_have_new_key(plan, dir, &client).await?;

    // Shares are not sealed under a data key, so the list of data keys does not show them. But in such a
    // cluster only `keys rewrap` creates a data key, and only after all holders have moved their shares.
    let needs_old_key = |DataKeys { data, .. }: DataKeys| {
        let has_old_shares = plan.has_threshold_keys && data.is_empty();
        has_old_shares || data.iter().any(|data_key| !data_key.current)
    };
    if ask_data_keys(&client, needs_old_key).await? {
        return Err(usage(
            "the cluster still needs the old master key: run `consigner keys rewrap` first",
        ));
    }

    plan.master_keys.truncate(1);
    Ok(())
}

/// Fails while the directory has begun to change the master key, and the nodes lack the new one.
pub async fn check_nodes_have_new_key(
    plan: &Plan,
    dir: &Path,
    client: &CheckedClient,
) -> JobResult<()> {
    let [current, _, ..] = plan.master_keys.as_slice() else {
        return Ok(());
    };

    let master = LocalSealer::from_key_file(&dir.join(current))?.master();
    let has_key = |keys: DataKeys| keys.sealers.iter().any(|sealer| sealer.master == master);
    if ask_data_keys(client, has_key).await? {
        return Ok(());
    }
    Err(usage(format!(
        "the nodes do not use {current} yet: run `consigner apply`, or restart them with their new folders"
    )))
}

async fn ask_data_keys(client: &CheckedClient, test: impl Fn(DataKeys) -> bool) -> JobResult<bool> {
    let answer = cross_check::read(client, async |node| keys::data_keys(node).await.map(&test));
    answer.await.and_then(Checked::certain).map_err(|error| {
        failed(format!(
            "could not check whether the cluster still needs the old master key: {}",
            one_line(&error)
        ))
    })
}

/// Adds the former key files that are still in the directory back to the settings, because older
/// backups need them.
pub fn readd_former_keys(plan: &mut Plan, dir: &Path) -> JobResult<()> {
    if plan.master_keys.is_empty() {
        return Ok(());
    }

    for file in shared::list_files(dir)?
        .into_iter()
        .filter(|file| is_numbered(file))
        .chain([SEALING_KEY.to_owned()])
    {
        if dir.join(&file).exists() && !plan.master_keys.contains(&file) {
            plan.master_keys.push(file);
        }
    }
    Ok(())
}

/// Whether `file` is named like the master keys that [`add`] creates.
pub fn is_numbered(file: &str) -> bool {
    let number = file
        .strip_prefix(&format!("{}/{NUMBERED_KEY_PREFIX}", shared::FOLDER))
        .and_then(|rest| rest.strip_suffix(".key"));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn check_is_managed(plan: &Plan) -> JobResult<()> {
    if !matches!(plan.sealer, Sealer::Local) || shared::sets_any(plan, &OVERRIDING_SETTINGS)? {
        return Err(usage(format!(
            "the master key of this cluster is not a key file that `consigner init` manages: \
             change keys.sealer in {}, as docs/reference/key-services.md describes",
            shared::SETTINGS_FILE
        )));
    }
    Ok(())
}
