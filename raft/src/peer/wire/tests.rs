//! The bytes in these tests are what the released versions send. A node that sends others cannot
//! share a cluster with them, so never update the bytes to make a test pass.

use super::*;
use crate::consensus::raft_types::{
    self, AppendResponse, Entry, InstallRequest, InstallResponse, LogId, SnapshotMeta,
    StoredMembership, VoteRequest, VoteResponse,
};
use crate::election::messages::PreVote;
use crate::peer::raft_messages::{Error, InstallRejection, Reply};
use consigner_rules::codec;
use openraft::error::{Infallible, InstallSnapshotError, RaftError, SnapshotMismatch};
use openraft::{EntryPayload, Membership, StorageIOError};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::Debug;

fn vote() -> Vote {
    Vote::new_committed(5, 2)
}

fn position(index: u64) -> LogPosition {
    LogPosition {
        term: 4,
        node: 1,
        index,
    }
}

fn log_id(index: u64) -> LogId {
    raft_types::log_id(&position(index))
}

fn members() -> BTreeMap<u64, Member> {
    let member = Member {
        name: "a".into(),
        peer_addr: "b:1".into(),
        api_url: "c".into(),
        incarnation: String::new(),
    };
    BTreeMap::from([(1, member)])
}

fn membership() -> Membership<u64, Member> {
    Membership::new(vec![BTreeSet::from([1])], members())
}

/// Checks that `message` is written as `expected`, and that nothing is lost in reading it.
#[track_caller]
fn assert_bytes<M: Serialize + DeserializeOwned>(message: &M, expected: &str) -> M {
    let bytes = codec::encode(message);
    assert_eq!(hex::encode(&bytes), expected);

    let decoded: M = codec::decode(&bytes).unwrap();
    assert_eq!(hex::encode(codec::encode(&decoded)), expected);
    decoded
}

/// Checks the bytes of openraft's `value` as the message `M`, and the conversion back.
#[track_caller]
fn assert_request<M, T>(value: T, expected: &str)
where
    M: From<T> + Into<T> + Serialize + DeserializeOwned,
    T: Clone + Debug + PartialEq + Serialize,
{
    // Version 0.1 sent openraft 0.9's own types.
    assert_eq!(hex::encode(codec::encode(&value)), expected);

    let decoded = assert_bytes(&M::from(value.clone()), expected);
    assert_eq!(decoded.into(), value);
}

/// Like [`assert_request`], for a successful reply. It takes a constructor because openraft's
/// responses cannot be cloned.
#[track_caller]
fn assert_response<M, T>(response: impl Fn() -> T, expected: &str)
where
    M: From<T> + Into<T> + Debug + Serialize + DeserializeOwned,
    T: Debug + PartialEq + Serialize,
{
    let result = || Ok::<_, RaftError<u64>>(response());
    assert_eq!(hex::encode(codec::encode(&result())), expected);

    let reply: Reply<M> = raft_messages::reply(result());
    assert_eq!(assert_bytes(&reply, expected).unwrap().into(), response());
}

#[test]
fn votes_keep_their_bytes() {
    let request = VoteRequest::new(Vote::new(5, 2), Some(log_id(7)));
    assert_request::<raft_messages::VoteRequest, _>(request, "019292920502c29292040107");

    assert_response::<raft_messages::VoteResponse, _>(
        || VoteResponse::new(vote(), Some(log_id(7)), false),
        "0181a24f6b9392920502c3c29292040107",
    );

    let voted = Voted {
        vote: vote(),
        last: Some(position(7)),
    };
    assert_eq!(assert_bytes(&voted, "019292920502c393040107").vote, vote());

    let pre_vote = PreVote {
        agrees: true,
        term: 5,
        last: Some(position(7)),
        lease_left_us: 9,
    };
    assert_bytes(&pre_vote, "0194c3059304010709");
}

#[test]
fn appends_keep_their_bytes() {
    let request = AppendRequest {
        vote: vote(),
        prev_log_id: Some(log_id(7)),
        entries: vec![
            Entry {
                log_id: log_id(8),
                payload: EntryPayload::Blank,
            },
            Entry {
                log_id: log_id(9),
                payload: EntryPayload::Membership(membership()),
            },
        ],
        leader_commit: Some(log_id(6)),
    };
    let expected = "01929304010a9492920502c3929204010792929292040108a5426c616e6b92929204010981aa4d656d62\
         65727368697092919101810193a161a3623a31a1639292040106";
    assert_eq!(
        hex::encode(codec::encode(&(position(10), &request))),
        expected
    );
    assert_bytes(
        &Append {
            leader_last: Some(position(10)),
            request,
        },
        expected,
    );

    let assert_append = |response: fn() -> AppendResponse, expected| {
        assert_response::<raft_messages::AppendResponse, _>(response, expected);
    };
    assert_append(|| AppendResponse::Success, "0181a24f6ba753756363657373");
    assert_append(
        || AppendResponse::PartialSuccess(Some(log_id(8))),
        "0181a24f6b81ae5061727469616c537563636573739292040108",
    );
    assert_append(|| AppendResponse::Conflict, "0181a24f6ba8436f6e666c696374");
    assert_append(
        || AppendResponse::HigherVote(vote()),
        "0181a24f6b81aa486967686572566f746592920502c3",
    );
}

#[test]
fn snapshot_chunks_keep_their_bytes() {
    let request = InstallRequest {
        vote: vote(),
        meta: SnapshotMeta {
            last_log_id: Some(log_id(7)),
            last_membership: StoredMembership::new(Some(log_id(3)), membership()),
            snapshot_id: "s".into(),
        },
        offset: 9,
        data: vec![1, 200],
        done: true,
    };
    assert_request::<raft_messages::InstallRequest, _>(
        request,
        "019592920502c393929204010792929204010392919101810193a161a3623a31a163a173099201ccc8c3",
    );

    assert_response::<raft_messages::InstallResponse, _>(
        || InstallResponse { vote: vote() },
        "0181a24f6b9192920502c3",
    );
}

#[test]
fn a_rejected_snapshot_chunk_keeps_its_bytes() {
    let mismatch = InstallSnapshotError::SnapshotMismatch(SnapshotMismatch {
        expect: ("s", 0).into(),
        got: ("t", 9).into(),
    });
    let result = Err::<(), _>(RaftError::APIError(mismatch.clone()));
    let expected = "0181a345727281a84150494572726f7281b0536e617073686f744d69736d617463689292a1730092a174\
         09";
    assert_eq!(hex::encode(codec::encode(&result)), expected);

    let reply: Reply<(), InstallRejection> = raft_messages::reply(result);
    let Err(Error::Rejected(rejection)) = assert_bytes(&reply, expected) else {
        panic!("the rejection was read as something else");
    };
    assert_eq!(InstallSnapshotError::from(rejection), mismatch);
}

#[test]
fn both_versions_read_that_a_peer_has_stopped() {
    use openraft::error::Fatal::{Panicked, Stopped, StorageError};
    let failure = |fatal| Err::<(), _>(RaftError::<u64, Infallible>::Fatal(fatal));
    let full_disk = StorageError(StorageIOError::write_logs(&std::io::Error::other("full")).into());

    let stopped = "0181a345727281a5466174616ca753746f70706564";
    let panicked = "0181a345727281a5466174616ca850616e69636b6564";
    for (fatal, expected) in [
        (Stopped, stopped),
        (Panicked, panicked),
        (full_disk, stopped),
    ] {
        let reply: Reply<()> = raft_messages::reply(failure(fatal));
        assert!(matches!(
            assert_bytes(&reply, expected),
            Err(Error::Fatal(_))
        ));
    }
    assert_eq!(hex::encode(codec::encode(&failure(Stopped))), stopped);
    assert_eq!(hex::encode(codec::encode(&failure(Panicked))), panicked);
}

#[test]
fn the_messages_of_a_rejoin_keep_their_bytes() {
    let hello = Hello {
        last: Some(position(7)),
        term: 5,
        register: true,
    };
    assert_bytes(&hello, "01939304010705c3");

    let welcome = RejoinResponse::Welcome(Welcome {
        boots: vec![(1, "i".into(), "t".into())],
        members: members(),
    });
    assert_bytes(
        &welcome,
        "0181a757656c636f6d6592919301a169a174810193a161a3623a31a163",
    );

    let behind = RejoinResponse::Behind {
        min_position: Some(position(7)),
        term: 5,
        reason: "r".into(),
    };
    assert_bytes(&behind, "0181a6426568696e64939304010705a172");

    let status = LogStatusReply {
        last: Some(position(7)),
        is_complete: true,
        is_doubted: false,
        clock_ms: 9,
    };
    assert_bytes(&status, "019493040107c3c209");

    let gossip = StoredMembership::new(Some(log_id(3)), membership());
    assert_bytes(&gossip, "0192929204010392919101810193a161a3623a31a163");
}

#[test]
fn failures_settling_and_rows_keep_their_bytes() {
    let failures = vec![
        Failure::NotLeader { node: 2 },
        Failure::Unknown,
        Failure::Overloaded,
        Failure::Stopping,
        Failure::TooLarge,
        Failure::Unreachable("r".into()),
        Failure::NeedsRules {
            needed: 5,
            current: 4,
        },
    ];
    assert_bytes(
        &failures,
        "019781a94e6f744c65616465729102a7556e6b6e6f776eaa4f7665726c6f61646564a853746f7070696e\
         67a8546f6f4c6172676581ab556e726561636861626c65a17281aa4e6565647352756c6573920504",
    );

    assert_bytes(
        &Settle {
            index: Some(7),
            turn_ms: 9,
        },
        "01920709",
    );
    let answers = vec![
        Settling::Done,
        Settling::Applying,
        Settling::Keys,
        Settling::Busy,
    ];
    assert_bytes(
        &answers,
        "0194a4446f6e65a84170706c79696e67a44b657973a442757379",
    );

    assert_bytes(
        &AskRows {
            after: 7,
            upto: 9,
            max: 3,
        },
        "0193070903",
    );
    let rows = Rows {
        since: 7,
        applied: 10,
        upto: 9,
        rows: vec![Row {
            index: 8,
            content: vec![1, 200],
        }],
    };
    assert_bytes(&rows, "0194070a09919208c40201c8");
}

#[test]
fn a_voter_backs_no_leader_that_was_deposed_or_put_back() {
    let at = |term, index| Voted {
        vote: Vote::new(term, 1),
        last: Some(LogPosition {
            term: 4,
            node: 1,
            index,
        }),
    };
    let leader = at(4, 10);
    assert!(at(4, 9).backs(&leader) && at(4, 10).backs(&leader));
    assert!(!at(5, 10).backs(&leader));
    assert!(!at(4, 11).backs(&leader));
}
