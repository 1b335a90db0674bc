//! `consigner init restore`: the directory of a cluster that takes the place of a lost one.
//!
//! The new cluster has a new ID, but the same hosts, certificates and master key, so clients need
//! no new files. The old directory is only read.

use super::certificates::random_hex;
use super::create::check_empty;
use super::holder::Holder;
use super::plan::Plan;
use super::steps::Steps;
use super::{derive, hand_out, master_key, revoke, shared};
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_base::durable::SECRET;
use consigner_base::error::Result;
use consigner_node::batch::{self, Batch};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "Example:
  consigner init restore --dir cluster --to restored

It contacts no host, overwrites nothing, and prints the commands that restore the first node from
a backup and let the others join. To restore onto other hosts, first use `init node` and
`init update --remove`. See docs/runbooks/restore.md.")]
pub(super) struct RestoreArgs {
    /// Directory that `consigner init` wrote for the lost cluster
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Output directory; it must be new or empty
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

pub(super) fn main(RestoreArgs { dir, to }: &RestoreArgs) -> CommandResult {
    let (old, _lock) = Plan::open(dir)?;
    check_empty(to)?;
    if is_inside(to, dir)? {
        return Err(usage(format!(
            "--to is inside {}, which you will delete after the restore: choose a directory \
             outside it",
            dir.display()
        )));
    }

    let mut plan = old.clone();
    plan.cluster_id = random_hex::<16>()?.to_string();
    for (index, node) in plan.nodes.iter_mut().enumerate() {
        node.joins = index > 0;
    }
    shared::read_settings(&mut plan, dir)?;
    master_key::readd_former_keys(&mut plan, dir)?;

    let source = Batch::new(dir);
    let generated = derive::Generated::new(&old, &source)?;
    generated.check_same_meaning(&plan, &source)?;

    let mut batch = Batch::new(to);
    for file in files_to_copy(&plan, &source)? {
        // Do not keep the old mode: removable media often show every file as world-readable.
        batch.create(&file, batch::read_bytes(&source.path(&file))?, SECRET);
    }
    for node in &plan.nodes {
        derive::add_common_files(&plan, node, &mut batch)?;
    }
    derive::regenerate_files(None, &plan, &mut batch)?;
    derive::add_shared_files(&plan, dir, &mut batch)?;
    batch.write()?;

    warn_of_edits(&generated, &source);
    Steps {
        plan: &plan,
        dir: to,
    }
    .print_restore(dir);
    Ok(Exit::Done)
}

/// Whether a path, which need not exist yet, is inside of a directory.
fn is_inside(path: &Path, dir: &Path) -> Result<bool> {
    let existing = std::path::absolute(path)?
        .ancestors()
        .find_map(|folder| folder.canonicalize().ok());
    let dir = dir.canonicalize()?;
    Ok(existing.is_some_and(|folder| folder.starts_with(dir)))
}

/// The files to copy to the new directory because they cannot be regenerated. Data directories and
/// join tokens belong to the old cluster and are not copied.
fn files_to_copy(plan: &Plan, source: &Batch) -> Result<BTreeSet<String>> {
    let mut files = BTreeSet::from([shared::SETTINGS_FILE.to_owned()]);
    files.extend(plan.common_files().into_iter().map(str::to_owned));
    files.extend(Holder::all(plan).iter().flat_map(Holder::files));
    files.extend(shared::list_files(source.dir())?);

    for folder in ["ca", revoke::REPLACED, revoke::REVOKED, "requests"]
        .into_iter()
        .filter(|folder| source.path(folder).exists())
    {
        files.extend(
            batch::list(&source.path(folder))?
                .into_iter()
                .map(|name| format!("{folder}/{name}")),
        );
    }

    files.retain(|file| file != hand_out::PENDING && source.path(file).is_file());
    Ok(files)
}

fn warn_of_edits(generated: &derive::Generated, source: &Batch) {
    for file in generated.files() {
        if source
            .read(file)
            .is_ok_and(|text| !generated.has(file, &text))
        {
            output::stderr_line(&format!(
                "warning: {} was edited or written by another version, and those changes were \
                 not copied to the new directory. Put settings for nodes into {} there, and run \
                 `consigner init update`",
                source.path(file).display(),
                shared::SETTINGS_FILE
            ));
        }
    }
}
