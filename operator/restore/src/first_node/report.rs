//! The report of a restore: each source's contribution, and when the cluster may sign.

use super::policy::Administrators;
use consigner_raft::Maxima;
use consigner_raft::restore::SourceReport;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Epoch, PublicKey, Root};
use consigner_status::{Ahead, Wait};
use serde::Serialize;
use std::num::NonZeroU64;
use std::path::PathBuf;

/// What was restored.
#[derive(Debug, Serialize)]
pub struct RestoreReport {
    /// `None` if no source identifies the old cluster.
    pub old_cluster: Option<ClusterId>,
    pub new_cluster: ClusterId,
    pub node: u64,
    pub data_dir: PathBuf,
    pub config: PathBuf,
    pub keys: u64,
    /// How many of the restored keys are threshold keys, if any are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_keys: Option<NonZeroU64>,
    /// Keys that a source held and that were deleted since.
    pub deleted_keys: Vec<PublicKey>,
    /// Keys that the old cluster held last, but that no source contains.
    pub missing_keys: Vec<PublicKey>,
    pub sealer: &'static str,
    pub maxima: Maxima,
    /// The base source comes first.
    pub sources: Vec<SourceReport>,
    /// `None` if the cluster signs nothing until `cluster resume` is run.
    pub signs_from_epoch: Option<Epoch>,
    /// The time remaining until `signs_from_epoch`.
    pub wait: Option<Wait>,
    /// Validators with records in the future.
    pub ahead: Vec<Ahead>,
    /// The earliest epoch that a resume would accept now; `None` without a trustworthy clock.
    pub earliest_epoch: Option<Epoch>,
    /// `None` if the restored cluster has no policy.
    pub administrators: Option<Administrators>,
    /// Instructions for the operator if the restored files still belong to root.
    pub owner_warning: Option<String>,
    pub digest: Root,
}
