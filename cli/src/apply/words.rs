//! Words the refusals and remarks of `consigner apply`, each with its way out.

use crate::output::shell_path;
use crate::progress::format_duration;
use consigner_base::error::Error;
use consigner_directory::formation::{self, Formation};
use consigner_directory::goal::{
    BACKUP_PASSPHRASE, Goal, KEYHOLDER_FOLDER, MASTER_KEY, NO_MEMBER, Service,
};
use consigner_hosts::findings::{
    BackupObstacle, Evidence, NoLeader, NotFormed, Refusal, Remark, RestartObstacle, Shortfall,
};
use consigner_hosts::plan::sealing::describe_broken_tpm;
use consigner_hosts::remote::OLD_FILES;
use consigner_raft::VOTERS_MAX;
use std::time::Duration;

/// How many of the files that were not erased a remark names.
const NAMED_MAX: usize = 10;

pub(crate) const NO_KEYSTORES: &str = "A repair can use your keystores instead, as it must while the hosts \
    have Consigner 0.5.0: add --from DIR --password-file FILE";

pub(crate) fn describe_closed_keystores(error: &Error) -> String {
    format!(
        "the keystores for the repair do not open: {error}. Correct --from or --password-file, or leave both out \
         to use the hosts' shares"
    )
}

const TOO_FEW_HOSTS: &str =
    "too few hosts answer to rule out another administrator's run. Make SSH work for most of them";

const OPEN_PATHS: &str = "Let the machine of that sidecar or balancer through to the other nodes; `consigner cluster \
    status` names it. Or add --allow-pause, which accepts every pause in signing that this run may cause";

const WITHOUT_BACKUPS: &str = "If another machine takes the backups, add --skip localhost";

#[expect(clippy::too_many_lines, reason = "one arm for each refusal")]
pub(super) fn describe_refusal(refusal: &Refusal, goal: &Goal) -> String {
    let dir = shell_path(&goal.dir);
    let other_directory = if goal.is_restore_unfinished {
        format!("To restore this one in its place, run `consigner restore --dir {dir}`")
    } else {
        "Use its directory, such as that of the restore".to_owned()
    };
    let how_to_adopt = |node: u64| {
        format!(
            "If this is the newest copy of the directory and node {node} belongs to the cluster, name \
         it with `consigner init node --dir {dir} HOST --id {node} [--replaces ID]`"
        )
    };
    let other_host = |node: u64| {
        format!("To use another host, run `consigner init node --dir {dir} HOST --replaces {node}`")
    };

    match refusal {
        Refusal::AnotherCluster => format!(
            "Another cluster runs on these hosts: see `consigner cluster status --dir {dir}`. {other_directory}"
        ),
        Refusal::NoMachine(errors) => {
            let lines: Vec<_> = errors
                .iter()
                .map(|(host, error)| format!("\n{host}: {error}"))
                .collect();
            format!("no machine can be used:{}", lines.concat())
        }
        Refusal::OutdatedDirectory { service, evidence } => format!(
            "{dir} is outdated: {service} on {} has {}. Use the newest copy of the \
             directory.\nIf that is lost, make its changes again in this one, above all its \
             revocations, and run `consigner apply --dir {dir} --overwrite` \
             (docs/reference/apply.md#if-the-newest-copy-is-lost)",
            goal.targets[service].host,
            match evidence {
                Evidence::Revision(number) => format!("revision {number} of another copy"),
                Evidence::NewerFile(name) => format!("a newer {name}"),
            }
        ),
        Refusal::ForeignNode { node, cluster } => format!(
            "{} has a node of {}. {other_directory}. If that node is no longer needed, stop it, and move \
             /etc/consigner and its data away",
            goal.host_of(*node),
            cluster.as_ref().map_or_else(
                || "an unknown cluster".to_owned(),
                |id| format!("cluster {id}")
            )
        ),
        Refusal::UnreplacedNode { node, other } => format!(
            "{} has node {other}, which node {node} does not replace. If that node is no \
             member, stop it and move /etc/consigner away. {}",
            goal.host_of(*node),
            how_to_adopt(*other)
        ),
        Refusal::OtherMasterKey(node) => format!(
            "/etc/consigner/{MASTER_KEY} on {} differs from this directory's, and may be \
             the only copy of a master key. Put the right one into both places",
            goal.host_of(*node)
        ),
        Refusal::ForeignClient(service) => format!(
            "{}/{} on {} belongs to another cluster. {other_directory}. To replace it, move that folder away",
            service.folder(),
            service.own_file(""),
            goal.targets[service].host
        ),
        Refusal::HiddenProgram { service, program } => format!(
            "{program} on {} would hide the package's program. Remove it, or replace it \
             yourself and leave out --package",
            goal.targets[service].host
        ),
        Refusal::OtherArchitecture {
            service,
            machine,
            package,
        } => format!(
            "the package is for {package}, but {} is an {machine} machine. Give the package for {machine}. If the \
             machines differ, install it there yourself, and repeat this",
            goal.targets[service].host
        ),
        Refusal::Downgrade { service, from, to } => format!(
            "the package would take {} back: {from} -> {to}. Give a newer package, or add --allow-downgrades",
            goal.targets[service].host
        ),
        Refusal::KeystoresDoNotOpen(error) => describe_closed_keystores(error),
        Refusal::ProtectionUnchosen => format!(
            "On a public network, the new version needs beacon nodes, so that a silent key starts only \
             once no other signer was seen with it. Run `consigner init update --dir {dir} --beacon-url \
             URL,...`, or go without by `consigner init update --dir {dir} --no-doppelganger-protection`. \
             Then repeat this"
        ),

        Refusal::NotFormed { unfit, reason } => describe_not_formed(unfit, *reason, goal),
        Refusal::HostUnreachable { node, error } => format!(
            "node {node} cannot be installed on {}: {error}. {}",
            goal.host_of(*node),
            other_host(*node)
        ),
        Refusal::HostNotFree(node) => {
            format!("{} is not free. {}", goal.host_of(*node), other_host(*node))
        }
        Refusal::PortTaken { node, address } => format!(
            "node {node} needs port {} on {}, but another program listens on {address}; `ss -ltnp` there names it. \
             Stop it, or give the node other ports by naming its host as HOST:PORT",
            address.port(),
            goal.host_of(*node)
        ),
        Refusal::NeedsPackage(node) => format!(
            "Consigner is not installed on {}: add --package FILE",
            goal.host_of(*node)
        ),

        Refusal::ChangeMustWait(reason) => format!(
            "{}\nMeanwhile, `consigner apply --only files` hands out certificates and lists",
            describe_refusal(reason, goal)
        ),
        Refusal::NoLeader(cause) => describe_no_leader(cause, &dir),
        Refusal::UnknownMember(node) => format!(
            "node {node} is a member, but {dir} does not have it, and so may be outdated. {}. If \
             it is meant to leave, run `consigner cluster remove --dir {dir} --id {node}`",
            how_to_adopt(*node)
        ),
        Refusal::NodeHasLeft(node) => format!(
            "node {node} has left the cluster, and its id cannot return. If {dir} is the newest \
             copy, run `consigner init update --dir {dir} --remove {node}`, or `consigner init \
             node --dir {dir} HOST --replaces {node}`"
        ),
        Refusal::TooManyNodes => format!(
            "a cluster has at most {VOTERS_MAX} nodes: take one back with `consigner init \
             update --dir {dir} --cancel ID`"
        ),
        Refusal::RestoreUnfinished => format!(
            "the restore has not finished: run `consigner restore --dir {dir}` again. If you have restored \
             by hand, create the file {dir}/restore-finished"
        ),
        Refusal::TooFewHostsAnswer => TOO_FEW_HOSTS.to_owned(),
        Refusal::NeededNode {
            node,
            shortfall: shortfall @ Shortfall::Paths { .. },
            changed,
        } => format!(
            "a validator client cannot do without node {node}: {shortfall}. {OPEN_PATHS}. `consigner init update \
             --dir {dir} --cancel {changed}` takes this change back"
        ),
        Refusal::NeededNode {
            node,
            shortfall,
            changed,
        } => format!(
            "the cluster cannot do without node {node}: {shortfall}. Bring back the other nodes first, \
             and change one host at a time. `consigner init update --dir {dir} --cancel {changed}` takes \
             this change back{}",
            match shortfall {
                Shortfall::Voters { .. } | Shortfall::Paths { .. } => "",
                Shortfall::Holders { .. } =>
                    ". If too many shares are lost anyway, add --allow-too-few-holders",
            }
        ),
        Refusal::SilentLearner { node, trouble } => format!(
            "node {node} has begun to join, but does not answer: {trouble}. Start it. {}",
            other_host(*node)
        ),
        Refusal::AllowlistNeedsRestart {
            node,
            address,
            obstacle,
        } => format!(
            "node {node} needs a restart to admit {address}, but {}",
            describe_restart_obstacle(*obstacle)
        ),
        Refusal::SilentHolder(node) => format!(
            "the keys need a repair, and that needs every host, but node {node} does not answer. \
             Bring it back, or replace it too with `consigner init node --dir {dir} HOST --replaces {node}`"
        ),
        Refusal::KeysNotGathered(error) => format!("{error}. {NO_KEYSTORES}"),
    }
}

pub(super) fn describe_remarks(remarks: &[Remark], goal: &Goal) -> Vec<String> {
    remarks
        .iter()
        .map(|remark| describe_remark(remark, goal))
        .collect()
}

#[expect(clippy::too_many_lines, reason = "one arm for each remark")]
pub(crate) fn describe_remark(remark: &Remark, goal: &Goal) -> String {
    let dir = shell_path(&goal.dir);
    let host_of = |service: &Service| &goal.targets[service].host;
    let name = |node: u64| format!("node {node} on {}", goal.host_of(node));

    match remark {
        Remark::Unreached { service, error } => {
            let text = format!(
                "{service} on {} is left as it is: {error}",
                host_of(service)
            );
            let starts_backups =
                matches!(service, Service::BackupTimer(_)) && goal.backup_timer().is_some();
            if starts_backups {
                format!("{text}. {WITHOUT_BACKUPS}")
            } else {
                text
            }
        }

        Remark::ClockDiffers { host, ahead_s } => format!(
            "The clock of {host} is {} {} this machine's. Correct the wrong one, because the nodes judge each duty \
             by their clocks",
            format_duration(Duration::from_secs(ahead_s.unsigned_abs())),
            if *ahead_s > 0 { "ahead of" } else { "behind" }
        ),

        Remark::NoLeader(cause) => describe_no_leader(cause, &dir),
        Remark::Unhealthy(verdict) => {
            format!("see `consigner cluster status`, which says: {verdict}")
        }
        Remark::BeaconProblem(problem) => problem.clone(),
        Remark::SharesUnconfirmed(error) => format!(
            "not all holders have confirmed their shares, so a repair may be due: {error}. Mend or replace \
             that host, and repeat this with --from DIR --password-file FILE"
        ),
        Remark::RepairNeedsKeystores(error) => {
            format!("some keys need a repair, but {error}. {NO_KEYSTORES}")
        }

        Remark::NodeMissing { node, may_be_new } => format!(
            "node {node} is not on {}.{} If it has lost its disk, it must not return under \
             that id: run `consigner init node --dir {dir} HOST --replaces {node}`",
            goal.host_of(*node),
            if *may_be_new {
                " If it is new, run `consigner apply`."
            } else {
                ""
            }
        ),
        Remark::NodeStopped(node) => format!(
            "{} is stopped. If it is meant to run, run `systemctl enable --now consigner` \
             there. Otherwise run `consigner init node --dir {dir} HOST --replaces {node}`",
            name(*node)
        ),
        Remark::NodeNotReady { node, trouble } => format!(
            "{} is not ready: {trouble}. See `journalctl -u consigner` there",
            name(*node)
        ),
        Remark::NotRestarted { node, obstacle } => format!(
            "{} is not restarted: {}",
            name(*node),
            describe_restart_obstacle(*obstacle)
        ),
        Remark::AwaitsRestart(node) => format!(
            "{} takes what is new only with --restart, or by `consigner apply`",
            name(*node)
        ),
        Remark::TooOldForProtection(node) => format!(
            "{} gets beacon.url, and doppelganger protection begins, only with a newer \
             program: add --package FILE",
            name(*node)
        ),
        Remark::BrokenTpm(node) => format!("{}: {}", name(*node), describe_broken_tpm()),
        Remark::UnusableTpm(node) => format!(
            "{} has a TPM, but systemd cannot use it, so a copy of its disk opens the keys. \
             See docs/reference/apply.md#the-master-key-and-the-tpm",
            goal.host_of(*node)
        ),
        Remark::UnsealedKey { node, path } => format!(
            "{path} on {} may be a master key, and is not sealed, because {dir} lacks it or \
             the node may read it there. Move it to your safe, or to {dir}/shared if it is in use",
            goal.host_of(*node)
        ),

        Remark::NotStopped { node, host } => format!(
            "Node {node} could not be stopped. If {host} runs, or ever returns, run `systemctl disable --now \
             consigner` there"
        ),
        Remark::KeepsSecrets {
            node,
            host,
            shortfall,
        } => format!(
            "node {node} keeps its secrets on {host}, because {}. Mend that, and repeat this",
            shortfall.map_or_else(
                || "not all holders confirm that they have new shares".to_owned(),
                |shortfall| shortfall.to_string()
            )
        ),
        Remark::NotErased { node, host, error } => format!(
            "Node {node} may still have its secrets on {host}: {error}. Destroy that disk. Or, once \
             the host answers without a password for sudo, delete {}, and repeat this",
            shell_path(&goal.dir.join(format!("node{node}/{NO_MEMBER}")))
        ),
        Remark::OnlyCopies { node, host, files } => {
            let mut names: Vec<_> = files.iter().take(NAMED_MAX).cloned().collect();
            names.extend(
                (files.len() > NAMED_MAX).then(|| format!("and {} more", files.len() - NAMED_MAX)),
            );
            format!(
                "Of node {node} on {host}, these may be the only copies, and were not erased: {}. \
                 Save what you need from {OLD_FILES} and {KEYHOLDER_FOLDER} there, and erase them",
                names.join(", ")
            )
        }
        Remark::Gone(node) => format!(
            "Node {node} must never run again: discard older snapshots of all hosts. \
             Revoke its access to KMS or Vault, and its certificates with `consigner init \
             update --revoke node{node}`"
        ),

        Remark::SidecarNeedsPackage(sidecar) => format!(
            "{sidecar} needs Consigner on {}: add --package FILE",
            host_of(sidecar)
        ),
        Remark::SidecarStopped(sidecar) => format!(
            "{sidecar} does not run: `systemctl start consigner-connect` on {} starts it",
            host_of(sidecar)
        ),
        Remark::ClosedPath {
            sidecar,
            node,
            error,
        } => format!(
            "{sidecar} on {} does not reach {}: {error}. Let it through that host's firewall and api.ip-allowlist",
            host_of(sidecar),
            name(*node)
        ),
        Remark::KeepsItsNodes(client) => format!(
            "{client} on {} keeps its old list of nodes, because it is not known to reach one in the new list. Let it \
             through to them, and run `consigner apply` while the cluster answers this machine",
            host_of(client)
        ),
        Remark::NoHaproxy => format!(
            "{0} has no HAProxy: install it there. For another balancer, add --skip {0}",
            host_of(&Service::Balancer)
        ),
        Remark::HaproxyStopped => format!(
            "HAProxy does not run: `systemctl enable --now haproxy` on {} starts it",
            host_of(&Service::Balancer)
        ),
        Remark::NoBackups { timer, obstacle } => format!(
            "daily backups are not set up: {}. {WITHOUT_BACKUPS}",
            describe_backup_obstacle(*obstacle, timer, &dir)
        ),
        Remark::TimerByHand(timer) => format!(
            "The backup timer was set up by hand, so keep {}/{BACKUP_PASSPHRASE} in your safe too",
            timer.folder()
        ),
    }
}

fn describe_not_formed(unfit: &[(u64, Option<Error>)], reason: NotFormed, goal: &Goal) -> String {
    let mut lines = Vec::new();
    for (node, error) in unfit {
        let host = goal.host_of(*node);
        lines.push(match error {
            Some(error) => format!("{host} cannot be used: {error}"),
            None => format!(
                "{host} has a node's data in {}. If that is no longer needed, move it away",
                goal.data_dir
            ),
        });
    }

    let dir = shell_path(&goal.dir);
    let restore = format!("If it is lost, run `consigner init restore --dir {dir} --to NEW`");
    // For the planner, a directory with a joining node counts as formed, whatever it has recorded.
    let has_formed_none = matches!(
        formation::read(&goal.dir),
        Ok(Formation::New | Formation::Installing)
    );
    lines.push(match reason {
        NotFormed::Restored => {
            format!("a restored cluster is not formed: run `consigner restore --dir {dir}`")
        }
        NotFormed::OnlyNewcomers => format!(
            "no node of {dir} reports a cluster, and those that are to leave are not asked. Keep \
             one of them until the new nodes have joined: `consigner init update --dir {dir} \
             --cancel ID` takes a change back"
        ),
        NotFormed::HasHadCluster if has_formed_none => format!(
            "no host reports a cluster, and {dir} has formed none, so no node can join or be replaced. To correct a \
             host, write a new directory with `consigner init`. Only if you have formed its cluster by other means, \
             and have lost it, run `consigner init restore --dir {dir} --to NEW`"
        ),
        NotFormed::HasHadCluster => format!(
            "no host reports a cluster, but {dir} has had one, and a second would lack its \
             slashing history. {restore}. For other keys, write a new directory with \
             `consigner init`"
        ),
        NotFormed::MayHaveHadCluster => format!(
            "no host reports a cluster, but there may have been one: {dir} is a copy or of an \
             earlier release, or its nodes were installed by other means. {restore}. Only if \
             there has never been one, add --form"
        ),
        NotFormed::UnfitHosts => {
            "a cluster is formed only if every host answers, and has no data".to_owned()
        }
    });
    lines.join("\n")
}

fn describe_no_leader(NoLeader { error, unseen }: &NoLeader, dir: &str) -> String {
    let error = error.as_deref();
    if !unseen.is_empty() {
        let nodes: Vec<_> = unseen.iter().map(|id| format!("node {id}")).collect();
        return format!(
            "the state of the cluster is unknown, because no node answers this machine ({}). By their hosts' word, \
             these run: {}. Let this machine through to the port of their API; if their own settings shut it out, \
             see docs/reference/apply.md#if-no-node-answers-you",
            error.unwrap_or("no error"),
            nodes.join(", ")
        );
    }
    format!(
        "no node reports a leader ({}). Most nodes must run: see `consigner cluster status --dir \
         {dir}`. If their disks are lost, use `consigner init restore`",
        error.unwrap_or("all answer")
    )
}

fn describe_restart_obstacle(obstacle: RestartObstacle) -> String {
    match obstacle {
        RestartObstacle::Stopped => "it is stopped. Start it, and repeat this".to_owned(),
        RestartObstacle::NoMember => {
            "it is no member yet. `consigner apply` lets it join".to_owned()
        }
        RestartObstacle::BrokenTpm => describe_broken_tpm(),
        RestartObstacle::TooFewHostsAnswer => TOO_FEW_HOSTS.to_owned(),
        RestartObstacle::Unseen => {
            "it is unknown whether the others would sign meanwhile".to_owned()
        }
        RestartObstacle::Needed(shortfall @ Shortfall::Paths { .. }) => {
            format!("{shortfall}. {OPEN_PATHS}")
        }
        RestartObstacle::Needed(shortfall) => format!(
            "{shortfall}. Repeat this once a node can be spared, or accept a pause in \
             signing with `consigner apply --allow-pause`"
        ),
    }
}

fn describe_backup_obstacle(obstacle: BackupObstacle, timer: &Service, dir: &str) -> String {
    let folder = timer.folder();
    match obstacle {
        BackupObstacle::NoPackage => "install Consigner's package on this machine too".to_owned(),
        BackupObstacle::OtherPassphrase => format!(
            "{folder}/{BACKUP_PASSPHRASE} differs from {dir}/{BACKUP_PASSPHRASE}, and earlier backups may \
             need it. Copy it into the directory, or move it into your safe"
        ),
        BackupObstacle::ForeignFolder => format!(
            "{folder} belongs to another cluster. If that one needs no more backups, move the \
             folder into your safe"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_directory::goal::{Protection, Target};

    fn goal() -> Goal {
        let target = Target {
            host: "host5".to_owned(),
            files: [].into(),
            is_optional: false,
        };
        Goal {
            protection: Protection::Unchosen,
            dir: "cluster".into(),
            cluster: String::new(),
            former_clusters: Vec::new(),
            is_restore_unfinished: false,
            formation: Formation::Formed,
            revisions: Default::default(),
            content: String::new(),
            revision_folders: Vec::new(),
            data_dir: String::new(),
            nodes: Vec::new(),
            dismissed: [].into(),
            stopped: [].into(),
            master_keys: Vec::new(),
            targets: [(Service::Node(5), target)].into(),
        }
    }

    #[test]
    fn refusals_name_their_way_out() {
        let not_formed = |reason| Refusal::NotFormed {
            unfit: Vec::new(),
            reason,
        };
        let outdated = Refusal::OutdatedDirectory {
            service: Service::Node(5),
            evidence: Evidence::Revision(2),
        };
        let unreachable = Refusal::HostUnreachable {
            node: 5,
            error: Error::new("no route"),
        };
        let needed = Refusal::NeededNode {
            node: 2,
            shortfall: Shortfall::Voters { left: 1, needed: 1 },
            changed: 5,
        };

        for (refusal, way_out) in [
            (not_formed(NotFormed::MayHaveHadCluster), "--form"),
            (not_formed(NotFormed::HasHadCluster), "init restore"),
            (outdated, "--overwrite"),
            (unreachable, "HOST --replaces 5"),
            (needed, "--cancel 5"),
            (Refusal::UnknownMember(9), "HOST --id 9"),
            (Refusal::ProtectionUnchosen, "--beacon-url"),
            (Refusal::ProtectionUnchosen, "--no-doppelganger-protection"),
            (
                Refusal::ChangeMustWait(Box::new(Refusal::TooManyNodes)),
                "--only files",
            ),
        ] {
            let text = describe_refusal(&refusal, &goal());
            assert!(text.contains(way_out), "{text}");
        }
    }
}
