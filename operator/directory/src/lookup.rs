//! Small queries that other jobs make of a directory. None takes the directory's lock, so they also work
//! while another command holds it.

use crate::formation::{self, Formation};
use crate::plan::{PLAN_FILE, Plan};
use crate::{lockout, master_key, texts};
use consigner_client::CheckedClient;
use consigner_client::job::JobResult;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Whether `consigner init` wrote this directory.
pub fn is_init_directory(dir: &Path) -> bool {
    dir.join(PLAN_FILE).exists()
}

/// The profile of the directory's first operator that is not retired.
pub fn admin_profile(dir: &Path) -> JobResult<PathBuf> {
    let plan = Plan::read(dir)?;
    Ok(dir.join(texts::profile_file(&plan, plan.first_admin())))
}

/// A new client with the profile of [`admin_profile`]. It remembers nothing of earlier calls.
pub fn admin_client(dir: &Path) -> JobResult<CheckedClient> {
    let plan = Plan::read(dir)?;
    lockout::admin_client(&plan, plan.first_admin(), dir)
}

/// The names that `init update --retire` has removed from the directory.
pub fn retired_names(dir: &Path) -> JobResult<BTreeSet<String>> {
    Ok(Plan::read(dir)?.retired)
}

/// Fails if a rewrap would leave the keys under a master key that the directory is replacing.
pub async fn check_master_key_has_arrived(dir: &Path, client: &CheckedClient) -> JobResult<()> {
    master_key::check_nodes_have_new_key(&Plan::read(dir)?, dir, client).await
}

/// The directory that contains this administrator's certificate, if any does.
pub fn directory_of(certificate: &Path) -> Option<PathBuf> {
    let certificate = std::path::absolute(certificate).ok()?;
    let mut dirs = certificate.ancestors().take(4);
    dirs.find(|dir| Plan::read(dir).is_ok()).map(Path::to_owned)
}

/// Records in `dir` that its cluster has been formed, if `cluster` is that cluster's id.
pub fn note_formed(dir: &Path, cluster: &str) {
    if Plan::read(dir).is_ok_and(|plan| plan.cluster_id == cluster && !plan.is_trial()) {
        // Ignore a failure: Docker Compose mounts the directory read-only, and the record is not needed
        // there, because `apply` forms no nodes that it has not installed.
        let _read_only = formation::advance(dir, Formation::Formed);
    }
}

/// Whether the directory's plan has no initial policy, as after `init --no-policy`.
pub fn has_declined_policy(dir: &Path) -> bool {
    Plan::read(dir).is_ok_and(|plan| !plan.has_policy)
}
