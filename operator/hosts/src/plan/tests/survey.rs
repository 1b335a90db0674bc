//! What the survey finds out before a plan promises anything.

use super::world::{Directory, World};
use super::{content, installed, outline, refusal};
use crate::facts::{ServiceFacts, State};
use crate::findings::{NoLeader, Refusal, Remark, RestartObstacle, Shortfall};
use crate::options::{Options, Scope};
use crate::package::Package;
use crate::plan::{Action, Plan};
use consigner_base::error::Error;
use consigner_directory::goal::{
    BALANCER_SETTINGS, File, FileKind, NODE_SETTINGS, PROFILE, STARTED_FOR, Service, Target,
};
use consigner_directory::{checksum, revisions};
use std::assert_matches;

fn sidecar() -> Service {
    Service::Sidecar("vc".to_owned())
}

/// Three nodes, and a running sidecar that reaches only `reached`. It is called from no node that leaves.
fn with_sidecar(reached: &[u64], change: fn(&mut Directory)) -> (World, Directory) {
    let (mut world, mut directory) = installed(3, false);
    change(&mut directory);
    let goal = &mut directory.goal;

    let head = format!("# Client vc of cluster {}\n", goal.cluster);
    let profile = |nodes: usize| format!("{head}{nodes} nodes");
    let file = File {
        content: profile(goal.nodes.len()).into_bytes().into(),
        kind: FileKind::Reloaded,
    };
    let target = Target {
        host: "client".to_owned(),
        files: [(PROFILE.to_owned(), file)].into(),
        is_optional: false,
    };
    goal.targets.insert(sidecar(), target);

    let call = |id| {
        (
            id,
            reached
                .contains(&id)
                .then_some(())
                .ok_or(Error::new("timed out")),
        )
    };
    world.host("client").found = ServiceFacts {
        state: State::Running,
        checksums: [(PROFILE.to_owned(), checksum(profile(3)))].into(),
        texts: [
            (PROFILE.to_owned(), profile(3).into()),
            (STARTED_FOR.to_owned(), head.clone().into()),
        ]
        .into(),
        paths: goal
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|id| *id <= 3)
            .map(call)
            .collect(),
        ..ServiceFacts::default()
    };
    (world, directory)
}

fn with_package(version: &str) -> Options {
    let package = Package {
        file: "consigner.deb".into(),
        content: Some(content(version)),
        may_downgrade: false,
    };
    Options {
        package: Some(package),
        ..Options::default()
    }
}

#[test]
fn a_closed_path_is_work_that_is_left() {
    let (world, directory) = with_sidecar(&[1, 2], |_| ());
    let closed = Remark::ClosedPath {
        sidecar: sidecar(),
        node: 3,
        error: Error::new("timed out"),
    };
    assert_eq!(
        world.plan(&directory, &Options::default()).unwrap().left,
        [closed]
    );
}

#[test]
fn a_sidecars_last_node_is_not_restarted() {
    let (world, directory) = with_sidecar(&[2], |_| ());
    let mut options = Options {
        restart: [1, 2, 3].into(),
        ..Options::default()
    };

    let plan = world.plan(&directory, &options).unwrap();
    assert_eq!(outline(&plan), "restart 3, restart 1");
    let obstacle = RestartObstacle::Needed(Shortfall::Paths { node: 2 });
    assert_eq!(plan.left, [Remark::NotRestarted { node: 2, obstacle }]);

    options.allow_pause = true;
    assert_eq!(
        outline(&world.plan(&directory, &options).unwrap()),
        "restart 2, restart 3, restart 1"
    );
}

#[test]
fn a_sidecars_last_node_does_not_leave() {
    let changes: [fn(&mut Directory); 3] = [
        |directory| drop(directory.remove(2)),
        |directory| directory.add("host4", Some(2)),
        |directory| directory.add("host2", Some(2)),
    ];
    for change in changes {
        let (world, directory) = with_sidecar(&[2], change);
        assert_matches!(
            refusal(&world, &directory),
            Refusal::NeededNode {
                shortfall: Shortfall::Paths { node: 2 },
                ..
            }
        );
        let pause = Options {
            allow_pause: true,
            ..Options::default()
        };
        assert!(world.plan(&directory, &pause).is_ok());

        let (world, directory) = with_sidecar(&[2, 3], change);
        assert!(world.plan(&directory, &Options::default()).is_ok());
    }
}

#[test]
fn a_sidecar_keeps_the_profile_that_has_its_last_node() {
    let files = Options {
        scope: Scope::Files,
        ..Options::default()
    };
    let plan = |reached| {
        let (world, directory) = with_sidecar(reached, |directory| drop(directory.remove(2)));
        world.plan(&directory, &files).unwrap()
    };

    assert_eq!(outline(&plan(&[2, 3])), "copyclient");
    assert_eq!(outline(&plan(&[2])), "");
    assert_eq!(plan(&[2]).left, [Remark::KeepsItsNodes(sidecar())]);
}

#[test]
fn a_sidecar_that_cannot_be_tried_gets_a_shorter_profile_only_by_the_nodes_word() {
    let (mut world, directory) = with_sidecar(&[], |directory| drop(directory.remove(2)));
    world.host("client").found.paths.clear();
    let is_copied = |world: &World| {
        outline(&world.plan(&directory, &Options::default()).unwrap()).contains("copyclient")
    };

    assert!(is_copied(&world));
    world.is_unseen = true;
    assert!(!is_copied(&world));
}

#[test]
fn haproxy_gets_a_shorter_list_only_by_the_nodes_word() {
    let (mut world, mut directory) = installed(3, false);
    directory.remove(2);
    let file = File {
        content: b"two nodes".to_vec().into(),
        kind: FileKind::Reloaded,
    };
    let target = Target {
        host: "balancer".to_owned(),
        files: [(BALANCER_SETTINGS.to_owned(), file)].into(),
        is_optional: false,
    };
    directory.goal.targets.insert(Service::Balancer, target);
    let revision = format!("{0} 1 {0}", directory.goal.cluster);
    world.host("balancer").found = ServiceFacts {
        state: State::Running,
        checksums: [(BALANCER_SETTINGS.to_owned(), checksum("three nodes"))].into(),
        texts: [(Service::Balancer.own_file(revisions::FILE), revision.into())].into(),
        ..ServiceFacts::default()
    };
    // The revision only names the cluster, and is none of the directory's.
    let options = Options {
        overwrite: true,
        ..Options::default()
    };
    let is_configured = |plan: &Plan| {
        let mut actions = plan.steps.iter().map(|step| &step.action);
        actions.any(|action| matches!(action, Action::ConfigureBalancer { .. }))
    };

    assert!(is_configured(&world.plan(&directory, &options).unwrap()));

    world.is_unseen = true;
    let plan = world.plan(&directory, &options).unwrap();
    assert!(!is_configured(&plan));
    assert!(
        plan.left
            .contains(&Remark::KeepsItsNodes(Service::Balancer))
    );
}

#[test]
fn a_cluster_that_cannot_be_seen_is_not_taken_for_down() {
    let (mut world, mut directory) = installed(3, false);
    directory.edit(NODE_SETTINGS);
    world.is_unseen = true;

    let left = world.plan(&directory, &Options::default()).unwrap().left;
    let mut expected = [1, 2, 3]
        .map(|node| Remark::NotRestarted {
            node,
            obstacle: RestartObstacle::Unseen,
        })
        .to_vec();
    expected.push(Remark::NoLeader(NoLeader {
        error: None,
        unseen: vec![1, 2, 3],
    }));
    assert_eq!(left, expected);
}

#[test]
fn a_package_is_compared_with_each_machine() {
    let (mut world, directory) = installed(3, false);
    for host in world.hosts.values_mut() {
        host.found.build = Some(content("0.5.0").build);
    }
    let plan = world.plan(&directory, &with_package("0.6.0")).unwrap();
    assert_eq!(
        plan.steps[0].to_string(),
        "install the package: 0.5.0 -> 0.6.0"
    );

    world.host("host2").found.has_newer_package = true;
    assert_matches!(
        world.plan(&directory, &with_package("0.4.0")),
        Err(Refusal::Downgrade {
            service: Service::Node(2),
            ..
        })
    );

    let other = &mut world.host("host2").found;
    other.has_newer_package = false;
    other.architecture = "arm64".to_owned();
    assert_matches!(
        world.plan(&directory, &with_package("0.6.0")),
        Err(Refusal::OtherArchitecture { .. })
    );

    let mut by_hand = content("0.6.0").build;
    by_hand.files = "for arm64".to_owned();
    world.host("host2").found.build = Some(by_hand);
    let plan = world.plan(&directory, &with_package("0.6.0")).unwrap();
    assert_eq!(outline(&plan), "package 3, restart 3, package 1, restart 1");
}

#[test]
fn a_taken_port_stops_the_installation_before_its_first_step() {
    let mut directory = Directory::new(3);
    let files = &mut directory
        .goal
        .targets
        .get_mut(&Service::Node(3))
        .unwrap()
        .files;
    files
        .get_mut(NODE_SETTINGS)
        .unwrap()
        .content
        .extend(b"\napi.listen: 10.0.0.3:9000");

    for (address, is_taken) in [
        ("0.0.0.0:9000", true),
        ("10.0.0.3:9000", true),
        ("127.0.0.1:9000", false),
        ("0.0.0.0:22", false),
    ] {
        let mut world = World::default();
        let address = address.parse().unwrap();
        world.host("host3").found.listening = vec![address];
        let refusal = world.plan(&directory, &Options::default()).err();
        assert_eq!(
            refusal,
            is_taken.then_some(Refusal::PortTaken { node: 3, address })
        );
    }
}
