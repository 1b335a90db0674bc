//! A model of one key in the folders of three nodes, which read and report at any time.

use consigner_safety::key_sources::{Contents, KeySources, Source, SourceKind, findings};
use consigner_safety::primitives::PublicKey;
use stateright::{Checker as _, Model, Property};
use std::collections::{BTreeMap, BTreeSet};

const KEY: PublicKey = PublicKey([1; 48]);
const NODES: [u64; 3] = [1, 2, 3];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Folder {
    HasKey,
    HasDamagedKey,
    Empty,
    Unreadable,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    Report(u64, Folder),
    Import,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct World {
    record: KeySources,
    /// The nodes that have seen the key, and no empty folder since.
    last_seen_on: BTreeSet<u64>,
    /// Whether the operator may have moved the validator to another signer.
    has_left: bool,
}

impl World {
    fn report(&mut self, node: u64, folder: Folder) {
        let key_if = |wanted| {
            (folder == wanted)
                .then_some(KEY)
                .into_iter()
                .collect::<BTreeSet<_>>()
        };
        let contents = Contents {
            offered: key_if(Folder::HasKey),
            unusable: key_if(Folder::HasDamagedKey),
            is_complete: folder != Folder::Unreadable,
        };
        let sources = BTreeMap::from([(SourceKind::Keystores, &contents)]);
        let records = BTreeMap::from([(KEY, self.record.clone())]);
        for (finding, kind) in findings(node, &sources, &records, false).into_keys() {
            self.record.note(Source { node, kind }, finding);
        }

        if folder == Folder::HasKey {
            self.last_seen_on.insert(node);
        }
        if folder == Folder::Empty && self.last_seen_on.remove(&node) {
            self.has_left |= self.last_seen_on.is_empty();
        }
    }
}

struct Cluster;

impl Model for Cluster {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for folder in [
            Folder::HasKey,
            Folder::HasDamagedKey,
            Folder::Empty,
            Folder::Unreadable,
        ] {
            actions.extend(NODES.map(|node| Action::Report(node, folder)));
        }
        actions.extend(world.record.is_withheld().then_some(Action::Import));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Report(node, folder) => world.report(node, folder),
            Action::Import => {
                world.record.imported();
                world.has_left = false;
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a key that has left signs nothing", |_, world: &World| {
                !world.has_left || world.record.is_withheld()
            }),
            Property::always("no other key is silenced", |_, world: &World| {
                world.has_left || !world.record.is_withheld()
            }),
            Property::sometimes(
                "a key that is back awaits its import",
                |_, world: &World| world.record.is_withheld() && !world.last_seen_on.is_empty(),
            ),
        ]
    }
}

#[test]
fn a_key_is_withheld_from_when_it_has_left_every_folder_until_its_import() {
    Cluster.checker().spawn_bfs().join().assert_properties();
}
