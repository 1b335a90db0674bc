//! Sources from two branches of one log: disks that were rolled back have the higher term.

use super::*;
use consigner_rules::policy::Policy;
use std::collections::BTreeSet;

fn import(number: u8, deletions_seen: u64) -> Command {
    Command::ImportKey {
        sealed: sealed(number),
        history: None,
        deletions_seen,
    }
}

fn delete(number: u8) -> Command {
    Command::DeleteKey {
        public_key: key(number),
        deletions_seen: 0,
    }
}

fn set_policy(host: &str, replaces: u64) -> Command {
    let policy = Policy {
        hosts: Some(vec![host.to_owned()]),
        ..Policy::default()
    };
    Command::SetPolicy {
        policy: Box::new(policy),
        replaces,
    }
}

fn backup(commands: Vec<Command>) -> Source {
    let mut state = born();
    apply(&mut state, commands);
    source("backup", 2, 900, state)
}

fn disk(name: &str, term: u64, commands: Vec<Command>) -> Source {
    Source {
        kind: SourceKind::Survivor,
        ..source(name, term, 5, backup(commands).state)
    }
}

fn check(combined: &Combined, deleted: &[u8], has_policy: bool) -> Result<(), String> {
    let deleted: BTreeSet<_> = deleted.iter().copied().map(key).collect();
    combined
        .check_nothing_is_lost(&deleted, has_policy, "ignore them")
        .map_err(|error| error.to_string())
}

#[test]
fn a_backup_gives_keys_and_policy_that_rolled_back_disks_lack() {
    let newer = backup(vec![import(7, 0), set_policy("new", 1)]);
    let rolled_back = disk("disk", 3, vec![delete(2)]);

    let combined = combine(vec![rolled_back, newer.clone()], Vec::new()).unwrap();

    assert_eq!(check(&combined, &[], false), Ok(()));
    assert!(combined.state.holds(&key(7)));
    assert_eq!(combined.state.policy(), newer.state.policy());
    assert_eq!(combined.removed, [key(2)], "their deletions still count");
}

#[test]
fn a_key_of_an_outranked_disk_is_never_dropped_unasked() {
    let sources = vec![disk("sound", 2, vec![import(7, 0)]), disk("old", 3, vec![])];

    let combined = combine(sources, Vec::new()).unwrap();

    let refusal = check(&combined, &[], true).unwrap_err();
    for part in [
        &format!("sound has the key {}", key(7)),
        "from old",
        "ignore them",
    ] {
        assert!(refusal.contains(part), "{refusal}");
    }
    assert_eq!(check(&combined, &[7], false), Ok(()));
}

#[test]
fn branches_that_each_have_a_key_of_their_own_are_refused() {
    let sources = vec![
        backup(vec![import(7, 0)]),
        disk("disk", 3, vec![import(8, 0)]),
    ];

    let refusal = check(&combine(sources, Vec::new()).unwrap(), &[], false).unwrap_err();

    assert!(refusal.contains(&key(7).to_string()), "{refusal}");
}

#[test]
fn a_key_that_came_back_on_one_branch_is_neither_revived_nor_dropped() {
    let returned = backup(vec![delete(2), import(2, 1)]);

    for others in [
        vec![disk("deleted", 3, vec![delete(2)])],
        vec![
            disk("never deleted", 4, vec![]),
            disk("deleted", 3, vec![delete(2)]),
        ],
    ] {
        let combined = combine([vec![returned.clone()], others].concat(), Vec::new()).unwrap();

        assert!(!combined.state.holds(&key(2)));
        let refusal = check(&combined, &[], false).unwrap_err();
        assert!(refusal.contains(&key(2).to_string()), "{refusal}");
    }
}

#[test]
fn the_operator_chooses_between_the_policies_of_two_branches() {
    let sources = vec![
        backup(vec![set_policy("one", 1)]),
        disk("disk", 3, vec![set_policy("other", 1)]),
    ];

    let combined = combine(sources, Vec::new()).unwrap();

    let refusal = check(&combined, &[], false).unwrap_err();
    assert!(refusal.contains("backup has a policy"), "{refusal}");
    assert_eq!(check(&combined, &[], true), Ok(()));
}

#[test]
fn along_one_log_the_newest_source_loses_nothing() {
    let earlier = vec![import(7, 0), set_policy("one", 1)];
    let later = vec![delete(7), import(8, 0), set_policy("other", 2)];
    let sources = vec![
        backup(earlier.clone()),
        disk("disk", 3, [earlier, later].concat()),
    ];

    let combined = combine(sources, Vec::new()).unwrap();

    assert_eq!(combined.reports[0].name, "disk");
    assert_eq!(check(&combined, &[], false), Ok(()));
}
