//! Which secrets are sealed, and which are erased.

use super::content;
use super::world::{Directory, World};
use super::{installed, outline, without_shares};
use crate::facts::{ServiceFacts, Tpm};
use crate::findings::Remark;
use crate::options::Options;
use crate::package::Package;
use crate::plan::erasure::Erasure;
use crate::plan::{Action, Plan};
use consigner_directory::checksum;
use consigner_directory::goal::{File, FileKind, MASTER_KEY, MasterKey, NODE_SETTINGS};

const KEY: &str = "the master key";
const PATH: &str = "/etc/consigner/sealing.key";

/// A cluster whose first host has a TPM and a plain key.
fn with_a_key() -> (World, Directory) {
    let (mut world, mut directory) = installed(3, false);
    let content = || Vec::from(KEY).into();
    directory.goal.master_keys.push(MasterKey {
        name: MASTER_KEY.to_owned(),
        content: content(),
    });
    for target in directory.goal.targets.values_mut() {
        let file = File {
            content: content(),
            kind: FileKind::InstalledOnce,
        };
        target.files.insert(MASTER_KEY.to_owned(), file);
    }

    let found = &mut world.host("host1").found;
    found.tpm = Tpm::Works;
    found.program_unseals = true;
    found.checksums.insert(MASTER_KEY.to_owned(), checksum(KEY));
    store(found, PATH, KEY);
    let settings = found.texts.get_mut(NODE_SETTINGS).unwrap();
    settings.push_str("\n# sealing.key");
    (world, directory)
}

fn store(found: &mut ServiceFacts, path: &str, content: &str) {
    found.stored.insert(path.to_owned(), checksum(content));
}

fn seal(found: &mut ServiceFacts, opens_to: &str) {
    store(found, PATH, "");
    store(found, &format!("{PATH}.tpm"), "sealed");
    found.sealed.insert(PATH.to_owned(), checksum(opens_to));
    found
        .checksums
        .insert(MASTER_KEY.to_owned(), checksum(opens_to));
}

fn steps_on_first(plan: &Plan) -> Vec<String> {
    let steps = plan.steps.iter().filter(|step| step.place() == "host1");
    steps.map(ToString::to_string).collect()
}

#[test]
fn a_key_takes_the_form_that_its_host_can_open() {
    type Change = fn(&mut ServiceFacts);
    const PLAIN: &str = "give node 1 sealing.key";
    let cases: [(Change, &[&str]); 9] = [
        (
            |_| {},
            &["restart node 1 with the new sealing.key (sealed with the TPM)"],
        ),
        (|found| found.tpm = Tpm::Absent, &[]),
        (|found| found.program_unseals = false, &[]),
        (|found| seal(found, KEY), &[]),
        (
            |found| seal(found, ""),
            &["give node 1 sealing.key (sealed with the TPM)"],
        ),
        (
            |found| {
                seal(found, KEY);
                found.tpm = Tpm::Unusable;
            },
            &[],
        ),
        (
            |found| {
                seal(found, "");
                found.tpm = Tpm::Absent;
                found.runs_old_program = true;
            },
            &[],
        ),
        (
            |found| {
                seal(found, KEY);
                found.program_unseals = false;
            },
            &[PLAIN],
        ),
        (
            |found| {
                seal(found, "");
                found.checksums.insert("no-tpm".to_owned(), checksum(""));
            },
            &[PLAIN],
        ),
    ];

    for (number, (change, expected)) in cases.into_iter().enumerate() {
        let (mut world, directory) = with_a_key();
        change(&mut world.host("host1").found);

        let plan = world.plan(&directory, &Options::default()).unwrap();

        assert_eq!(steps_on_first(&plan), expected, "case {number}");
    }
}

#[test]
fn the_plain_key_returns_before_an_older_program_starts() {
    let (mut world, directory) = with_a_key();
    seal(&mut world.host("host1").found, KEY);
    let package = Some(Package {
        file: "old.deb".into(),
        content: Some(content("0.5.0")),
        may_downgrade: true,
    });

    let plan = world
        .plan(
            &directory,
            &Options {
                package,
                ..Options::default()
            },
        )
        .unwrap();

    assert_eq!(
        steps_on_first(&plan),
        [
            "give node 1 sealing.key",
            "install the package: 0.5.0",
            "restart node 1 with the new program"
        ]
    );
}

#[test]
fn only_copies_of_the_directorys_keys_go() {
    let (mut world, directory) = with_a_key();
    let found = &mut world.host("host1").found;
    seal(found, KEY);
    let copies = [
        "/etc/consigner/key.bak",
        "/var/lib/consigner-old/a/config/sealing.key",
    ];
    for path in copies {
        store(found, path, KEY);
    }
    store(found, "/etc/consigner/.former/sealing.key", KEY);
    store(found, "/etc/consigner/shared/master-2.key", "another");

    let plan = world.plan(&directory, &Options::default()).unwrap();

    let actions: Vec<_> = plan.steps.into_iter().map(|step| step.action).collect();
    assert_eq!(actions, [Action::Seal(1, copies.map(str::to_owned).into())]);
    assert!(
        matches!(&plan.notes[..], [Remark::UnsealedKey { path, .. }] if path.contains("master-2.key"))
    );

    seal(&mut world.host("host1").found, "another");
    assert!(world.plan(&directory, &Options::default()).is_err());
}

#[test]
fn a_former_node_keeps_its_shares_until_the_keys_are_repaired() {
    let (mut world, mut directory) = installed(5, true);
    directory.remove(5);
    world.voters.remove(&5);

    let plan = world.plan(&directory, &without_shares()).unwrap();

    assert_eq!(outline(&plan), "stop 5");
    assert!(
        plan.left
            .iter()
            .any(|remark| matches!(remark, Remark::KeepsSecrets { .. }))
    );
}

#[test]
fn a_former_node_keeps_its_shares_while_a_holder_is_silent() {
    let (mut world, mut directory) = installed(7, true);
    directory.remove(7);
    world.voters.remove(&7);
    world.host("host1").is_off = true;

    let plan = world.plan(&directory, &Options::default()).unwrap();

    assert_eq!(outline(&plan), "stop 7");
}

#[test]
fn nothing_is_erased_that_may_exist_only_there() {
    const OLD: &str = "/var/lib/consigner-old";
    let (mut world, mut directory) = with_a_key();
    directory.remove(1);
    directory.goal.data_dir = "/data/".to_owned();
    directory.goal.former_clusters.push("lost".to_owned());
    let goal = &directory.goal;

    let found = &mut world.host("host1").found;
    seal(found, KEY);
    for (folder, cluster, id) in [
        ("left", goal.cluster.as_str(), 9),
        ("lost", "lost", 1),
        ("other", "other", 1),
    ] {
        let settings = format!("node.id: {id}\ncluster.id: {cluster}");
        found.texts.insert(
            format!("{OLD}/{folder}/config/{NODE_SETTINGS}"),
            settings.into(),
        );
    }
    let of_former = [
        "left/data/log/1.wal",
        "left/unfinished.1/config.part/tls/a.key",
    ]
    .map(|path| format!("{OLD}/{path}"));
    let mut erased = Vec::from(
        [
            "/data/keyholder-watermarks",
            "/data/snapshots/1",
            "/etc/consigner/environment",
            "/etc/consigner/sealing.key.tpm",
            "/etc/consigner/tls/node1-api.key",
            "/var/lib/consigner-keyholder/watermarks",
            "/var/lib/consigner-old/lost/keyholder/watermarks",
        ]
        .map(str::to_owned),
    );
    erased.extend(of_former.clone());
    erased.sort();
    let others = [
        "/data/initialized",
        "/etc/consigner/consigner.yaml",
        "/etc/consigner/keys/keystore.json",
        "/etc/consigner/shared/master-2.key",
        "/etc/consigner/shared/master-3.key.tpm",
        "/etc/shadow",
        "/var/lib/consigner-old/lost/data/log/1.wal",
        "/var/lib/consigner-old/other/config/sealing.key",
    ];
    for path in erased.iter().map(String::as_str).chain(others) {
        store(found, path, "something");
    }

    let erasure = Erasure::of(goal, 1, found);

    assert_eq!(erasure.files, erased);
    assert_eq!(
        erasure.kept.into_iter().collect::<Vec<_>>(),
        [
            "/var/lib/consigner-old/lost",
            "/var/lib/consigner-old/other",
            "keys/keystore.json",
            "shared/master-2.key",
            "shared/master-3.key.tpm"
        ]
    );
    // The host has another node than the one that has left.
    assert_eq!(Erasure::of(goal, 9, found).files, of_former);
}
