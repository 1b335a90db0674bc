//! The choice of doppelganger protection, on hosts that run 0.5.0.

use super::content;
use super::installed;
use super::world::{Directory, World};
use crate::findings::{Refusal, Remark};
use crate::options::Options;
use crate::package::Package;
use crate::plan::Action;
use consigner_directory::goal::{NODE_SETTINGS, Protection};

fn on_the_last_release(protection: Protection) -> (World, Directory) {
    let (mut world, mut directory) = installed(3, false);
    for host in world.hosts.values_mut() {
        host.found.predates_protection = true;
    }
    directory.goal.protection = protection;
    (world, directory)
}

fn upgrade() -> Options {
    let package = Some(Package {
        file: "new.deb".into(),
        content: Some(content("0.6.0")),
        may_downgrade: false,
    });
    Options {
        package,
        ..Options::default()
    }
}

#[test]
fn a_public_network_is_upgraded_only_with_beacon_nodes_or_the_opt_out() {
    let (world, mut directory) = on_the_last_release(Protection::Unchosen);
    assert!(world.plan(&directory, &Options::default()).is_ok());

    assert_eq!(
        world.plan(&directory, &upgrade()).err(),
        Some(Refusal::ProtectionUnchosen)
    );

    directory.goal.protection = Protection::Off;
    assert!(world.plan(&directory, &upgrade()).is_ok());
}

#[test]
fn a_node_gets_its_beacon_nodes_only_with_a_program_that_knows_the_setting() {
    let (world, mut directory) = on_the_last_release(Protection::On);
    for target in directory.goal.targets.values_mut() {
        let settings = &mut target.files.get_mut(NODE_SETTINGS).unwrap().content;
        settings.extend(b"\nbeacon.url: [\"http://a\"]");
    }
    let deliveries = |options: &Options| {
        let steps = world.plan(&directory, options).unwrap().steps;
        let delivers = |action: &Action| matches!(action, Action::Restart { delivery, .. } if delivery.has(NODE_SETTINGS));
        steps.iter().filter(|step| delivers(&step.action)).count()
    };

    assert_eq!(deliveries(&Options::default()), 0);
    assert_eq!(deliveries(&upgrade()), 3);
    let notes = world.plan(&directory, &Options::default()).unwrap().notes;
    assert!(notes.contains(&Remark::TooOldForProtection(1)), "{notes:?}");
}
