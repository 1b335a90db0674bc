mod protection;
mod secrets;
mod survey;
mod world;

use super::Plan;
use crate::facts::State;
use crate::findings::{NotFormed, Refusal, Remark};
use crate::options::{Options, Repair, Scope};
use crate::package::{Build, Content};
use consigner_directory::goal::{NODE_SETTINGS, Service};
use consigner_safety::hosts::Formation;
use fastrand::Rng;
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use world::{CERTIFICATE, Directory, Host, World};

const SEEDS: u64 = 150;
const EVENTS: usize = 12;

fn too_few_shares() -> consigner_base::error::Error {
    consigner_base::error::Error::new("too few shares")
}

fn without_shares() -> Options {
    Options {
        repair: Repair::Impossible(too_few_shares()),
        ..Options::default()
    }
}

fn content(version: &str) -> Content {
    Content {
        build: Build {
            version: version.to_owned(),
            files: String::new(),
        },
        architecture: "amd64".to_owned(),
    }
}

fn installed(size: u64, has_shares: bool) -> (World, Directory) {
    let mut world = World::default();
    let mut directory = Directory::new(size);
    world.apply(&mut directory, &Options::default()).unwrap();
    world.holders = has_shares.then(|| world.voters.clone());
    (world, directory)
}

/// Each step but the records, as its action and the number of its host.
fn outline(plan: &Plan) -> String {
    let steps = plan.steps.iter().map(|step| {
        let action = &serde_json::to_value(step).unwrap()["action"];
        let host = step
            .host
            .as_deref()
            .unwrap_or_default()
            .replace("host", " ");
        format!("{}{host}", action.as_str().unwrap())
    });
    steps
        .filter(|line| !line.starts_with("record"))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The refusal itself, whether or not it offers to hand out files.
fn refusal(world: &World, directory: &Directory) -> Refusal {
    let refusal = world.plan(directory, &Options::default()).unwrap_err();
    if let Refusal::ChangeMustWait(reason) = refusal {
        return *reason;
    }
    refusal
}

fn assert_converged(world: &mut World, directory: &Directory) {
    let wanted: BTreeSet<_> = directory.goal.nodes.iter().map(|node| node.id).collect();
    assert_eq!(world.voters, wanted);
    assert!(world.learners.is_empty() && world.signs());
    assert!(
        world
            .holders
            .as_ref()
            .is_none_or(|holders| *holders == wanted)
    );

    for target in directory.goal.targets.values() {
        let found = &world.host(&target.host).found;
        assert!(found.state == State::Running && !found.is_unconfirmed);
        assert!(
            target
                .files
                .iter()
                .all(|(name, file)| found.has_content(name, &file.content))
        );
    }
}

#[test]
fn every_job_finishes_wherever_it_is_killed() {
    type Job = fn(&mut Directory);
    let jobs: [(Job, &str); 6] = [
        (
            |directory| directory.edit(CERTIFICATE),
            "copy 1, copy 2, copy 3, copy 4",
        ),
        (
            |directory| directory.edit(NODE_SETTINGS),
            "restart 2, restart 3, restart 4, restart 1",
        ),
        (
            |directory| directory.add("host5", None),
            "install 5, add, promote, repair",
        ),
        (
            |directory| directory.add("host5", Some(2)),
            "install 5, replace, stop 2, repair, erase 2",
        ),
        (
            |directory| directory.add("host2", Some(2)),
            "set-aside 2, install 2, replace, repair, erase 2",
        ),
        (
            |directory| drop(directory.remove(1)),
            "remove, stop 1, repair, erase 1",
        ),
    ];

    for (job, expected) in jobs {
        for killed_at in 0.. {
            let (mut world, mut directory) = installed(4, true);
            job(&mut directory);
            let plan = world.plan(&directory, &Options::default()).unwrap();
            assert_eq!(outline(&plan), expected);
            if killed_at == plan.steps.len() {
                break;
            }

            kill(&mut world, &mut directory, &plan, killed_at);
            world.apply(&mut directory, &Options::default()).unwrap();
            assert_converged(&mut world, &directory);
        }
    }
}

fn kill(world: &mut World, directory: &mut Directory, plan: &Plan, within_step: usize) {
    for step in plan.steps.iter().take(within_step) {
        world.take(directory, step);
    }
    if let Some(step) = plan.steps.get(within_step) {
        world.begin(directory, step);
    }
}

#[test]
fn with_a_host_down_files_go_out_but_no_needed_node_restarts() {
    for (size, has_shares, restarts) in [(3, false, 0), (5, false, 4), (5, true, 0)] {
        let (mut world, mut directory) = installed(size, has_shares);
        directory.edit(CERTIFICATE);
        directory.edit(NODE_SETTINGS);
        world.host("host1").is_off = true;

        let plan = world.plan(&directory, &Options::default()).unwrap();

        assert_eq!(outline(&plan).matches("copy").count() as u64, size - 1);
        assert_eq!(outline(&plan).matches("restart").count(), restarts);
        let is_host1 = |remark: &Remark| {
            matches!(
                remark,
                Remark::Unreached {
                    service: Service::Node(1),
                    ..
                }
            )
        };
        assert!(plan.misses_files && plan.left.iter().any(is_host1));
    }
}

#[test]
fn a_single_node_restarts_only_by_order() {
    let (world, mut directory) = installed(1, false);
    directory.edit(NODE_SETTINGS);

    for (options, expected) in [
        (Options::default(), ""),
        (
            Options {
                allow_pause: true,
                ..Options::default()
            },
            "restart 1",
        ),
        (
            Options {
                restart: [1].into(),
                ..Options::default()
            },
            "restart 1",
        ),
    ] {
        assert_eq!(
            outline(&world.plan(&directory, &options).unwrap()),
            expected
        );
    }
}

#[test]
fn empty_hosts_get_no_second_cluster() {
    let (mut world, mut directory) = installed(3, false);
    world.hosts.clear();

    assert_matches!(
        refusal(&world, &Directory::new(3).copy()),
        Refusal::NotFormed {
            reason: NotFormed::MayHaveHadCluster,
            ..
        }
    );
    for stage in [Formation::Forming, Formation::Formed] {
        directory.goal.formation = stage;
        assert_matches!(
            refusal(&world, &directory),
            Refusal::NotFormed {
                reason: NotFormed::HasHadCluster,
                ..
            }
        );
        assert!(
            world
                .plan(
                    &directory,
                    &Options {
                        form: true,
                        ..Options::default()
                    }
                )
                .is_err()
        );
    }
}

#[test]
fn each_mistake_gets_its_own_refusal() {
    let (mut world, mut directory) = installed(4, true);
    let outdated = directory.copy();
    directory.edit(CERTIFICATE);
    world.apply(&mut directory, &Options::default()).unwrap();
    assert_matches!(
        refusal(&world, &outdated),
        Refusal::OutdatedDirectory { .. }
    );

    world.learners.insert(9);
    assert_matches!(refusal(&world, &directory), Refusal::UnknownMember(9));
    world.learners.clear();

    directory.add("host2", Some(2));
    assert_eq!(
        world.plan(&directory, &without_shares()).err(),
        Some(Refusal::ChangeMustWait(Box::new(Refusal::KeysNotGathered(
            too_few_shares()
        ))))
    );
    world.host("host1").is_off = true;
    assert_matches!(
        refusal(&world, &directory),
        Refusal::NeededNode { changed: 5, .. }
    );
    world.host("host2").refuses_ssh = true;
    assert_matches!(
        refusal(&world, &directory),
        Refusal::HostUnreachable { node: 5, .. }
    );
}

/// [`World`] fails at any step that takes away the quorum or a key's holders, overwrites data, gives
/// a member an empty disk, or comes from an outdated copy.
#[test]
fn after_any_accidents_a_run_converges_or_says_why_not() {
    let mut endings = BTreeMap::new();
    for seed in 0..SEEDS {
        let ending = std::panic::catch_unwind(|| live(&mut Rng::with_seed(seed)));
        *endings
            .entry(ending.unwrap_or_else(|_| panic!("seed {seed}")))
            .or_insert(0) += 1;
    }
    assert!(
        endings.len() == 3 && endings["converged"] > SEEDS / 3,
        "{endings:?}"
    );
}

fn live(rng: &mut Rng) -> &'static str {
    let has_shares = rng.bool();
    let mut world = World::default();
    let mut directory = Directory::new(rng.u64(3..=5));
    let mut safe = directory.copy();

    for _ in 0..EVENTS {
        let scope = [Scope::Files, Scope::Settings, Scope::Joins].get(rng.usize(..10));
        let options = Options {
            scope: scope.copied().unwrap_or_default(),
            ..Options::default()
        };
        let used = if rng.u8(..6) == 0 {
            &mut safe
        } else {
            &mut directory
        };
        if let Ok(plan) = world.plan(used, &options) {
            kill(&mut world, used, &plan, rng.usize(..=2 * plan.steps.len()));
        }
        if has_shares && world.holders.is_none() && world.signs() {
            world.holders = Some(world.voters.clone());
        }

        let id = rng.choice(&directory.goal.nodes).unwrap().id;
        match rng.u8(..8) {
            0 => safe = directory.copy(),
            1..=3 => suffer(&mut world, directory.goal.host_of(id), rng),
            _ if world.voters.is_empty() => {}
            _ => change(&mut directory, id, rng),
        }
    }

    recover(&mut world);
    match world.apply(&mut directory, &Options::default()) {
        Ok(plan) if plan.left.is_empty() => {
            assert_converged(&mut world, &directory);
            "converged"
        }
        Ok(_) => "in part",
        Err(_) => "refused",
    }
}

fn change(directory: &mut Directory, id: u64, rng: &mut Rng) {
    let is_free = |host: &String| {
        directory
            .goal
            .targets
            .values()
            .all(|target| target.host != *host)
    };
    let free = (rng.u8(1..9)..)
        .map(|number| format!("host{number}"))
        .find(is_free)
        .unwrap();
    let same = directory.goal.host_of(id).to_owned();
    match rng.u8(..6) {
        0 => directory.edit(CERTIFICATE),
        1 => directory.add(&free, None),
        2 => directory.add(&free, Some(id)),
        3 => directory.add(&same, Some(id)),
        4 if directory.goal.nodes.len() > 3 => drop(directory.remove(id)),
        _ => directory.edit(NODE_SETTINGS),
    }
}

fn suffer(world: &mut World, host: &str, rng: &mut Rng) {
    let host = world.host(host);
    match rng.u8(..40) {
        0..8 => host.is_off = true,
        8..14 => host.refuses_ssh = true,
        14..18 => host.found.state = State::Stopped,
        18..22 if host.found.state == State::Running => host.found.state = State::Failing,
        22..25 => *host = Host::default(),
        25 => world.hosts.clear(),
        _ => recover(world),
    }
}

/// Everything comes back that has its disk.
fn recover(world: &mut World) {
    for (name, host) in world.hosts.clone() {
        world.host(&name).is_off = false;
        world.host(&name).refuses_ssh = false;
        if host.found.state != State::Running {
            world.start(&name);
        }
    }
}
