//! The scripts of a directory, which are the same for every cluster.

use super::plan::Plan;
use consigner_base::durable::{Mode, PUBLIC};
use consigner_base::error::Result;
use consigner_node::batch::Batch;
use std::path::Path;

pub(super) const HAND_OUT: &str = "hand-out.sh";
pub(super) const HAND_OUT_TEXT: &str = include_str!("scripts/hand-out.sh");
pub(super) const JOIN: &str = "join.sh";
pub(super) const MODE: Mode = Mode::Exact(0o755);

/// A trial cluster gets none, because its nodes are started by hand.
pub(super) fn add(plan: &Plan, batch: &mut Batch) {
    if plan.is_trial() {
        return;
    }

    batch.replace(JOIN, include_str!("scripts/join.sh"), MODE);
    if plan.restores.is_some() {
        batch.replace("restore.sh", include_str!("scripts/restore.sh"), MODE);
    }
}

/// For a directory that was written by an earlier release.
pub(super) fn add_hand_out_if_missing(plan: &Plan, dir: &Path) -> Result<()> {
    let mut batch = Batch::new(dir);
    if !plan.is_trial() {
        batch.ensure(HAND_OUT, HAND_OUT_TEXT, PUBLIC);
    }
    batch.write()
}
