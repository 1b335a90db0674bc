//! Keeps the files that are generated from the plan up to date, without overwriting any that the
//! operator has edited.

use crate::batch::{self, Batch};
use crate::plan::{NETWORK_FILE, Node, PLAN_FILE, Plan, SEALING_KEY};
use crate::warning::{Warn, Warning};
use crate::{checksum, migrate, revoke, shared, sidecar, texts, threshold};
use consigner_base::durable::{PUBLIC, SECRET};
use consigner_base::error::{Context as _, Result};
use consigner_client::job::{JobResult, usage};
use std::collections::BTreeMap;
use std::path::Path;

/// Copies the files that are identical on all nodes into a new node's folder.
pub fn add_common_files(plan: &Plan, node: &Node, batch: &mut Batch) -> Result<()> {
    let name = node.name();
    let config = shared::node_config(plan, node)?;

    // Copy only the files that the node's configuration names. `shared.yaml` may name another file
    // instead, and the original, such as an old master key, may no longer exist.
    for file in plan
        .common_files()
        .into_iter()
        .filter(|file| config.contains(file))
    {
        // This systemd drop-in passes the key to the node as a credential.
        if file == SEALING_KEY {
            batch.create(
                &format!("{name}/credentials.conf"),
                include_str!("templates/credentials.conf"),
                PUBLIC,
            );
        }

        let content = batch
            .read(file)
            .with_context(|| format!("{name} needs the directory's {file}"))?;
        batch.create(&format!("{name}/{file}"), content, SECRET);
    }
    Ok(())
}

/// Copies the files in `dir/shared/` to each node's folder. Refuses to replace a node's copy of a
/// master key with different content.
pub fn add_shared_files(plan: &Plan, dir: &Path, batch: &mut Batch) -> JobResult<()> {
    let master_keys = [shared::master_key_files(plan)?, plan.master_keys.clone()].concat();
    check_master_keys_exist(plan, dir)?;

    for file in shared::list_files(dir)? {
        let content = batch::read_bytes(&dir.join(&file))?;
        for node in &plan.nodes {
            let copy = format!("{}/{file}", node.name());
            let path = batch.path(&copy);

            if master_keys.contains(&file) && path.exists() && batch::read_bytes(&path)? != content
            {
                return Err(usage(format!(
                    "{file} is a master key, and differs from its copy in {}, which may be the \
                     only one left. Restore the file from that copy, and use a new file name for \
                     a new key",
                    path.display()
                )));
            }
            batch.replace(&copy, &content, SECRET);
        }
    }
    Ok(())
}

/// Fails if the directory's network file differs from a node's copy. The file is installed on a host only
/// once, because it may have been edited there, so a later change would silently not arrive.
pub fn check_network_file(plan: &Plan, dir: &Path) -> JobResult<()> {
    if plan.network != NETWORK_FILE || shared::sets_any(plan, &["network"])? {
        return Ok(());
    }

    let content = batch::read_bytes(&dir.join(NETWORK_FILE))?;
    for node in &plan.nodes {
        let copy = dir.join(node.name()).join(NETWORK_FILE);
        if copy.exists() && batch::read_bytes(&copy)? != content {
            return Err(usage(format!(
                "{NETWORK_FILE} differs from {}, and changes to it do not reach the nodes. Copy the right one \
                 to {folder}/{NETWORK_FILE}, add `network: {folder}/{NETWORK_FILE}` to {}, and run \
                 `consigner init update`",
                copy.display(),
                shared::SETTINGS_FILE,
                folder = shared::FOLDER
            )));
        }
    }
    Ok(())
}

/// Fails if a node's configuration names a master key that is missing from `dir/shared/`.
fn check_master_keys_exist(plan: &Plan, dir: &Path) -> JobResult<()> {
    for node in &plan.nodes {
        let config = shared::node_config(plan, node)?;
        for file in &plan.master_keys {
            let path = dir.join(file);
            if file.starts_with(shared::FOLDER) && config.contains(file) && !path.exists() {
                return Err(usage(format!(
                    "{} is missing, and the nodes need this master key. Copy it back from a node's folder or from your safe",
                    path.display()
                )));
            }
        }
    }
    Ok(())
}

/// Adds the plan and all files derived from it to the batch, except those that the operator has
/// edited. A file counts as edited if neither `old_plan` nor `plan` generates its content.
///
/// Returns how many files were left alone because they were edited.
pub fn regenerate_files(
    old_plan: Option<&Plan>,
    plan: &Plan,
    batch: &mut Batch,
    warn: Warn<'_>,
) -> JobResult<usize> {
    let former = old_plan
        .map(|old_plan| Generated::new(old_plan, batch))
        .transpose()?
        .unwrap_or_default();
    former.check_same_meaning(plan, batch)?;
    if let Some(old_plan) = old_plan {
        migrate::retire_scripts(old_plan, batch.dir())?;
    }

    let mut edited = 0;
    let mut checksums = BTreeMap::new();
    for (file, new_text) in derived_texts(plan, batch)? {
        checksums.insert(file.clone(), checksum(&new_text));
        let text = batch.read(&file);
        let is_generated = text.is_ok_and(|text| former.has(&file, &text) || *text == new_text);

        if is_generated || !batch.path(&file).exists() {
            batch.replace(&file, new_text, PUBLIC);
        } else {
            // Do not count a client's files as edited. Earlier releases wrote no profile for a client, so
            // the operator may have written one, and that must not make the update look incomplete.
            edited += usize::from(!file.starts_with("clients/"));
            warn(describe_edit(batch, &file, &new_text));
        }
    }

    for node in &plan.nodes {
        batch.replace(
            &format!("{}/install.sh", node.name()),
            include_str!("templates/install.sh"),
            texts::EXECUTABLE,
        );
    }

    sidecar::add_installers(plan, batch);
    revoke::copy_crls(plan, batch)?;
    revoke::list_retired(plan, batch)?;

    // Write the plan last, so that after an interruption the old plan is still there to tell which
    // files were edited.
    let plan = Plan {
        checksums,
        ..plan.clone()
    };
    batch.replace(PLAN_FILE, plan.to_json()?, PUBLIC);
    Ok(edited)
}

/// The files that a plan generates, in this version and in earlier releases. A file that matches none of
/// them was edited by the operator.
#[derive(Default)]
pub struct Generated {
    current: BTreeMap<String, String>,
    released: BTreeMap<String, String>,
    /// Pairs of a file and a checksum.
    checksums: Vec<(String, String)>,
}

impl Generated {
    pub fn new(plan: &Plan, batch: &Batch) -> Result<Self> {
        let mut checksums: Vec<_> = plan.checksums.clone().into_iter().collect();
        if checksums.is_empty() {
            checksums = migrate::checksums(plan)?;
        }
        Ok(Self {
            current: derived_texts(plan, batch)?,
            released: migrate::node_configs(plan)?,
            checksums,
        })
    }

    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.current.keys()
    }

    /// Fails if a node's configuration in `dir` is still as 0.2.0 wrote it, and the shared settings of
    /// `plan` remove a setting in a way that 0.2.0 ignored.
    pub fn check_same_meaning(&self, plan: &Plan, dir: &Batch) -> JobResult<()> {
        let is_from_release = |file: String| {
            dir.read(&file).is_ok_and(|text| {
                self.released.get(&file) == Some(&*text) && self.current.get(&file) != Some(&*text)
            })
        };
        if plan
            .nodes
            .iter()
            .map(texts::config_file)
            .any(is_from_release)
        {
            migrate::check_no_ignored_removal(plan)?;
        }
        Ok(())
    }

    pub fn has(&self, file: &str, text: &str) -> bool {
        [&self.current, &self.released]
            .into_iter()
            .any(|texts| texts.get(file).is_some_and(|known| known == text))
            || self.checksums.contains(&(file.to_owned(), checksum(text)))
    }
}

/// The contents of the files that are generated from a plan, keyed by their paths in the directory.
fn derived_texts(plan: &Plan, batch: &Batch) -> Result<BTreeMap<String, String>> {
    let mut derived = BTreeMap::new();
    for node in &plan.nodes {
        // Keep the layout that the file has, because a new layout would bury the real change in the diff.
        let file = texts::config_file(node);
        let is_expanded = batch
            .read(&file)
            .is_ok_and(|text| text.starts_with(&migrate::expanded_head(node)));
        let config = if is_expanded {
            migrate::expanded_config(plan, node, shared::node_overlay(plan, node)?.tree)?
        } else {
            shared::node_config(plan, node)?
        };
        derived.insert(file, config);
    }

    for admin in plan.active_admins() {
        derived.insert(
            texts::profile_file(plan, admin),
            texts::profile(plan, admin),
        );
    }

    for client in plan.active_clients() {
        derived.insert(
            texts::client_profile_file(client),
            texts::client_profile(plan, client),
        );
        derived.extend(sidecar::metrics_file(plan, client, batch)?);
    }

    if plan.has_threshold_keys {
        derived.extend(threshold::holder_lists(plan)?);
    }
    if plan.has_policy {
        derived.insert(texts::POLICY_FILE.to_owned(), texts::policy(plan)?);
    }

    derived.insert(
        texts::HAPROXY_FILE.to_owned(),
        texts::haproxy_config(plan, batch.dir()),
    );
    Ok(derived)
}

/// Says that `file` is left as it is, and which lines of `new_text` it lacks.
fn describe_edit(batch: &Batch, file: &str, new_text: &str) -> Warning {
    let existing = batch.read(file).unwrap_or_default();
    let missing_lines = new_text
        .lines()
        .filter(|line| !existing.lines().any(|existing_line| existing_line == *line));
    Warning::Edited {
        file: batch.path(file),
        missing_lines: missing_lines.map(str::to_owned).collect(),
    }
}
