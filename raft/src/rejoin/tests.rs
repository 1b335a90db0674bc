use super::acked::{AckedPositions, to_node_position};
use super::guard::{AcceptRestartError, RejoinGuard};
use super::quorum::RejoinQuorum;
use crate::consensus::raft_types::{self, Entry, StoredMembership};
use consigner_status::Member;
use consigner_storage::log::{Wal, WalOptions};
use consigner_storage::{Disk as _, LogPosition, SimDisk};
use openraft::{CommittedLeaderId, EntryPayload, LogId, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

fn at(term: u64, index: u64) -> Option<LogPosition> {
    Some(LogPosition {
        term,
        node: 1,
        index,
    })
}

fn rejoin_quorum(me: u64, configs: &[&[u64]], learners: &[u64]) -> RejoinQuorum {
    RejoinQuorum::from_membership(me, &membership(configs, learners))
}

fn membership(configs: &[&[u64]], learners: &[u64]) -> Membership<u64, Member> {
    let configs: Vec<BTreeSet<u64>> = configs
        .iter()
        .map(|voters| voters.iter().copied().collect())
        .collect();
    let voters = configs.iter().flatten().copied();
    let nodes: BTreeMap<u64, Member> = voters
        .chain(learners.iter().copied())
        .map(|id| (id, Member::default()))
        .collect();
    Membership::new(configs, nodes)
}

fn lets_in(rejoin_quorum: &RejoinQuorum, welcomed: &[u64]) -> bool {
    rejoin_quorum.forms_quorum_with(&welcomed.iter().copied().collect())
}

#[test]
fn one_of_three_and_two_of_five_must_vouch_and_learners_do_not_count() {
    let three = rejoin_quorum(1, &[&[1, 2, 3]], &[4, 5]);
    assert!(!lets_in(&three, &[]) && !lets_in(&three, &[4, 5]) && lets_in(&three, &[3]));

    let five = rejoin_quorum(1, &[&[1, 2, 3, 4, 5]], &[6]);
    assert!(!lets_in(&five, &[2]) && !lets_in(&five, &[2, 6]) && lets_in(&five, &[2, 5]));

    let even = rejoin_quorum(1, &[&[1, 2, 3, 4]], &[]);
    assert!(!lets_in(&even, &[2]) && lets_in(&even, &[2, 3]));
}

#[test]
fn a_learner_needs_a_quorum_of_voters_without_itself() {
    let learner = rejoin_quorum(4, &[&[1, 2, 3]], &[4]);
    assert!(!lets_in(&learner, &[1]) && lets_in(&learner, &[1, 3]));
    assert!(lets_in(&rejoin_quorum(2, &[&[1]], &[2]), &[1]));
    assert!(!lets_in(&rejoin_quorum(2, &[&[1]], &[2]), &[]));
}

#[test]
fn while_the_membership_changes_both_sets_must_vouch() {
    let joint = rejoin_quorum(1, &[&[1, 2, 3], &[1, 4, 5]], &[]);
    assert!(!lets_in(&joint, &[2, 3]) && !lets_in(&joint, &[4]) && lets_in(&joint, &[2, 5]));

    let leaves = rejoin_quorum(1, &[&[1, 2, 3], &[3, 4, 5]], &[]);
    assert!(!lets_in(&leaves, &[3]) && lets_in(&leaves, &[3, 4]));
}

#[test]
fn nobody_is_asked_before_a_first_membership_and_by_a_single_voter() {
    assert!(RejoinQuorum::default().is_empty() && !lets_in(&RejoinQuorum::default(), &[]));
    let alone = rejoin_quorum(1, &[&[1]], &[2]);
    assert!(!alone.is_empty() && lets_in(&alone, &[]));
}

#[test]
fn a_membership_and_positions_that_are_not_applied_yet_count() {
    let disk = Arc::new(SimDisk::new(1));
    disk.create_dir(Path::new("/log")).unwrap();
    let wal = Wal::open(disk, Path::new("/log"), WalOptions::default()).unwrap();
    let (done, written) = std::sync::mpsc::channel();

    let entry = |index, payload| Entry {
        log_id: LogId::new(CommittedLeaderId::new(1, 1), index),
        payload,
    };
    let grown = EntryPayload::Membership(membership(&[&[1, 2, 3]], &[]));
    let positions = BTreeMap::from([(2, to_node_position(at(1, 1).unwrap()))]);
    let commands = vec![consigner_rules::Command::NotePositions(positions.clone())];
    let batch = consigner_rules::CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands,
    };
    let note = EntryPayload::Normal(raft_types::Proposal(Arc::new(batch)));
    let entries = [
        entry(0, EntryPayload::Blank),
        entry(1, grown),
        entry(2, note),
    ];

    let bytes = entries
        .iter()
        .map(|entry| {
            (
                raft_types::position(&entry.log_id),
                raft_types::encode_entry(entry),
            )
        })
        .collect();
    wal.append(
        bytes,
        Box::new(move |result| done.send(result.is_ok()).unwrap()),
    );
    assert!(written.recv().unwrap());

    let applied = StoredMembership::new(Some(entries[0].log_id), membership(&[&[1]], &[]));
    let rejoin_quorum = RejoinQuorum::of(1, &applied, &wal).unwrap();

    assert!(!lets_in(&rejoin_quorum, &[]) && lets_in(&rejoin_quorum, &[2]));
    assert_eq!(rejoin_quorum.recorded_positions(), &positions);

    let acked = AckedPositions::new(rejoin_quorum.recorded_positions().clone());
    assert!(
        acked
            .required_position(2, None, 1)
            .is_rolled_back(at(1, 0), 1)
            && !acked
                .required_position(2, None, 1)
                .is_rolled_back(at(1, 1), 1)
    );
}

#[test]
fn the_operator_overrides_silence_but_no_refusal() {
    let guard = RejoinGuard::new(false);
    assert!(!guard.is_admitted() && guard.waits_for().is_some());

    guard.record_wait("node 3 objects".to_owned(), BTreeSet::from([2]), true);
    assert_eq!(
        guard.accept(),
        Err(AcceptRestartError::Refused("node 3 objects".to_owned()))
    );

    guard.record_wait("nobody answers".to_owned(), BTreeSet::from([2, 3]), false);
    assert_eq!(guard.accept(), Ok((BTreeSet::from([2, 3]), None)));
    assert!(guard.is_admitted() && guard.waits_for().is_none());
    assert_eq!(guard.accept(), Err(AcceptRestartError::NotWaiting));
}

#[test]
fn an_admitted_node_lags_until_it_has_the_required_entries() {
    let guard = RejoinGuard::new(false);
    assert!(!guard.is_admitted());

    guard.admit(at(2, 20));
    assert!(guard.is_admitted());
    assert!(guard.lacks_required_entries(at(2, 19)));
    assert!(!guard.lacks_required_entries(at(2, 20)));
}

#[test]
fn an_expelled_node_is_never_admitted() {
    let guard = RejoinGuard::new(true);

    guard.expel("the disk went back");
    guard.admit(None);

    assert!(!guard.is_admitted() && guard.is_expelled());
    assert_eq!(guard.waits_for().as_deref(), Some("the disk went back"));
    assert_eq!(
        guard.accept(),
        Err(AcceptRestartError::Refused("the disk went back".to_owned()))
    );
}

#[test]
fn a_node_that_was_left_behind_advises_replacing_itself() {
    use super::incarnations::BootRefusal;

    let older = BootRefusal::Older {
        node: 1,
        claimed: 2,
        known: 3,
    };
    let copied = BootRefusal::Copied {
        node: 1,
        counter: 2,
    };
    for refusal in [older, copied] {
        let advice = refusal.of_peer_on_later_branch(3).to_string();
        assert!(
            advice.contains("replace --id 3 ") && !advice.contains("--id 1"),
            "{advice}"
        );
    }
}
