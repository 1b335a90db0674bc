//! Words the notices of the jobs on a cluster.

use crate::console::warn_of_database;
use crate::output;
use consigner_operator_cluster::Notice;
use consigner_restore::Notice as RestoreNotice;

pub(crate) fn notify(notice: Notice) {
    output::stderr_line(&match notice {
        Notice::Waiting(reason) => format!("waiting: {reason}"),
        Notice::SilentMember { id, reason } => {
            format!("warning: node {id} is not participating: {reason}")
        }
        Notice::PolicyNotApplied(file) => format!(
            "warning: the initial policy was not applied, because the cluster already holds keys and \
             the policy could lock out its clients. To apply it anyway, run `consigner policy apply {}`",
            file.display()
        ),
        Notice::RoleWidened { role, rules } => format!(
            "warning: the role {role} gets admin.cluster, because the cluster is held at rules version \
             {rules}. Narrow it after the upgrade (docs/reference/access.md#the-role-backup)"
        ),
        Notice::DeletionsNotPassedOn(reason) => format!(
            "warning: the new holder learns of deleted keys only with `consigner keys repair`: {reason}"
        ),
        Notice::HolderLacksShares => {
            "a holder without shares signs only after `consigner keys repair`".to_owned()
        }
        Notice::HoldersCorrected => "all holders have corrected their floors".to_owned(),
    });
}

pub(crate) fn notify_of_restore(notice: RestoreNotice) {
    output::stderr_line(&match notice {
        RestoreNotice::PassphraseVariant { file, variant } => format!(
            "warning: {} could be decrypted only by using {variant}",
            file.display()
        ),
        RestoreNotice::UnknownDeletedKey(key) => {
            format!("--deleted {key}: no source holds this key, so it will not be restored")
        }
        RestoreNotice::SkippedDatabase(path) => return warn_of_database(&path),
        RestoreNotice::Policy(notice) => return notify(notice),
    });
}
