use super::*;
use crate::consensus::raft_types::{Entry, Proposal, StoredMembership, Vote};
use crate::consensus::state_machine::AppliedMeta;
use crate::peer::overlap;
use crate::rejoin::incarnations::{BootRecency, BootRefusal};
use bytes::Bytes;
use consigner_rules::command::{ClusterIdentity, Floor};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Command, CommandBatch, Root, State};
use consigner_status::Member;
use consigner_storage::log::WalOptions;
use consigner_storage::{DataDir, NodeIdentity, SimDisk};
use http::{HeaderName, HeaderValue, StatusCode};
use openraft::{CommittedLeaderId, EntryPayload, LogId, Membership};
use std::collections::BTreeSet;
use std::path::Path;

const CLUSTER: ClusterId = ClusterId([7; 16]);
/// The usual caller's disk and start: `boot(2, 3, 0xBB)`.
const INCARNATION: &str = "02020202020202020202020202020202";
const BOOT: &str = "3-bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
/// The disk of the node that is called.
const HERE: &str = "01010101010101010101010101010101";

fn guard(members: &[(u64, &str)], entries: &[Entry]) -> PeerGuard {
    let disk = Arc::new(SimDisk::new(1));
    let dir = Path::new("/log");
    consigner_storage::Disk::create_dir(&*disk, dir).unwrap();
    let wal = Arc::new(Wal::open(disk, dir, WalOptions::default()).unwrap());

    let (done, written) = std::sync::mpsc::channel();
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

    let nodes: BTreeMap<u64, Member> = members
        .iter()
        .map(|(id, name)| {
            (
                *id,
                Member {
                    name: (*name).to_owned(),
                    ..Member::default()
                },
            )
        })
        .collect();
    let membership = if nodes.is_empty() {
        StoredMembership::default()
    } else {
        let voters: BTreeSet<u64> = nodes.keys().copied().collect();
        StoredMembership::new(None, Membership::new(vec![voters], nodes))
    };
    let applied_meta = AppliedMeta {
        applied: None,
        membership,
    };

    let me = LocalIdentity {
        node_id: 1,
        cluster_id: CLUSTER,
        boot: boot(1, 1, 0xAA),
        lease: std::time::Duration::ZERO,
    };
    PeerGuard::new(
        me,
        wal,
        Arc::new(SharedState::new(State::default(), applied_meta)),
        Arc::new(boots()),
        Arc::default(),
    )
}

/// Of a fresh directory.
fn boots() -> PeerIncarnations {
    let identity = NodeIdentity {
        node_id: 1,
        cluster_id: CLUSTER.0,
    };
    let dir = DataDir::open(Arc::new(SimDisk::new(2)), Path::new("/data"), identity).unwrap();
    PeerIncarnations::new(dir.peers().unwrap())
}

fn boot(incarnation: u8, counter: u64, nonce: u8) -> Boot {
    Boot {
        incarnation: [incarnation; 16],
        counter,
        nonce: [nonce; 16],
    }
}

fn headers_of(boot: Boot, changes: &[(&'static str, &str)]) -> HeaderMap {
    let (incarnation, tag) = (boot.incarnation_hex(), boot.tag());
    let mut all = vec![
        (wire::HEADER_INCARNATION, incarnation.as_str()),
        (wire::HEADER_BOOT, tag.as_str()),
    ];
    all.extend(changes);
    headers(&all)
}

fn headers(changes: &[(&'static str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let cluster = CLUSTER.to_string();
    let usual = [
        (wire::HEADER_PROTOCOL, wire::PROTOCOL),
        (wire::HEADER_CLUSTER, cluster.as_str()),
        (wire::HEADER_FROM, "2"),
        (wire::HEADER_TO, "1"),
        (wire::HEADER_TO_INCARNATION, HERE),
        (wire::HEADER_INCARNATION, INCARNATION),
        (wire::HEADER_BOOT, BOOT),
        (wire::HEADER_SEQUENCE, "5"),
    ];

    for (name, value) in usual.iter().chain(changes) {
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_str(value).unwrap(),
        );
    }
    headers
}

fn entry(
    term: u64,
    node: u64,
    index: u64,
    payload: EntryPayload<crate::consensus::raft_types::TypeConfig>,
) -> Entry {
    Entry {
        log_id: LogId::new(CommittedLeaderId::new(term, node), index),
        payload,
    }
}

fn proposal(at: u64) -> EntryPayload<crate::consensus::raft_types::TypeConfig> {
    let batch = CommandBatch {
        proposed_at_ms: at,
        checkpoint: None,
        commands: vec![Command::RenewPolicy],
    };
    EntryPayload::Normal(Proposal(Arc::new(batch)))
}

fn append(
    leader: (u64, u64),
    leader_last: Option<LogPosition>,
    entries: Vec<Entry>,
) -> wire::Append {
    let vote = Vote::new_committed(leader.0, leader.1);
    let request = raft_types::AppendRequest {
        vote,
        prev_log_id: None,
        entries,
        leader_commit: None,
    };
    wire::Append {
        leader_last,
        request,
    }
}

#[test]
fn foreign_callers_are_told_why() {
    let guard = guard(&[(1, "node1"), (2, "node2")], &[]);

    let admitted = guard.admit("node2", &headers(&[]), wire::VOTE).unwrap();
    assert_eq!(
        admitted,
        Admitted {
            node: 2,
            boot: boot(2, 3, 0xBB),
            sequence: 5,
            is_member: true
        }
    );

    let table = [
        (
            headers(&[(wire::HEADER_PROTOCOL, "1")]),
            "node2",
            "unsupported peer protocol 1",
        ),
        (
            headers(&[(wire::HEADER_CLUSTER, "0x00")]),
            "node2",
            "the caller to 0x00",
        ),
        (
            headers(&[(wire::HEADER_TO, "3")]),
            "node2",
            "this is node 1, not node 3",
        ),
        (
            headers(&[(wire::HEADER_FROM, "1")]),
            "node1",
            "two nodes have the id 1",
        ),
        (
            headers(&[(wire::HEADER_FROM, "9")]),
            "node9",
            "node 9 is not a member",
        ),
        (
            headers(&[]),
            "node3",
            "the certificate names node3, but node 2 is node2",
        ),
        (
            headers(&[(wire::HEADER_SEQUENCE, "x")]),
            "node2",
            "x-consigner-sequence",
        ),
        (
            headers(&[(wire::HEADER_BOOT, "bb")]),
            "node2",
            "x-consigner-boot",
        ),
        (
            headers(&[(wire::HEADER_INCARNATION, "02")]),
            "node2",
            "x-consigner-boot",
        ),
        (HeaderMap::new(), "node2", "x-consigner-protocol"),
    ];

    for (headers, name, expected) in table {
        let refusal = guard
            .admit(name, &headers, wire::VOTE)
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains(expected),
            "{refusal:?} does not say {expected:?}"
        );
    }
}

#[test]
fn before_a_membership_is_known_only_who_knows_this_disk_may_bring_it() {
    let fresh = guard(&[], &[]);
    assert!(
        !fresh
            .admit("whoever", &headers(&[]), wire::APPEND)
            .unwrap()
            .is_member
    );

    let mut unnamed = headers(&[]);
    unnamed.remove(wire::HEADER_TO_INCARNATION);
    for path in [wire::APPEND, wire::VOTE, wire::SNAPSHOT, wire::ELECT] {
        let refusal = fresh.admit("whoever", &unnamed, path).unwrap_err();
        assert!(
            refusal.is_to_stranger() && !refusal.is_fatal_here(),
            "{path}: {refusal}"
        );
    }

    assert!(
        fresh.admit("whoever", &unnamed, wire::IDENTIFY).is_ok(),
        "a leader asks before it knows"
    );
}

/// Two of a membership; node 2 was admitted with the disk of the usual caller.
fn guard_of_two() -> PeerGuard {
    let guard = guard(&[(1, "node1"), (2, "node2")], &[]);
    guard.admit("node2", &headers(&[]), wire::VOTE).unwrap();
    guard
}

#[test]
fn another_disk_an_older_start_and_a_copy_are_refused_on_every_path_for_good() {
    let guard = guard_of_two();
    let table = [
        (boot(9, 3, 0xBB), "another disk", "wiped or exchanged"),
        (
            boot(9, 4, 0xCC),
            "another disk, whatever it counts",
            "wiped or exchanged",
        ),
        (
            boot(2, 2, 0xAA),
            "an older start",
            "boot 2 of node 2 is older than the admitted boot 3",
        ),
        (
            boot(2, 2, 0xBB),
            "an older start",
            "boot 2 of node 2 is older than the admitted boot 3",
        ),
        (
            boot(2, 3, 0xBC),
            "a second nonce for one counter",
            "two boots of node 2 have the number 3",
        ),
    ];

    for (boot, what, expected) in table {
        for path in [
            wire::APPEND,
            wire::VOTE,
            wire::SNAPSHOT,
            wire::PRE_VOTE,
            wire::PING,
            wire::HELLO,
            wire::SERVING_BOOT,
        ] {
            let refusal = guard
                .admit("node2", &headers_of(boot, &[]), path)
                .unwrap_err();
            assert!(refusal.to_string().contains(expected), "{what}: {refusal}");
            assert!(
                refusal
                    .to_string()
                    .contains("consigner cluster replace --id 2"),
                "{what}: {refusal}"
            );
            assert_eq!(refusal.status(), StatusCode::GONE, "{what} on {path}");
            assert!(!refusal.is_fatal_here());
        }
    }

    assert!(
        guard.admit("node2", &headers(&[]), wire::APPEND).is_ok(),
        "the one that was let in stays"
    );
}

#[test]
fn a_later_start_only_says_hello_until_it_was_let_in() {
    let guard = guard_of_two();
    let later = headers_of(boot(2, 4, 0xCC), &[]);

    for path in [
        wire::APPEND,
        wire::VOTE,
        wire::SNAPSHOT,
        wire::PRE_VOTE,
        wire::ELECT,
        wire::PING,
        wire::PROPOSE,
    ] {
        let refusal = guard.admit("node2", &later, path).unwrap_err();
        assert_eq!(refusal.status(), StatusCode::TOO_EARLY, "{path}: {refusal}");
    }

    for path in [
        wire::HELLO,
        wire::SERVING_BOOT,
        wire::STATUS,
        wire::IDENTIFY,
    ] {
        assert!(guard.admit("node2", &later, path).is_ok(), "{path}");
    }
    assert!(
        guard.admit("node2", &headers(&[]), wire::APPEND).is_ok(),
        "nothing has taken its place yet"
    );

    guard
        .incarnations
        .admit_boot(2, &boot(2, 4, 0xCC), "")
        .unwrap();
    assert!(guard.admit("node2", &later, wire::APPEND).is_ok());

    let thawed = guard
        .admit("node2", &headers(&[]), wire::APPEND)
        .unwrap_err();
    assert_eq!(
        thawed.status(),
        StatusCode::GONE,
        "a process that slept: {thawed}"
    );
}

#[test]
fn the_membership_says_which_disk_counts() {
    let incarnations = boots();
    let (here, there) = (boot(2, 1, 1), boot(3, 1, 1));
    let admitted = here.incarnation_hex();

    assert!(
        matches!(
            incarnations.check_admitted(2, &there, &admitted),
            Err(BootRefusal::Wiped { node: 2, .. })
        ),
        "before any was seen"
    );

    incarnations.check_admitted(2, &here, &admitted).unwrap();
    assert_eq!(
        incarnations.compare_boot(2, &here, &admitted).unwrap(),
        BootRecency::Same
    );
    assert!(matches!(
        incarnations.check_admitted(2, &there, &admitted),
        Err(BootRefusal::Wiped { .. })
    ));

    // A membership without incarnations accepts the first one seen, and then no other.
    assert!(matches!(
        incarnations.check_admitted(2, &there, ""),
        Err(BootRefusal::Wiped { .. })
    ));
}

#[test]
fn of_two_copies_that_start_together_one_is_let_in() {
    let incarnations = boots();
    incarnations.check_admitted(2, &boot(2, 1, 1), "").unwrap();
    let (one, other) = (boot(2, 2, 7), boot(2, 2, 8));

    assert_eq!(
        (
            incarnations.compare_boot(2, &one, "").unwrap(),
            incarnations.compare_boot(2, &other, "").unwrap()
        ),
        (BootRecency::Newer, BootRecency::Newer)
    );

    incarnations.admit_boot(2, &one, "").unwrap();
    assert!(matches!(
        incarnations.admit_boot(2, &other, ""),
        Err(BootRefusal::Copied {
            node: 2,
            counter: 2
        })
    ));
    incarnations.admit_boot(2, &one, "").unwrap();
}

#[test]
fn what_others_know_is_learned_where_it_is_newer() {
    let incarnations = boots();
    incarnations.check_admitted(2, &boot(2, 5, 1), "").unwrap();

    incarnations
        .record_newer_boots([(2, boot(2, 4, 9)), (3, boot(3, 1, 1))])
        .unwrap();
    assert_eq!(
        incarnations.compare_boot(2, &boot(2, 5, 1), "").unwrap(),
        BootRecency::Same,
        "older news"
    );
    assert_eq!(
        incarnations.compare_boot(3, &boot(3, 1, 1), "").unwrap(),
        BootRecency::Same
    );

    incarnations
        .record_newer_boots([(2, boot(2, 5, 9)), (2, boot(8, 9, 9))])
        .unwrap();
    assert_eq!(
        incarnations.compare_boot(2, &boot(2, 5, 1), "").unwrap(),
        BootRecency::Same,
        "a copy and another disk are no news"
    );

    incarnations
        .record_newer_boots([(2, boot(2, 6, 1))])
        .unwrap();
    assert!(matches!(
        incarnations.compare_boot(2, &boot(2, 5, 1), ""),
        Err(BootRefusal::Older {
            claimed: 5,
            known: 6,
            ..
        })
    ));
}

#[test]
fn a_fresh_node_that_is_meant_by_another_disk_takes_no_part_and_lives() {
    let other = headers(&[(wire::HEADER_TO_INCARNATION, INCARNATION)]);

    let refusal = guard(&[], &[])
        .admit("whoever", &other, wire::APPEND)
        .unwrap_err();

    assert!(
        refusal
            .to_string()
            .contains("consigner cluster replace --id 1"),
        "{refusal}"
    );
    assert!(
        refusal.is_to_stranger() && !refusal.is_fatal_here() && !refusal.to_string().contains(HERE),
        "{refusal}"
    );
}

#[test]
fn a_voter_that_knows_only_itself_stops_when_a_leader_calls_that_knows_its_disk() {
    let alone = guard(&[(1, "node1")], &[]);

    for path in [wire::VOTE, wire::PRE_VOTE, wire::HELLO, wire::PING] {
        let refusal = alone.admit("node2", &headers(&[]), path).unwrap_err();
        assert!(
            matches!(refusal, Refusal::NotMember(2)),
            "a removed member may not know it yet: {path}: {refusal}"
        );
    }

    let mut stranger = headers(&[]);
    stranger.remove(wire::HEADER_TO_INCARNATION);
    let guessed = headers(&[(wire::HEADER_TO_INCARNATION, INCARNATION)]);
    for path in [wire::APPEND, wire::SNAPSHOT] {
        let refusal = alone.admit("node2", &headers(&[]), path).unwrap_err();
        assert!(
            refusal.is_fatal_here() && refusal.to_string().contains("before the cluster grew"),
            "{refusal}"
        );
        for headers in [&stranger, &guessed] {
            let refusal = alone.admit("node2", headers, path).unwrap_err();
            assert!(
                refusal.is_to_stranger() && !refusal.is_fatal_here(),
                "{refusal}"
            );
        }
    }

    let three = guard(&[(1, "node1"), (3, "node3")], &[]);
    assert!(
        !three
            .admit("node2", &headers(&[]), wire::APPEND)
            .unwrap_err()
            .is_fatal_here()
    );
}

#[test]
fn whom_a_member_names_may_call_under_its_own_name() {
    let three = guard(&[(1, "node1"), (3, "node3")], &[]);
    assert!(matches!(
        three.admit("node2", &headers(&[]), wire::APPEND),
        Err(Refusal::NotMember(2))
    ));

    let member = Member {
        name: "node2".to_owned(),
        ..Member::default()
    };
    three.learn_members(3, BTreeMap::from([(2, member)]));
    assert!(three.admit("node2", &headers(&[]), wire::APPEND).is_ok());
    assert!(matches!(
        three.admit("node9", &headers(&[]), wire::APPEND),
        Err(Refusal::Certificate { .. })
    ));

    three.learn_members(3, BTreeMap::new());
    assert!(
        three.admit("node2", &headers(&[]), wire::APPEND).is_err(),
        "its last word counts"
    );
}

#[test]
fn a_stranger_that_knows_this_disk_may_say_who_the_members_are_and_nothing_else() {
    let three = guard(&[(1, "node1"), (3, "node3")], &[]);
    assert!(
        !three
            .admit("node2", &headers(&[]), wire::MEMBERS)
            .unwrap()
            .is_member
    );

    let guessed = headers(&[(wire::HEADER_TO_INCARNATION, INCARNATION)]);
    assert!(three.admit("node2", &guessed, wire::MEMBERS).is_err());

    for path in [
        wire::HELLO,
        wire::VOTE,
        wire::PRE_VOTE,
        wire::PROPOSE,
        wire::MEMBERSHIP,
        wire::TUNNEL,
    ] {
        assert!(
            matches!(
                three.admit("node2", &headers(&[]), path),
                Err(Refusal::NotMember(2))
            ),
            "{path}"
        );
    }

    // A disk from before the cluster grew: whoever calls it will stop it.
    let alone = guard(&[(1, "node1")], &[]);
    assert!(matches!(
        alone.admit("node2", &headers(&[]), wire::MEMBERS),
        Err(Refusal::NotMember(2))
    ));
}

#[test]
fn a_leader_that_lost_entries_of_its_own_term_is_not_followed() {
    let held = [
        entry(3, 2, 0, EntryPayload::Blank),
        entry(3, 2, 1, proposal(1)),
    ];
    let guard = guard(&[], &held);
    let from = guard.admit("node2", &headers(&[]), wire::APPEND).unwrap();
    let at = |index| {
        Some(LogPosition {
            term: 3,
            node: 2,
            index,
        })
    };

    for (leader_last, followed) in [(at(1), true), (at(2), true), (at(0), false), (None, false)] {
        let checked = guard
            .check_append(from, &append((3, 2), leader_last, Vec::new()))
            .unwrap();
        assert_eq!(
            checked.is_ok(),
            followed,
            "leader's log ends at {leader_last:?}"
        );
    }

    // A leader of another term may legitimately have a shorter log; openraft compares.
    assert!(
        guard
            .check_append(from, &append((4, 2), None, Vec::new()))
            .unwrap()
            .is_ok()
    );
}

#[test]
fn an_entry_that_would_be_skipped_must_have_the_same_content() {
    let guard = guard(
        &[],
        &[
            entry(3, 2, 0, EntryPayload::Blank),
            entry(3, 2, 1, proposal(1)),
        ],
    );
    let from = guard.admit("node2", &headers(&[]), wire::APPEND).unwrap();
    let last = Some(LogPosition {
        term: 3,
        node: 2,
        index: 1,
    });

    let same = append((3, 2), last, vec![entry(3, 2, 1, proposal(1))]);
    assert!(guard.check_append(from, &same).unwrap().is_ok());

    let other = append((3, 2), last, vec![entry(3, 2, 1, proposal(2))]);
    let refusal = guard.check_append(from, &other).unwrap().unwrap_err();
    assert!(
        matches!(refusal, Refusal::Rewritten { position, .. } if position.index == 1),
        "{refusal}"
    );
    assert_eq!(
        (refusal.status(), refusal.is_fatal_here()),
        (StatusCode::GONE, false),
        "the leader is the one to stop"
    );

    // Another log id at the same index is a normal conflict: openraft truncates.
    let conflict = append((4, 2), last, vec![entry(4, 2, 1, proposal(2))]);
    assert!(guard.check_append(from, &conflict).unwrap().is_ok());
}

#[test]
fn a_former_leader_that_wrote_an_entry_anew_stops_and_its_successor_does_not() {
    let [former, successor] = [2, 1].map(|content| {
        guard(
            &[],
            &[
                entry(3, 1, 0, EntryPayload::Blank),
                entry(3, 1, 1, proposal(content)),
            ],
        )
    });
    let from = former.admit("node2", &headers(&[]), wire::APPEND).unwrap();
    let mut first = append((4, 2), successor.wal.last(), Vec::new());
    first.request.prev_log_id = successor.wal.last().as_ref().map(raft_types::log_id);

    assert!(
        former.check_append(from, &first).unwrap().is_ok(),
        "the log ids are the same"
    );

    overlap::prepend_entries(&mut first.request, (1, 1), |indexes| {
        overlap::read(&successor.wal, indexes)
    });
    let refusal = former.check_append(from, &first).unwrap().unwrap_err();
    assert!(
        refusal.is_fatal_here() && refusal.status() != StatusCode::GONE,
        "{refusal}"
    );
}

#[test]
fn an_overtaken_append_is_not_judged_by_where_the_log_ended_then() {
    let guard = guard(
        &[],
        &[
            entry(3, 2, 0, EntryPayload::Blank),
            entry(3, 2, 1, proposal(1)),
        ],
    );
    let at = |index| {
        Some(LogPosition {
            term: 3,
            node: 2,
            index,
        })
    };

    let newer = guard
        .admit(
            "node2",
            &headers(&[(wire::HEADER_SEQUENCE, "9")]),
            wire::APPEND,
        )
        .unwrap();
    assert!(
        guard
            .check_append(newer, &append((3, 2), at(1), Vec::new()))
            .unwrap()
            .is_ok()
    );

    let older = guard
        .admit(
            "node2",
            &headers(&[(wire::HEADER_SEQUENCE, "8")]),
            wire::APPEND,
        )
        .unwrap();
    assert!(
        guard
            .check_append(older, &append((3, 2), at(0), Vec::new()))
            .unwrap()
            .is_ok()
    );

    let newest = guard
        .admit(
            "node2",
            &headers(&[(wire::HEADER_SEQUENCE, "10")]),
            wire::APPEND,
        )
        .unwrap();
    assert!(
        guard
            .check_append(newest, &append((3, 2), at(0), Vec::new()))
            .unwrap()
            .is_err()
    );
}

/// Three entries of node 2's term 3, of which two are known to be agreed.
fn guard_with_agreed() -> (PeerGuard, Admitted) {
    let held = [
        entry(3, 2, 0, EntryPayload::Blank),
        entry(3, 2, 1, proposal(1)),
        entry(3, 2, 2, proposal(2)),
    ];
    let guard = guard(&[], &held);
    guard.wal.save_committed(Some(LogPosition {
        term: 3,
        node: 2,
        index: 1,
    }));
    let from = guard.admit("node2", &headers(&[]), wire::APPEND).unwrap();
    (guard, from)
}

#[test]
fn a_leader_that_contradicts_what_was_agreed_is_not_followed_and_the_records_are_kept() {
    let (guard, from) = guard_with_agreed();
    let at = |term, index| {
        Some(LogPosition {
            term,
            node: 3,
            index,
        })
    };
    let too_short = append((4, 3), at(4, 0), Vec::new());
    let other_entry = append((4, 3), at(4, 5), vec![entry(4, 3, 1, proposal(9))]);
    let mut other_past = append((4, 3), at(4, 5), vec![entry(4, 3, 2, proposal(9))]);
    other_past.request.prev_log_id = Some(LogId::new(CommittedLeaderId::new(4, 3), 1));

    for append in [too_short, other_entry, other_past] {
        let refusal = guard.check_append(from, &append).unwrap().unwrap_err();
        assert!(
            matches!(refusal, Refusal::AgreedIsLost { .. }) && !refusal.is_fatal_here(),
            "{refusal}"
        );
        assert!(refusal.to_string().contains("keep this disk"), "{refusal}");
    }

    // An uncommitted entry may legitimately differ.
    let mut lawful = append((4, 3), at(4, 2), vec![entry(4, 3, 2, proposal(9))]);
    lawful.request.prev_log_id = Some(LogId::new(CommittedLeaderId::new(3, 2), 1));
    assert!(guard.check_append(from, &lawful).unwrap().is_ok());
}

#[test]
fn an_overtaken_append_must_still_come_from_a_log_that_holds_what_was_agreed() {
    let (guard, _) = guard_with_agreed();
    let sent = |number: &str| {
        guard
            .admit(
                "node2",
                &headers(&[(wire::HEADER_SEQUENCE, number)]),
                wire::APPEND,
            )
            .unwrap()
    };
    let at = |index| {
        Some(LogPosition {
            term: 3,
            node: 2,
            index,
        })
    };
    let ends_at = |number, index| {
        guard
            .check_append(sent(number), &append((3, 2), at(index), Vec::new()))
            .unwrap()
    };

    assert!(ends_at("900", 2).is_ok());
    assert!(ends_at("8", 1).is_ok());

    // A machine that was put back with its memory, or a delay. This status makes the sender check
    // its log, and only a certain loss raises the alert.
    let refusal = ends_at("9", 0).unwrap_err();
    assert!(matches!(refusal, Refusal::LateAppend { .. }), "{refusal}");
    assert_eq!(refusal.status(), StatusCode::CONFLICT);

    let refusal = ends_at("901", 0).unwrap_err();
    assert!(matches!(refusal, Refusal::LostLog { .. }), "{refusal}");
}

#[test]
fn a_deposed_leader_that_sends_its_successors_entries_is_not_followed() {
    let (guard, from) = guard_with_agreed();
    let newer = Some(LogPosition {
        term: 4,
        node: 3,
        index: 3,
    });
    let same_term = Some(LogPosition {
        term: 3,
        node: 3,
        index: 3,
    });
    let sent = vec![entry(4, 3, 3, proposal(9))];

    for late in [
        append((3, 2), newer, Vec::new()),
        append((3, 2), same_term, Vec::new()),
        append((3, 2), None, sent),
    ] {
        let refusal = guard.check_append(from, &late).unwrap().unwrap_err();
        assert!(matches!(refusal, Refusal::Deposed { .. }), "{refusal}");
    }
}

#[test]
fn a_leader_that_comes_back_deposed_is_left_to_openraft() {
    let held = [
        entry(3, 2, 0, EntryPayload::Blank),
        entry(8, 3, 1, proposal(1)),
        entry(8, 3, 2, proposal(2)),
    ];
    let guard = guard(&[], &held);
    guard.wal.save_committed(Some(LogPosition {
        term: 8,
        node: 3,
        index: 2,
    }));
    let from = guard.admit("node2", &headers(&[]), wire::APPEND).unwrap();
    let ends = Some(LogPosition {
        term: 3,
        node: 2,
        index: 0,
    });

    assert!(
        guard
            .check_append(from, &append((7, 2), ends, Vec::new()))
            .unwrap()
            .is_ok()
    );
}

#[test]
fn entries_survive_their_encoding() {
    let entry = entry(3, 2, 1, proposal(77));
    let bytes: Bytes = raft_types::encode_entry(&entry);
    assert_eq!(
        raft_types::decode_entry(&raft_types::position(&entry.log_id), &bytes).unwrap(),
        entry
    );
}

#[test]
fn a_rewritten_entry_expels_only_its_author() {
    use crate::peer::refusal::is_expulsion;
    let refusal = Refusal::Rewritten {
        position: LogPosition {
            term: 3,
            node: 1,
            index: 9,
        },
        is_ours: false,
    };

    assert!(is_expulsion(1, refusal.status(), &refusal.to_string()));
    assert!(!is_expulsion(2, refusal.status(), &refusal.to_string()));
}

#[test]
fn a_snapshot_from_another_branch_is_refused() {
    let after = |commands: &[Command]| {
        let identity = ClusterIdentity {
            cluster_id: CLUSTER,
            network: String::new(),
            genesis_validators_root: Root([0; 32]),
        };
        let mut state = State::default();
        for command in [
            Command::Initialise(identity),
            Command::RaiseRules { version: 5 },
        ]
        .iter()
        .chain(commands)
        {
            state.apply(&CommandBatch {
                proposed_at_ms: 1,
                checkpoint: None,
                commands: vec![command.clone()],
            });
        }
        state
    };

    let branch = || {
        Command::RaiseFloor(Floor {
            slot: 1,
            source: 1,
            target: 1,
        })
    };

    let log: Vec<Entry> = (0..=3)
        .map(|index| entry(1, 2, index, proposal(1)))
        .collect();
    let shared = Arc::new(SharedState::new(
        after(&[Command::RenewPolicy]),
        AppliedMeta::default(),
    ));
    let guard = PeerGuard {
        shared,
        ..guard(&[], &log)
    };
    guard.wal.save_committed(guard.wal.last());

    for (commands, index, is_accepted) in [
        ([Command::RenewPolicy, branch()], 4, true),
        ([branch(), Command::RenewPolicy], 4, false),
        ([Command::RenewPolicy, Command::RenewPolicy], 3, false),
    ] {
        let last_log_id = Some(LogId::new(CommittedLeaderId::new(2, 2), index));
        let meta = raft_types::SnapshotMeta {
            last_log_id,
            ..Default::default()
        };
        let data = snapshot_body::encode(after(&commands).records());
        let part = InstallRequest {
            vote: Vote::new_committed(2, 2),
            meta,
            offset: 0,
            data,
            done: true,
        };

        assert_eq!(
            guard.check_snapshot(&part).is_ok(),
            is_accepted,
            "{commands:?}"
        );
    }
}
