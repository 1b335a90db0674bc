//! Words the problems and warnings of `consigner restore`, each with its way out.

use crate::apply::words::{NO_KEYSTORES, describe_closed_keystores, describe_remark};
use crate::output::shell_path;
use consigner_base::error::Error;
use consigner_directory::restore_record::RECORD_FILE;
use consigner_restore::{Job, Origin, Problem, Trace, Warning};
use consigner_rules::PublicKey;
use consigner_rules::primitives::ClusterId;
use std::collections::BTreeSet;

/// How many deleted keys a refusal names.
const NAMED_MAX: usize = 20;

const NEEDS_NO_RESTORE: &str = "Unless its disks went back in time, it needs no restore: replace the \
    other hosts instead (docs/runbooks/members.md#replace-a-host)";

pub(super) fn how_to_start_again(job: &Job) -> String {
    let dir = shell_path(&job.goal.dir);
    format!("To start again, run `consigner init restore --dir {dir} --to NEW`")
}

#[expect(clippy::too_many_lines, reason = "one arm for each problem")]
pub(super) fn describe_problem(problem: &Problem, job: &Job) -> String {
    let start_again = how_to_start_again(job);
    let other_hosts = format!("{start_again}, with --host for other hosts");
    match problem {
        Problem::Failed(error) => error.to_string(),
        Problem::Client(remark) => describe_remark(remark, &job.goal),
        Problem::ClientStepFailed(step, error) => format!("{}: {step}: {error}", step.place()),

        Problem::UnknownIgnoredHost { hosts } => format!(
            "--ignore-disk takes one of these hosts: {}",
            hosts.join(" ")
        ),
        Problem::UnknownSwitchedOffHost(host) => format!(
            "--switched-off {host}: name only hosts that the old cluster had, and the new one has not"
        ),
        Problem::OutdatedDirectory { host, file } => format!(
            "this directory is outdated: {host} has a newer {file}. Restore from the newest copy. If \
             that is lost, make its changes again in this one, above all its revocations and master \
             keys, or add --overwrite"
        ),

        Problem::UnknownCluster { cluster, trace } => describe_unknown_cluster(*cluster, trace),
        Problem::RestoredBefore => format!(
            "this cluster has been restored before, and its first node is gone. If it still has a \
             quorum, replace that host with its newest directory. {start_again}"
        ),
        Problem::RestoredByAnotherCopy => format!(
            "another copy of this directory has restored the cluster, so use that one. {start_again}"
        ),

        Problem::NewHostUnreachable { node, host, error } => {
            format!("node {node} cannot be installed on {host}: {error}. {other_hosts}")
        }
        Problem::HostOfTwoNodes(host) => {
            format!("{host} is the machine of another node too. {other_hosts}")
        }
        Problem::HostHasAnotherNewNode(host) => format!(
            "{host} has another node of the new cluster. To replace that, run `consigner apply --only joins`"
        ),
        Problem::NeedsPackage(host) => {
            format!("Consigner is not installed on {host}: add --package FILE")
        }

        Problem::OldNodeNotStopped { host, error } => format!(
            "{host} has had a node of the old cluster, which cannot be stopped: {}. If that host is \
             gone, make sure that its node never runs again, also in a container, revoke its access to KMS or Vault, \
             and add --switched-off {host}",
            reason_or(error.as_ref(), "none is found there")
        ),
        Problem::SwitchedOffHostRuns(host) => format!(
            "{host} is not switched off: a node runs there. Stop it, or leave out --switched-off {host}"
        ),
        Problem::SwitchedOffHostAnswers(host) => format!(
            "{host} is not switched off: it answers, and its disk may record deleted keys. Leave out \
             --switched-off {host}, or add --ignore-disk {host} if that disk must not be used"
        ),
        Problem::OldNodeRuns(host) => format!(
            "A node of the old cluster runs on {host}, and two clusters get the keys slashed. Run \
             `systemctl disable --now consigner` there now"
        ),
        Problem::OldClusterRuns(hosts) => format!(
            "The old cluster runs on {}, and this restore would stop it for good. To rehearse, \
             use --dry-run and `consigner cluster backup verify` \
             (docs/runbooks/restore.md#rehearse). If that cluster must really end, add \
             --replace-running-cluster",
            hosts.join(", ")
        ),
        Problem::UnprotectedFromLostNodes(addresses) => format!(
            "The old nodes at {} could not be stopped, and one of the two clusters lacks doppelganger \
             protection, so both may sign if those nodes come back. Once they are erased, or are sure to \
             stay off, run `consigner cluster resume --at-epoch now --dir {}`, and then repeat this \
             command (docs/concepts/threats.md#what-can-still-sign-twice)",
            addresses.join(", "),
            shell_path(&job.goal.dir)
        ),

        Problem::NoSource => {
            "no host has an old node's data: add --backup FILE --passphrase-file FILE".to_owned()
        }
        Problem::KeysNotGathered(error) => format!(
            "{error}. {NO_KEYSTORES}. Or leave out a faulty host with --ignore-disk, and a key that does \
             not belong here with --deleted"
        ),
        Problem::KeystoresDoNotOpen(error) => describe_closed_keystores(error),
        Problem::DeletedAtOldHolders(keys) => {
            let lines = keys
                .iter()
                .map(|(key, hosts)| format!("\n{key}: {}", hosts.join(", ")));
            format!(
                "The sources list these keys, but the keyholders on these hosts have deleted them, so they may \
                 sign elsewhere. Name them with --deleted. If only one host says so, and you know that it is \
                 wrong, leave it out with --ignore-disk:{}",
                lines.collect::<String>()
            )
        }
        Problem::OnlyAtOldHolders(keys) => format!(
            "The old keyholders have keys that the restore lacks, so erase no old node's files yet: they may have \
             the last shares. Import each key that belongs here, and name the others with --deleted: {}",
            keys.iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        ),
        Problem::UnusableDisk { host, path, error } => format!(
            "{path} on {host} cannot be used: {error}. To leave it out, add --ignore-disk {host}"
        ),
        Problem::BackupOfAnotherCluster { cluster, source } => format!(
            "the backup is not of cluster {cluster}, as {source} is. If that cluster was restored from this \
             very backup, leave out the backup. Otherwise each may lack the other's deletions: name \
             every deleted key with --deleted, and leave out either the backup or, with \
             --ignore-disk, the disks"
        ),
        Problem::SourcesAreFixed => format!(
            "The first node is already restored, and these options cannot change: leave out the new \
             ones. {start_again}"
        ),
        Problem::SilentHostNotCompared { host, error } => {
            not_compared(host, error, "--switched-off")
        }
        Problem::DamagedDiskNotCompared { host, error } => {
            not_compared(host, error, "--ignore-disk")
        }
        Problem::KeysNotListed => format!(
            "No disk was compared, because node {} of the new cluster does not list its keys. Repeat this \
             command once it does",
            job.first().id
        ),

        Problem::FirstNodeLostData => {
            format!("the first node of the new cluster has lost its data. {start_again}")
        }
        Problem::NewClusterSilent(error) => format!(
            "the new cluster does not answer: {error}. See the node's log on {}. If the restored \
             policy shuts you out, restore with --policy. {start_again}",
            job.goal.host_of(job.first().id)
        ),
        Problem::DeletionLearnt(key) => format!(
            "A disk or the backup records the deletion of {key}, so it counts as deleted. If it was imported \
             again since, leave out that source, and add --forget deleted, and --deleted with the other \
             deleted keys"
        ),
        Problem::HasDeletedKeys { keys, is_resumed } => {
            describe_deleted_keys(keys, *is_resumed, &start_again)
        }
        Problem::SignsWithDeletedKey { key, origin } => format!(
            "The new cluster signs with {key}, but {} records its deletion. Run \
             `consigner keys delete` for it now. If you have imported it again since, {}",
            describe_origin(origin),
            match origin {
                Origin::Disk(host) => format!("add --ignore-disk {host}"),
                Origin::Backup => "leave out this backup".to_owned(),
            }
        ),

        Problem::TooLateToGoBack => format!(
            "the new cluster has been resumed, and the old one knows nothing of what it has signed. Finish \
             this restore. {start_again}"
        ),
        Problem::NewNodeNotChecked { host, error } => format!(
            "{host} may have a node of the new cluster, but cannot be checked: {}. Repeat \
             this, or make sure that no such node runs there, and add --switched-off {host}",
            reason_or(error.as_ref(), "its disk cannot be read")
        ),
        Problem::SwitchedOffHostMayHaveNewNode(host) => format!(
            "{host} is not switched off: it answers, and may have a node of the new cluster. Leave \
             out --switched-off {host}, or add --ignore-disk {host} if its disk cannot be read"
        ),
        Problem::TakenOver { host, cluster } => format!(
            "{host} has been taken over by the restore of cluster {cluster}: use its directory"
        ),
    }
}

pub(super) fn describe_warning(warning: &Warning) -> String {
    match warning {
        Warning::OtherVersion { host, version } => format!(
            "{host} has Consigner {version}, which is not this program's version. The new node runs that version \
             until you run `consigner apply --package FILE`"
        ),
        Warning::OnlyDeletionsTaken { source, cluster } => format!(
            "Only deletions are taken from {source}, because cluster {cluster} has run later"
        ),
        Warning::ChosenClusterLacks(key) => format!(
            "That cluster lacks {key}. If it belongs here, import it afterwards, or first use --go-back"
        ),
        Warning::NewClusterLacks { key, origin } => format!(
            "The new cluster lacks {key}, which {} has. If it belongs here and has no other \
             signer, import it",
            describe_origin(origin)
        ),
        Warning::DisksForQuorum => {
            format!("The old cluster still has the disks for a quorum. {NEEDS_NO_RESTORE}")
        }
        Warning::RunningQuorum => format!(
            "The old cluster still has a quorum, as far as its hosts show. {NEEDS_NO_RESTORE}"
        ),
        Warning::SilentHostLeftAsItIs(host) => {
            format!("{host} does not answer, and is left as it is")
        }
        Warning::StaysDisabled(host) => format!(
            "The old node on {host} had been disabled, and is not started. If it is still a member, run \
             `systemctl enable --now consigner` there afterwards"
        ),
    }
}

fn describe_unknown_cluster(cluster: ClusterId, trace: &Trace) -> String {
    let (trace, otherwise) = match trace {
        Trace::Node(host) => (
            format!("{host} runs, or was stopped for,"),
            ". If it has other keys, stop its node".to_owned(),
        ),
        Trace::Disk(host) => (
            format!("{host} has data of"),
            format!(". If it has other keys, add --ignore-disk {host}"),
        ),
        Trace::Sidecar(host) => (format!("the sidecar on {host} belongs to"), String::new()),
        Trace::Backup => ("the backup is of".to_owned(), String::new()),
    };
    format!(
        "{trace} cluster {cluster}, which this directory does not know. Somebody may have \
         restored these keys already: with that restore's directory, go on, use --go-back, or run \
         `consigner init restore`.\nIf that directory is lost, stop all nodes of that cluster, and add \
         --former-cluster {cluster}, with --deleted for the keys that it left out{otherwise}"
    )
}

fn describe_deleted_keys(
    keys: &BTreeSet<PublicKey>,
    is_resumed: bool,
    start_again: &str,
) -> String {
    let mut names: Vec<_> = keys
        .iter()
        .take(NAMED_MAX)
        .map(PublicKey::to_string)
        .collect();
    names.extend((keys.len() > NAMED_MAX).then(|| format!("and {} more", keys.len() - NAMED_MAX)));
    let cure = if is_resumed {
        format!(
            "Run `consigner keys delete` now for each key that may sign elsewhere, and repeat this command. \
             If you have imported one again since, add --forget deleted, --deleted with all other keys that \
             {RECORD_FILE} lists as deleted, and --ignore-disk for each returned host that records its deletion"
        )
    } else {
        format!(
            "Nothing signs yet, so do not resume this cluster. {start_again}; that restore leaves it out"
        )
    };
    format!(
        "The first node is already restored, and has the deleted key {}. {cure}",
        names.join(", ")
    )
}

fn describe_origin(origin: &Origin) -> String {
    match origin {
        Origin::Disk(host) => format!("the disk on {host}"),
        Origin::Backup => "this backup".to_owned(),
    }
}

fn not_compared(host: &str, error: &Error, flag: &str) -> String {
    format!("The disk on {host} was not compared: {error}. If it is lost, add {flag} {host}")
}

fn reason_or(error: Option<&Error>, otherwise: &str) -> String {
    error.map_or_else(|| otherwise.to_owned(), Error::to_string)
}
