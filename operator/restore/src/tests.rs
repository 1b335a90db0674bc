//! The plans for a restore onto the host `a` of a cluster that had `a`, `b` and `c`.

use crate::backup::Backup;
use crate::facts::{Disk, Facts, Folder, Host, NodeName, Progress, Sidecar};
use crate::step::{Action, Step};
use crate::{Job, Origin, Problem, Warning, go_back, plan};
use consigner_base::error::Error;
use consigner_directory::formation::Formation;
use consigner_directory::goal::{Goal, Node, Protection, Service, Target};
use consigner_directory::restore_record::{Record, RememberedFlags, Stage};
use consigner_hosts::options::Options;
use consigner_raft::restore::{Source, SourceKind, delete_keys};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use consigner_rules::state::RestoreInput;
use consigner_rules::{Command, CommandBatch, PublicKey, Root, State};
use consigner_storage::backup::{OldMember, Restored, Superseded};

const OLD: ClusterId = ClusterId([1; 16]);
const NEW: ClusterId = ClusterId([2; 16]);
const RIVAL: ClusterId = ClusterId([3; 16]);

fn job() -> Job {
    let node = Node {
        id: 1,
        url: String::new(),
        peer_addr: String::new(),
        source_ip: None,
        joins: false,
        replaces: Vec::new(),
    };
    let target = Target {
        host: "a".to_owned(),
        files: [].into(),
        is_optional: false,
    };
    Job {
        goal: Goal {
            protection: Protection::Off,
            dir: "restored".into(),
            cluster: hex::encode(NEW.0),
            former_clusters: vec![hex::encode(OLD.0)],
            is_restore_unfinished: true,
            formation: Formation::Formed,
            revisions: Default::default(),
            content: String::new(),
            revision_folders: Vec::new(),
            data_dir: String::new(),
            nodes: vec![node],
            dismissed: [].into(),
            stopped: [].into(),
            master_keys: Vec::new(),
            targets: [(Service::Node(1), target)].into(),
        },
        options: Options::default(),
        cluster: NEW,
        is_trial: false,
        has_shares: false,
        former_hosts: Vec::new(),
        record: Record::default(),
        flags_before: RememberedFlags::default(),
        backup: None,
        histories: Vec::new(),
        switched_off: [].into(),
        replaces_running: false,
        allow_future: false,
        resume: Default::default(),
        goes_back: false,
    }
}

/// A host with a stopped node, whose source `change` may alter.
fn host_with(cluster: ClusterId, id: u64, change: impl FnOnce(&mut Source)) -> Host {
    let identity = ClusterIdentity {
        cluster_id: cluster,
        network: String::new(),
        genesis_validators_root: Root([0; 32]),
    };
    let mut state = State::default();
    state.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands: vec![Command::Initialise(identity.clone())],
    });
    let members = (1..)
        .zip(["a:1", "b:1", "c:1"])
        .map(|(node, address)| OldMember {
            cluster,
            node,
            peer_addr: address.to_owned(),
        });
    let mut source = Source {
        name: String::new(),
        kind: SourceKind::Survivor,
        identity,
        position: None,
        uncommitted: 0,
        state,
        restored: Restored {
            old_members: members.collect(),
            ..Restored::default()
        },
        diverged: None,
        node: Some(id),
        superseded: None,
    };
    change(&mut source);

    let owner = NodeName { cluster, id };
    let disk = Disk {
        path: String::new(),
        owner,
        content: Some(Ok(source)),
        files: [].into(),
    };
    Host {
        has_program: true,
        installed: Folder {
            node: Some(owner),
            disk: Some(disk),
            ..Folder::default()
        },
        ..Host::default()
    }
}

fn host(cluster: ClusterId, id: u64) -> Host {
    host_with(cluster, id, |_| {})
}

fn unresumed() -> Host {
    host_with(NEW, 1, |source| {
        let input = RestoreInput {
            identity: source.identity.clone(),
            data_keys: Vec::new(),
            keys: Vec::new(),
            rules_max: u32::MAX,
        };
        source.state = source.state.clone().into_restored(input);
    })
}

fn running(host: Host) -> Host {
    Host {
        is_running: true,
        ..host
    }
}

fn set_aside(mut host: Host, successor: ClusterId) -> Host {
    host.installed.successor = Some(successor);
    host.set_aside = vec![std::mem::take(&mut host.installed)];
    host
}

fn facts(a: Host, b: Option<Host>) -> Facts {
    Facts {
        has_started: a.installed.node.is_some_and(|node| node.cluster == NEW),
        hosts: [
            ("a".to_owned(), Ok(a)),
            ("b".to_owned(), b.ok_or(Error::new("no route"))),
        ]
        .into(),
        ..Facts::default()
    }
}

fn refusal(job: &Job, facts: &Facts) -> Vec<Problem> {
    if job.goes_back {
        return vec![go_back::plan(job, facts).err().unwrap()];
    }
    plan::plan(job, facts).err().unwrap()
}

/// Asserts that one of the problems matches the pattern.
macro_rules! assert_has {
    ($problems:expr, $pattern:pat $(if $guard:expr)?) => {
        let problems = &$problems;
        assert!(problems.iter().any(|problem| matches!(problem, $pattern $(if $guard)?)), "{problems:?}");
    };
}

#[test]
fn the_members_come_from_the_disks_and_silence_stops_none() {
    let mut job = job();
    let silent = facts(host(OLD, 1), None);
    assert_eq!(
        silent
            .missing_members(&job)
            .iter()
            .map(|member| member.node)
            .collect::<Vec<_>>(),
        [2, 3]
    );
    assert_has!(refusal(&job, &silent), Problem::OldNodeNotStopped { host, .. } if host == "b");
    let emptied = facts(host(OLD, 1), Some(Host::default()));
    assert_has!(refusal(&job, &emptied), Problem::OldNodeNotStopped { host, .. } if host == "b");

    job.switched_off.insert("b".to_owned());
    let steps = plan::plan(&job, &silent).unwrap().steps.into_iter();
    assert_eq!(
        steps.map(|step| step.action).collect::<Vec<_>>(),
        [
            Action::SetAside,
            Action::Restore(1),
            Action::Start(1),
            Action::Resume,
            Action::Clients
        ]
    );
    let answering = facts(host(OLD, 1), Some(running(host(OLD, 2))));
    assert_has!(refusal(&job, &answering), Problem::SwitchedOffHostRuns(host) if host == "b");
}

#[test]
fn every_trace_of_another_restore_refuses_even_on_a_host_that_is_said_to_be_off() {
    let fenced = host_with(OLD, 2, |source| {
        source.superseded = Some(Superseded {
            by: RIVAL,
            host: String::new(),
        })
    });
    for b in [
        set_aside(host(OLD, 2), RIVAL),
        host(RIVAL, 2),
        running(host(RIVAL, 2)),
        fenced,
    ] {
        let facts = facts(host(OLD, 1), Some(b));
        let mut job = job();
        job.switched_off.insert("b".to_owned());
        assert_has!(
            refusal(&job, &facts),
            Problem::UnknownCluster { cluster: RIVAL, .. }
        );

        job.switched_off.clear();
        job.record.flags.former_clusters.insert(RIVAL);
        assert_eq!(plan::plan(&job, &facts).err(), None);
    }
}

#[test]
fn a_quorum_is_counted_by_node() {
    let job = job();
    for (second, is_majority) in [(1, false), (2, true)] {
        let facts = facts(running(host(OLD, 1)), Some(running(host(OLD, second))));
        let plan = plan::plan(&job, &facts).unwrap();
        assert_eq!(plan.warnings.contains(&Warning::RunningQuorum), is_majority);
        assert_eq!(plan.missing_permission.is_some(), is_majority);
        assert_eq!(plan.content.unwrap().knows_all_deletions(0), is_majority);
    }
}

fn needs_permission(job: &Job, facts: &Facts) -> bool {
    plan::plan(job, facts).unwrap().missing_permission.is_some()
}

#[test]
fn a_running_quorum_is_stopped_only_by_order_until_the_new_cluster_signs() {
    let mut job = job();
    let mut facts = facts(unresumed(), Some(running(host(OLD, 2))));
    assert!(!needs_permission(&job, &facts));

    facts
        .hosts
        .insert("c".to_owned(), Ok(running(host(OLD, 3))));
    assert!(needs_permission(&job, &facts));
    job.replaces_running = true;
    assert!(!needs_permission(&job, &facts));

    job.replaces_running = false;
    job.record.stage = Stage::Resumed;
    assert!(!needs_permission(&job, &facts));
}

#[test]
fn a_quorum_counts_although_its_disks_are_unread_and_the_sources_lack_its_nodes() {
    let unread = |id| {
        let mut host = running(host(OLD, id));
        host.installed.disk.as_mut().unwrap().content = None;
        host
    };
    for ids in [[2, 3], [4, 5]] {
        let mut facts = facts(host(OLD, 1), Some(unread(ids[0])));
        facts.hosts.insert("c".to_owned(), Ok(unread(ids[1])));
        assert!(needs_permission(&job(), &facts), "{ids:?}");
    }
}

#[test]
fn nodes_that_run_on_empty_disks_are_no_quorum() {
    let mut emptied = running(host(OLD, 2));
    emptied.installed.disk = None;
    let facts = facts(running(host(OLD, 1)), Some(emptied));
    assert!(!needs_permission(&job(), &facts));
}

#[test]
fn a_revocation_is_undone_only_by_order() {
    let mut job = job();
    let facts = facts(
        Host {
            newer_file: Some("tls/api-crl.pem".to_owned()),
            ..host(OLD, 1)
        },
        Some(host(OLD, 2)),
    );
    assert_has!(refusal(&job, &facts), Problem::OutdatedDirectory { .. });
    job.options.overwrite = true;
    assert_eq!(plan::plan(&job, &facts).err(), None);
}

#[test]
fn a_host_that_returns_before_the_floor_adds_its_deletions() {
    let key = PublicKey([9; 48]);
    let facts = facts(
        unresumed(),
        Some(host_with(OLD, 2, |source| {
            delete_keys(&mut source.state, &[key])
        })),
    );
    assert_eq!(plan::plan(&job(), &facts).unwrap().deleted, [key].into());
}

#[test]
fn a_deletion_counts_although_another_cluster_has_run_later() {
    let key = PublicKey([9; 48]);
    let mut job = job();
    job.record.flags.former_clusters.insert(RIVAL);
    let facts = facts(
        host_with(OLD, 1, |source| source.restored.newest_ms = 1),
        Some(host_with(RIVAL, 2, |source| {
            delete_keys(&mut source.state, &[key])
        })),
    );
    assert_eq!(plan::plan(&job, &facts).unwrap().deleted, [key].into());
}

#[test]
fn only_a_restore_that_has_never_signed_goes_back_and_only_where_it_has_been() {
    let mut job = Job {
        goes_back: true,
        ..job()
    };
    assert_has!(
        refusal(&job, &facts(unresumed(), None)),
        Problem::TooLateToGoBack
    );
    job.record.backup = Some(String::new());
    let actions = |b| {
        let steps = go_back::plan(&job, &facts(unresumed(), Some(b)))
            .unwrap()
            .steps;
        steps
            .into_iter()
            .map(|step| step.action)
            .collect::<Vec<_>>()
    };
    assert_eq!(actions(host(OLD, 2)), [Action::Withdraw]);
    assert_eq!(
        actions(set_aside(host(OLD, 2), NEW)),
        [Action::Withdraw, Action::PutBack]
    );

    assert_has!(
        refusal(&job, &facts(host(NEW, 1), Some(host(OLD, 2)))),
        Problem::TooLateToGoBack
    );
    let mut by_script = set_aside(host(OLD, 2), NEW);
    by_script.set_aside[0].successor = None;
    assert_eq!(actions(by_script), [Action::Withdraw, Action::PutBack]);

    let mut disabled = set_aside(host(OLD, 2), NEW);
    disabled.set_aside[0].was_disabled = true;
    let plan = go_back::plan(&job, &facts(unresumed(), Some(disabled))).unwrap();
    assert_eq!(plan.warnings[0], Warning::StaysDisabled("b".to_owned()));

    let mut silent = facts(unresumed(), None);
    assert_eq!(go_back::plan(&job, &silent).err(), None);
    silent
        .hosts
        .insert("a".to_owned(), Err(Error::new("no route")));
    assert_has!(refusal(&job, &silent), Problem::NewNodeNotChecked { host, .. } if host == "a");
    job.switched_off.insert("a".to_owned());
    assert_eq!(go_back::plan(&job, &silent).err(), None);
    silent.answering_but_unread.insert("a".to_owned());
    assert_has!(refusal(&job, &silent), Problem::SwitchedOffHostMayHaveNewNode(host) if host == "a");
    job.switched_off.clear();
    assert_has!(
        refusal(
            &job,
            &facts(set_aside(unresumed(), RIVAL), Some(host(OLD, 2)))
        ),
        Problem::TakenOver { cluster: RIVAL, .. }
    );

    job.switched_off.insert("b".to_owned());
    assert_has!(
        refusal(&job, &facts(unresumed(), Some(host(NEW, 2)))),
        Problem::TooLateToGoBack
    );
    job.record.stage = Stage::Resumed;
    assert_has!(
        refusal(&job, &facts(Host::default(), None)),
        Problem::TooLateToGoBack
    );
}

#[test]
fn a_cluster_is_restored_once_under_its_id() {
    let mut job = job();
    assert_has!(
        refusal(&job, &facts(host(OLD, 1), Some(running(host(NEW, 2))))),
        Problem::RestoredBefore
    );

    let mut facts = facts(host(OLD, 1), Some(host(OLD, 2)));
    facts
        .sidecars
        .insert("client".to_owned(), Sidecar::new(NEW, ""));
    assert_has!(refusal(&job, &facts), Problem::RestoredBefore);

    facts.sidecars.clear();
    job.record.stage = Stage::Resumed;
    assert_has!(refusal(&job, &facts), Problem::RestoredBefore);
}

#[test]
fn a_sidecar_names_the_members_that_no_source_knows() {
    let mut facts = facts(host(OLD, 1), Some(host(OLD, 2)));
    let profile = "# See https://e:1\nendpoint: [\"https://a:0\", \"https://d:9000\", \"https://[::2]:9000\"]\n";
    facts
        .sidecars
        .insert("client".to_owned(), Sidecar::new(OLD, profile));

    let missing = facts.missing_members(&job()).into_iter();
    assert_eq!(
        missing.map(|member| member.peer_addr).collect::<Vec<_>>(),
        ["[::2]:9001", "d:9001", "c:1"]
    );
}

#[test]
fn a_host_that_returns_after_the_floor_keeps_the_restore_open_while_its_deleted_key_signs() {
    let key = PublicKey([9; 48]);
    let returned = host_with(OLD, 2, |source| delete_keys(&mut source.state, &[key]));
    let mut facts = facts(running(host(NEW, 1)), Some(returned));
    facts.progress = Some(Progress {
        is_resumed: true,
        ..Progress::default()
    });

    for (keys, count) in [(vec![key], 1), (Vec::new(), 0)] {
        facts.keys = Some(keys.into_iter().collect());
        let job = job();
        let plan = plan::plan(&job, &facts).unwrap();
        assert_eq!((plan.left.len(), plan.deleted.len()), (count, 0));
        assert_eq!(plan::review(&job, &facts).left, plan.left);
    }
}

#[test]
fn a_refused_run_names_running_old_nodes_and_heeds_the_deletions_on_their_disks() {
    let key = PublicKey([9; 48]);
    let returned = host_with(OLD, 2, |source| delete_keys(&mut source.state, &[key]));
    let mut facts = facts(running(host(NEW, 1)), Some(running(returned)));
    facts
        .hosts
        .insert("c".to_owned(), Err(Error::new("no route")));
    facts.keys = Some([key].into());
    facts.progress = Some(Progress {
        is_resumed: true,
        ..Progress::default()
    });
    let mut job = job();
    assert_has!(refusal(&job, &facts), Problem::OldNodeNotStopped { host, .. } if host == "c");

    let left = plan::despite_refusal(&job, &facts).left;
    assert_eq!(left[0], Problem::OldNodeRuns("b".to_owned()));
    assert_eq!(
        left[1],
        Problem::SignsWithDeletedKey {
            key,
            origin: Origin::Disk("b".to_owned())
        }
    );

    job.has_shares = true;
    assert_eq!(plan::despite_refusal(&job, &facts).deleted, [key].into());

    // That host is off again when the same run looks a second time.
    facts
        .hosts
        .insert("b".to_owned(), Err(Error::new("no route")));
    facts.deleted.insert(key);
    assert_eq!(plan::despite_refusal(&job, &facts).deleted, [key].into());
    job.switched_off = ["b", "c"].map(str::to_owned).into();
    assert_eq!(plan::plan(&job, &facts).unwrap().deleted, [key].into());

    // Going back starts the old nodes on purpose.
    facts
        .hosts
        .insert("b".to_owned(), Ok(running(host(OLD, 2))));
    job.goes_back = true;
    assert_eq!(plan::despite_refusal(&job, &facts).left, []);
}

#[test]
fn the_deletions_of_a_refused_backup_count_and_are_named() {
    let key = PublicKey([9; 48]);
    let newer = host_with(OLD, 2, |source| delete_keys(&mut source.state, &[key]));
    let mut job = job();
    job.backup = Some(Backup {
        file: "newer".into(),
        passphrase_file: "passphrase".into(),
        checksum: "its checksum".to_owned(),
        source: newer.disks().find_map(Disk::source).unwrap().clone(),
    });
    job.switched_off.insert("b".to_owned());
    let mut facts = facts(unresumed(), None);
    job.record.backup = Some("another checksum".to_owned());
    assert_has!(refusal(&job, &facts), Problem::SourcesAreFixed);

    let seen = plan::despite_refusal(&job, &facts);
    assert_eq!(seen.deleted, [key].into());
    assert_eq!(seen.left[0], Problem::DeletionLearnt(key));

    facts.keys = Some([key].into());
    facts.progress = Some(Progress {
        is_resumed: true,
        ..Progress::default()
    });
    let seen = plan::despite_refusal(&job, &facts);
    assert_eq!(
        seen.left[0],
        Problem::SignsWithDeletedKey {
            key,
            origin: Origin::Backup
        }
    );

    job.has_shares = true;
    assert_eq!(plan::despite_refusal(&job, &facts).deleted, [key].into());
}

#[test]
fn with_shares_a_returned_hosts_deletions_count_until_the_repair_is_done() {
    let key = PublicKey([9; 48]);
    let returned = host_with(OLD, 2, |source| delete_keys(&mut source.state, &[key]));
    let mut facts = facts(running(host(NEW, 1)), Some(returned));
    facts.keys = Some([key].into());
    facts.progress = Some(Progress {
        voters: vec![1],
        is_resumed: true,
        ..Progress::default()
    });
    let mut job = job();
    job.has_shares = true;
    job.record.operator_has_resumed = true;
    let outcome = |job: &Job| {
        let plan = plan::plan(job, &facts).unwrap();
        let actions = plan.steps.into_iter().map(|step| step.action);
        let actions: Vec<_> = actions
            .filter(|action| *action != Action::SetAside)
            .collect();
        (actions, plan.deleted, plan.left.len())
    };

    // The disk keeps the key out of the repair, but only the operator's word goes to the holders.
    let actions = vec![Action::Clients, Action::Repair];
    assert_eq!(outcome(&job), (actions.clone(), [key].into(), 0));
    job.record.flags.add_deleted_by_operator(&[key]);
    assert_eq!(outcome(&job).0, [&[Action::Delete], &actions[..]].concat());

    // The key may have been imported again since.
    job.record.stage = Stage::Complete;
    assert_eq!(outcome(&job).0, actions);
    job.record.flags = RememberedFlags::default();
    assert_eq!(outcome(&job), (actions, [].into(), 1));
}

#[test]
fn the_operator_is_asked_again_if_a_later_plan_deals_another_key() {
    let dealing = |bytes: &[u8]| plan::Plan {
        keys_to_deal: Some(bytes.iter().map(|byte| PublicKey([*byte; 48])).collect()),
        ..plan::Plan::default()
    };
    let approval = plan::Approval::of(&dealing(&[1, 2]));

    assert!(approval.covers(&dealing(&[1])));
    assert!(!approval.covers(&dealing(&[1, 3])));
}

#[test]
fn a_cluster_that_was_replaced_before_is_the_last_choice_and_knows_no_later_deletions() {
    let dir = tempfile::tempdir().unwrap();
    let mut job = job();
    job.record = Record::for_successor(dir.path(), RIVAL, Vec::new(), [].into()).unwrap();
    let ancestor = |id| running(host_with(RIVAL, id, |source| source.restored.newest_ms = 1));

    let mixed = facts(host(OLD, 1), Some(ancestor(2)));
    assert_eq!(
        plan::plan(&job, &mixed).unwrap().disks[0].owner.cluster,
        OLD
    );

    let only_ancestors = facts(ancestor(1), Some(ancestor(2)));
    let plan = plan::plan(&job, &only_ancestors).unwrap();
    assert_eq!(plan.warnings, []);
    assert!(!plan.content.unwrap().knows_all_deletions(0));
}

#[test]
fn a_finished_restore_says_which_disks_it_has_not_compared() {
    let mut job = job();
    let silent = facts(running(host(NEW, 1)), None);
    assert_eq!(plan::review(&job, &silent).left.len(), 1);

    job.switched_off.insert("b".to_owned());
    assert_eq!(plan::review(&job, &silent).left.len(), 0);

    let mut unread = host(OLD, 2);
    unread.installed.disk.as_mut().unwrap().content = None;
    let returned = facts(running(host(NEW, 1)), Some(unread));
    assert_eq!(
        plan::review(&job, &returned).left[0],
        Problem::SwitchedOffHostAnswers("b".to_owned())
    );

    job.record.flags.ignored_disks.insert("b".to_owned());
    assert_eq!(plan::review(&job, &returned).left.len(), 0);
}

#[test]
fn a_finished_restore_compares_every_old_disk_wherever_it_lies() {
    let key = PublicKey([9; 48]);
    let returned = || host_with(OLD, 2, |source| delete_keys(&mut source.state, &[key]));
    let mut job = job();
    job.goal.is_restore_unfinished = false;

    // The second is on a host that the directory has given a new node since.
    for mut facts in [
        facts(running(host(NEW, 1)), Some(set_aside(returned(), NEW))),
        facts(returned(), Some(Host::default())),
    ] {
        assert_eq!(plan::review(&job, &facts).left[0], Problem::KeysNotListed);
        facts.keys = Some([key].into());
        assert_has!(plan::review(&job, &facts).left[..1], Problem::SignsWithDeletedKey { key: named, .. } if *named == key);
    }
}

#[test]
fn a_finished_restore_names_an_old_node_that_runs_whatever_it_was_told() {
    let mut job = job();
    job.switched_off.extend(["b", "c"].map(str::to_owned));
    let mut facts = facts(running(host(NEW, 1)), Some(running(host(OLD, 2))));
    facts.keys = Some([].into());
    facts.answering.insert("c".to_owned(), OLD);

    let left = plan::review(&job, &facts).left;
    assert_eq!(left.len(), 3);
    assert_eq!(
        left[..2],
        ["b", "c"].map(|host| Problem::OldNodeRuns(host.to_owned()))
    );
    assert_eq!(left[2], Problem::SwitchedOffHostAnswers("b".to_owned()));
}

#[test]
fn a_finished_restore_names_the_cluster_of_another_restore() {
    let facts = facts(running(host(NEW, 1)), Some(running(host(RIVAL, 2))));
    let left = plan::review(&job(), &facts).left;
    assert_has!(left[..1], Problem::UnknownCluster { cluster: RIVAL, .. });
}

#[test]
fn a_disk_that_cannot_be_read_keeps_a_resumed_restore_open() {
    let mut damaged = host(OLD, 2);
    damaged.installed.disk.as_mut().unwrap().content = Some(Err(Error::new("torn")));
    let mut facts = facts(running(host(NEW, 1)), Some(set_aside(damaged, NEW)));
    facts.progress = Some(Progress {
        is_resumed: true,
        ..Progress::default()
    });
    assert_eq!(
        plan::plan(&job(), &facts).unwrap().left[0],
        Problem::DamagedDiskNotCompared {
            host: "b".to_owned(),
            error: Error::new("torn")
        }
    );
}

#[test]
fn a_successor_counts_once_it_has_signed_although_its_restore_was_interrupted() {
    let dir = tempfile::tempdir().unwrap();
    let mut job = job();
    job.goal.former_clusters.insert(0, hex::encode(RIVAL.0));
    job.record = Record::for_successor(dir.path(), RIVAL, Vec::new(), [].into()).unwrap();
    assert!(job.is_current(OLD) && job.is_current(RIVAL));

    job.record.earlier[0].stage = Stage::Resumed;
    assert!(!job.is_current(OLD) && job.is_current(RIVAL));
}

#[test]
fn the_disk_of_a_host_that_answers_is_left_unread_only_by_order() {
    for first in [host(OLD, 1), unresumed()] {
        let mut job = job();
        job.switched_off.insert("b".to_owned());
        let facts = facts(first, Some(host(OLD, 2)));
        assert_has!(refusal(&job, &facts), Problem::SwitchedOffHostAnswers(host) if host == "b");

        job.record.flags.ignored_disks.insert("b".to_owned());
        let steps = plan::plan(&job, &facts).unwrap().steps;
        assert!(steps.contains(&Step::on("b", Action::SetAside)));
    }
}

#[test]
fn it_is_too_late_to_ignore_a_disk_that_the_first_node_was_restored_from() {
    let facts = facts(unresumed(), Some(set_aside(host(OLD, 2), NEW)));
    for name in ["a", "b"] {
        let mut job = job();
        job.record.used_disks.insert("b".to_owned());
        job.record.flags.ignored_disks.insert(name.to_owned());
        assert_has!(refusal(&job, &facts), Problem::SourcesAreFixed);
    }
}

#[test]
fn a_disk_counts_without_its_configuration() {
    let mut bare = host(OLD, 2);
    bare.installed.node = None;
    let facts = facts(host(OLD, 1), Some(bare));

    let mut job = job();
    let plan = plan::plan(&job, &facts).unwrap();
    assert_eq!(plan.disks.len(), 2);
    assert!(plan.steps.contains(&Step::on("b", Action::SetAside)));

    job.switched_off.insert("b".to_owned());
    assert_has!(refusal(&job, &facts), Problem::SwitchedOffHostAnswers(host) if host == "b");
}

#[test]
fn a_host_whose_sudo_wants_a_password_is_not_switched_off() {
    let mut job = job();
    job.switched_off.insert("b".to_owned());
    let mut facts = facts(host(OLD, 1), None);
    facts.answering_but_unread.insert("b".to_owned());
    assert_has!(refusal(&job, &facts), Problem::SwitchedOffHostAnswers(host) if host == "b");
    let left = plan::review(&job, &facts).left;
    assert_eq!(left[0], Problem::SwitchedOffHostAnswers("b".to_owned()));

    job.record.flags.ignored_disks.insert("b".to_owned());
    assert_eq!(plan::plan(&job, &facts).err(), None);
}

#[test]
fn a_host_whose_disk_was_missing_is_not_among_the_sources() {
    let facts = facts(host(OLD, 1), Some(Host::default()));
    assert_eq!(
        facts.hosts_with_sources().into_iter().collect::<Vec<_>>(),
        ["a"]
    );
}

/// Why a restore waits that cannot reach `b` and `c`, with the new node on `d`.
fn reason_to_wait(
    old_is_protected: bool,
    new: Protection,
    predates_protection: bool,
) -> Option<Problem> {
    let mut job = job();
    job.goal.protection = new;
    "d:1".clone_into(&mut job.goal.nodes[0].peer_addr);
    job.switched_off.insert("b".to_owned());

    let mut survivor = host(OLD, 1);
    survivor.predates_protection = predates_protection;
    let disk = survivor.installed.disk.as_mut().unwrap();
    let source = disk.content.as_mut().unwrap().as_mut().unwrap();
    source.state.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands: vec![
            Command::Initialise(source.identity.clone()),
            Command::RaiseRules { version: 8 },
            Command::SetProtection(old_is_protected),
        ],
    });
    plan::plan(&job, &facts(survivor, None))
        .unwrap()
        .reason_to_wait
}

#[test]
fn the_operator_resumes_beside_lost_nodes_unless_both_clusters_hold_their_keys() {
    assert_eq!(reason_to_wait(true, Protection::On, false), None);
    for (old_is_protected, new, predates_protection) in [
        (false, Protection::On, false),
        (true, Protection::Off, false),
        (true, Protection::Unchosen, false),
        (true, Protection::On, true),
    ] {
        let reason = reason_to_wait(old_is_protected, new, predates_protection).unwrap();
        assert_eq!(
            reason,
            Problem::UnprotectedFromLostNodes(vec!["b:1".to_owned(), "c:1".to_owned()])
        );
    }
}

#[test]
fn a_restore_that_stops_every_old_node_needs_no_protection_to_resume() {
    let mut job = job();
    "d:1".clone_into(&mut job.goal.nodes[0].peer_addr);
    let mut facts = facts(host(OLD, 1), Some(host(OLD, 2)));
    facts.hosts.insert("c".to_owned(), Ok(host(OLD, 3)));
    assert_eq!(plan::plan(&job, &facts).unwrap().reason_to_wait, None);
}

#[test]
fn a_members_resume_gives_no_key_its_shares_beside_a_lost_node() {
    let mut job = job();
    job.has_shares = true;
    job.switched_off.insert("b".to_owned());
    job.record.members.insert(OldMember {
        cluster: OLD,
        node: 2,
        peer_addr: "b:1".to_owned(),
    });
    let mut facts = facts(host(NEW, 1), None);
    facts.progress = Some(Progress {
        is_resumed: true,
        ..Progress::default()
    });

    let plan = plan::plan(&job, &facts).unwrap();
    assert!(plan.reason_to_wait.is_some());
    assert!(plan.steps.contains(&Step::on_cluster(Action::Resume)));

    job.record.operator_has_resumed = true;
    assert_eq!(plan::plan(&job, &facts).unwrap().reason_to_wait, None);
}

#[test]
fn with_shares_a_lost_node_is_not_found_in_another_hosts_folder() {
    let mut job = job();
    let mut liar = host(OLD, 1);
    liar.set_aside.push(host(OLD, 2).installed);
    let mut facts = facts(liar, None);
    let lacks_second = |job: &Job, facts: &Facts| {
        let missing = facts.missing_members(job);
        missing.iter().any(|member| member.node == 2)
    };
    assert!(!lacks_second(&job, &facts));

    job.has_shares = true;
    assert!(lacks_second(&job, &facts));
    facts.aliases.insert("b".to_owned());
    assert!(!lacks_second(&job, &facts));
}
