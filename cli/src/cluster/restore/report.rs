//! The report of a restore: each source's contribution, and the operator's next steps.

use super::super::backup::describe_maxima;
use super::policy::Administrators;
use crate::output::{self, cell};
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
pub(super) struct RestoreReport {
    /// `None` if no source identifies the old cluster.
    pub(super) old_cluster: Option<ClusterId>,
    pub(super) new_cluster: ClusterId,
    pub(super) node: u64,
    pub(super) data_dir: PathBuf,
    pub(super) config: PathBuf,
    pub(super) keys: u64,
    /// How many of them are threshold keys, if any are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shared_keys: Option<NonZeroU64>,
    /// Keys that a source held and that were deleted since.
    pub(super) deleted_keys: Vec<PublicKey>,
    /// Keys that the old cluster held last, but that no source contains.
    pub(super) missing_keys: Vec<PublicKey>,
    pub(super) sealer: &'static str,
    pub(super) maxima: Maxima,
    /// The base source comes first.
    pub(super) sources: Vec<SourceReport>,
    /// `None` if the cluster signs nothing until `cluster resume` is run.
    pub(super) signs_from_epoch: Option<Epoch>,
    /// The time remaining until `signs_from_epoch`.
    pub(super) wait: Option<Wait>,
    /// Validators with records in the future.
    pub(super) ahead: Vec<Ahead>,
    /// The earliest epoch that a resume would accept now; `None` without a trustworthy clock.
    pub(super) earliest_epoch: Option<Epoch>,
    /// `None` if the restored cluster has no policy.
    pub(super) administrators: Option<Administrators>,
    /// Instructions for the operator if the restored files still belong to root.
    pub(super) owner_warning: Option<String>,
    pub(super) digest: Root,
}

impl RestoreReport {
    pub(super) fn print(&self, json: bool) {
        if json {
            return output::json(self);
        }

        let Self {
            new_cluster,
            node,
            data_dir,
            keys,
            sealer,
            maxima,
            ..
        } = self;
        let old_cluster = self.old_cluster_name();

        self.print_sources();
        output::line(&format!(
            "all sources together: {}",
            describe_maxima(maxima)
        ));
        if let Some(shared) = self.shared_keys {
            output::line(&format!(
                "{shared} threshold keys have their histories back, but no shares: they sign only \
                 after all nodes have joined and you have run `consigner keys repair \
                 --old-holders-stopped`. Their holders know nothing of --deleted, --interchange and the \
                 floor, so before that, run `consigner keys delete`, `history import` and `cluster resume`; \
                 `consigner restore` does all this"
            ));
        }
        let keys = keys.saturating_sub(self.shared_keys.map_or(0, NonZeroU64::get));
        output::line(&if self.sources.iter().any(|source| source.base) {
            format!(
                "{keys} keys were re-encrypted with the sealer {sealer}; tokens and join tokens \
                 were not restored"
            )
        } else {
            "no key and no policy was restored: load the keys from their key sources or with \
             `consigner keys import`; the restored histories will apply to those keys"
                .to_owned()
        });

        if let Some(administrators) = &self.administrators {
            output::line(&administrators.describe());
        }

        if !self.deleted_keys.is_empty() {
            let keys: Vec<String> = self.deleted_keys.iter().map(ToString::to_string).collect();
            output::line(&format!(
                "keys not restored, because they were deleted later: {}",
                keys.join(" ")
            ));
        }

        if !self.missing_keys.is_empty() {
            let keys: Vec<String> = self.missing_keys.iter().map(ToString::to_string).collect();
            let keys = keys.join(" ");
            output::line(&format!(
                "keys that the old cluster held but that no source contains; they cannot sign \
                 until you run `consigner keys import`: {keys}"
            ));
        }

        for validator in &self.ahead {
            output::line(&format!("warning: {validator}"));
        }

        output::line(&format!(
            "{}: cluster {new_cluster}, restored from {old_cluster}, with node {node} as its \
             only member",
            data_dir.display()
        ));
        for (number, step) in (1..).zip(self.next_steps()) {
            output::line(&format!("{number}. {step}"));
        }
    }

    fn old_cluster_name(&self) -> String {
        self.old_cluster
            .map_or_else(|| "the old cluster".to_owned(), |old| old.to_string())
    }

    fn print_sources(&self) {
        let row = |source: &SourceReport| {
            vec![
                source.name.clone(),
                describe_kind(source),
                cell(source.position.map(|position| position.index)),
                source.uncommitted.to_string(),
                source.maxima.validators.to_string(),
                cell(source.maxima.slot),
                cell(source.maxima.source),
                cell(source.maxima.target),
                source.raised.to_string(),
            ]
        };

        let head = [
            "SOURCE",
            "KIND",
            "INDEX",
            "UNAGREED",
            "HISTORIES",
            "SLOT",
            "SOURCE-EPOCH",
            "TARGET-EPOCH",
            "RAISED",
        ];
        output::print_table(&head, self.sources.iter().map(row));
    }

    fn next_steps(&self) -> Vec<String> {
        let config = output::shell_path(&self.config);
        let mut steps = vec![format!(
            "make sure that no node of {} ever starts again: revoke its access to KMS or Vault, \
             lock its disks and its key file away. Keep the old disks until the new cluster is \
             signing",
            self.old_cluster_name()
        )];
        steps.extend(self.owner_warning.clone());
        steps.push(format!("consigner run --config {config}"));

        let resume_hint =
            "the cluster does not sign until you run: consigner cluster resume --at-epoch";
        let scheduled_start = self.signs_from_epoch.zip(self.wait.as_ref());
        steps.push(match (scheduled_start, self.earliest_epoch) {
            (Some((epoch, wait)), _) => format!("it signs from epoch {epoch} on, {wait}"),
            (None, Some(earliest)) => format!(
                "{resume_hint} now (instead of `now`, you can give any epoch from {earliest} on)"
            ),
            (None, None) => {
                format!("{resume_hint} now (this requires a correct clock and genesis-time)")
            }
        });

        steps.push(
            "add the other nodes: consigner cluster join-token and consigner cluster add, once \
             per node"
                .to_owned(),
        );
        steps
    }
}

fn describe_kind(source: &SourceReport) -> String {
    let SourceReport {
        kind,
        base,
        diverged,
        ..
    } = source;
    format!(
        "{kind}{}{}",
        if *base { ", base" } else { "" },
        if *diverged { ", other digest" } else { "" }
    )
}
